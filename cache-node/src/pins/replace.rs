//! Replaces a pin by a new pin of the same version, using ordinary index changes. This changes the
//! number of copies, or clears the mark of a purge. Cached objects need no request to the upstream.
//!
//! Invariants: the replacement becomes complete only if its objects exist, and the old pin has not been
//! removed or purged meanwhile. The replacement never grants wider read access than the old pin.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use shoal_base::backoff::Backoff;
use shoal_proto::limits::PIN_PAGE_OBJECTS_MAX;
use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, PinPhase, PinRow};
use shoal_tier::pins::{PinnedObject, encode_page};

use super::build::BuildRegistration;
use super::failure::{PinBuildFailure, quota_error};
use super::place::STALLED_AFTER;
use super::{PinKeeper, TICK, decrypt_description, sealing_key};
use crate::admin::ControlError;
use crate::copies::wait::{CopyWait, estimate_transfer_time};

/// A replacement whose row is in the index.
pub(super) struct PinReplacement {
    /// The old row, with the new number of copies.
    pub(super) wanted: PinRow,
    /// The objects that the new row has so far, and the number of their pages.
    objects: Vec<PinnedObject>,
    pages: u32,
    pub(super) registration: BuildRegistration,
}

impl PinKeeper {
    /// Begins to replace the pin that has the serial of `wanted`. Without `quota_bytes`, the replacement
    /// is automatic, and inherits the quota that was granted to the old pin.
    pub(super) async fn begin_replacement(
        self: &Arc<Self>,
        wanted: PinRow,
        quota_bytes: Option<u64>,
    ) -> Result<PinReplacement, ControlError> {
        let registration = self.register_build()?;
        let sealer = &self.setup.sealer;
        let description = v1::PinDescription {
            is_automatic: quota_bytes.is_none(),
            ..decrypt_description(sealer, &wanted)
        };
        let quota_bytes = quota_bytes.unwrap_or(u64::MAX);
        let pin_row = PinRow {
            builder_node_id: self.setup.directory.node_id().0,
            expected_bytes: wanted.bytes,
            sealed_description: sealer
                .seal_message(&sealing_key(registration.serial), &description)?,
            ..wanted.clone()
        };
        match self.change(registration.serial, quota_bytes, Change::Begin(pin_row)).await? {
            Some(refusal) => Err(quota_error(refusal)),
            None => Ok(PinReplacement { wanted, objects: Vec::new(), pages: 0, registration }),
        }
    }

    /// Begins an automatic replacement. It never overwrites a running build, or a failure that a caller
    /// may not have seen yet.
    pub(super) async fn begin_automatic_replacement(
        self: &Arc<Self>,
        pin_row: &PinRow,
    ) -> Result<PinReplacement, String> {
        let is_replacing = |it: &Arc<PinRow>| {
            it.id_hash == pin_row.id_hash
                && match it.phase() {
                    PinPhase::Building => true,
                    PinPhase::Failed => !decrypt_description(&self.setup.sealer, it).is_automatic,
                    PinPhase::Complete => false,
                }
        };
        self.setup.directory.update_pins().await.map_err(|error| error.message)?;
        if self.find_row(pin_row.serial).is_none()
            || self.setup.directory.read_pins(|pins| pins.rows().iter().any(is_replacing))
        {
            return Err("the pin is being replaced or removed".to_owned());
        }
        self.begin_replacement(pin_row.clone(), None).await.map_err(|error| error.message)
    }

    /// Completes a replacement once `objects` have all their copies, or records the error.
    pub(super) async fn run_replacement(
        self: Arc<Self>,
        mut replacement: PinReplacement,
        objects: Vec<PinnedObject>,
    ) {
        let listed = self.add_objects(&mut replacement, &objects).await;
        if self.finish_replacement(&replacement, listed, replacement.wanted.copies as usize).await {
            self.replace_newer_pins(&replacement).await;
        }
    }

    /// Adds objects to a replacement.
    pub(super) async fn add_objects(
        &self,
        replacement: &mut PinReplacement,
        objects: &[PinnedObject],
    ) -> Result<(), String> {
        for page in objects.chunks(PIN_PAGE_OBJECTS_MAX) {
            let added =
                v1::PinPage { serial: 0, number: replacement.pages, objects: encode_page(page) };
            self.change_reserved_pin(replacement.registration.serial, Change::AddPage(added))
                .await?;
            replacement.pages += 1;
            replacement.objects.extend(page);
        }
        Ok(())
    }

    /// Completes a replacement once each object has `needed` copies. `listed` is the result of adding
    /// the objects. After an error, records it and returns false.
    pub(super) async fn finish_replacement(
        &self,
        replacement: &PinReplacement,
        listed: Result<(), String>,
        needed: usize,
    ) -> bool {
        let serial = replacement.registration.serial;
        self.protection.lock().await.captured.remove(&serial);
        let ended = match listed {
            Ok(()) => self.complete_replacement(replacement, needed).await,
            Err(message) => Err(message.into()),
        };
        if let Err(failure) = &ended
            && let Err(error) = self.fail_build(serial, failure.clone()).await
        {
            tracing::debug!(%error, "the failure of a pin was not recorded");
        }
        if let Err(error) = self.setup.directory.update_pins().await {
            tracing::debug!(%error, "the pins were not updated");
        }
        // The pin may have been removed just before the replacement began.
        let has_failed = self.find_row(serial).is_some_and(|it| it.phase() == PinPhase::Failed);
        if has_failed
            && self.find_row(replacement.wanted.serial).is_none()
            && let Err(error) = self.change(serial, 0, Change::Remove(v1::PinMark {})).await
        {
            tracing::debug!(%error, "the failure of a removed pin stays listed");
        }
        self.needs_release.store(true, Ordering::Relaxed);
        ended.is_ok()
    }

    /// Preserves the order of pins with the same name. The newest pin serves requests, and a replacement
    /// becomes the newest, so pins that were newer than the old pin are replaced too.
    pub(super) async fn replace_newer_pins(
        self: &Arc<Self>,
        PinReplacement { wanted, registration, .. }: &PinReplacement,
    ) {
        let directory = &self.setup.directory;
        let sealer = &self.setup.sealer;
        let name = decrypt_description(sealer, wanted).name;
        let mut newer: Vec<_> = directory.read_pins(|pins| pins.rows().iter().cloned().collect());
        newer.retain(|it| {
            (it.phase() == PinPhase::Complete && !it.is_purged)
                && (it.began_position > wanted.began_position && it.serial != registration.serial)
                && (it.site == wanted.site && decrypt_description(sealer, it).name == name)
        });
        newer.sort_by_key(|pin_row| pin_row.began_position);
        for pin_row in newer {
            let objects = directory.read_pins(|pins| pins.objects(pin_row.serial).to_vec());
            let mut is_replaced = false;
            if let Ok(mut replacement) = self.begin_automatic_replacement(&pin_row).await {
                let listed = self.add_objects(&mut replacement, &objects).await;
                is_replaced = self.finish_replacement(&replacement, listed, 1).await;
            }
            if !is_replaced {
                tracing::warn!(
                    serial = pin_row.serial,
                    "an older pin of its name now answers instead of this one"
                );
            }
        }
    }

    async fn complete_replacement(
        &self,
        replacement: &PinReplacement,
        needed: usize,
    ) -> Result<(), PinBuildFailure> {
        let PinReplacement { wanted, registration, .. } = replacement;
        let directory = &self.setup.directory;
        let serial = registration.serial;
        directory.update_pins().await.map_err(|error| error.message)?;
        let fewest = self.wait_for_copies(replacement, needed).await?;
        directory.report_guest_refusals().await.map_err(|error| error.message)?;
        directory.update_pins().await.map_err(|error| error.message)?;
        let old = self.find_row(wanted.serial).ok_or("the pin was removed meanwhile")?;
        if old.is_purged && !wanted.is_purged {
            return Err("some of the content was purged meanwhile".into());
        }
        let completion = v1::PinCompletion { is_public: wanted.is_public && !old.is_refused };
        self.change_reserved_pin(serial, Change::Complete(completion)).await?;
        if old.is_refused {
            self.change_reserved_pin(serial, Change::GuestsRefused(true)).await?;
        }
        if fewest < wanted.copies {
            let health = v1::PinHealth { copies_present: fewest, missing_objects: 0 };
            self.change_reserved_pin(serial, Change::Health(health)).await?;
        }
        self.needs_audit.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the fewest copies of any object, once that is at least `needed`.
    async fn wait_for_copies(
        &self,
        replacement: &PinReplacement,
        needed: usize,
    ) -> Result<u32, PinBuildFailure> {
        let copies = replacement.wanted.copies as usize;
        let mut fewest = copies;
        for page in replacement.objects.chunks(PIN_PAGE_OBJECTS_MAX) {
            let mut best = 0;
            let mut wait = CopyWait::begin(Backoff::new(TICK, TICK));
            loop {
                let counts =
                    self.count_copies(page, copies).await.map_err(|error| error.message)?;
                let present = counts.iter().map(|(_, present)| *present).min().unwrap_or(copies);
                if present >= needed {
                    fewest = fewest.min(present);
                    break;
                }
                let total: usize = counts.iter().map(|(_, present)| present).sum();
                if total > best {
                    best = total;
                    wait.record_progress();
                }
                let missing_bytes: u64 =
                    counts.iter().filter(|it| it.1 < needed).map(|it| it.0.bytes).sum();
                let stall_timeout = STALLED_AFTER + estimate_transfer_time(missing_bytes);
                if wait.is_stalled(stall_timeout) {
                    return Err(PinBuildFailure::too_few_copies(present, copies));
                }
                wait.pause().await;
            }
        }
        Ok(fewest as u32)
    }

    /// Changes a pin whose room in the quota is already reserved. Returns a refusal as an error.
    async fn change_reserved_pin(&self, serial: u64, change: Change) -> Result<(), String> {
        let refusal = self.change(serial, u64::MAX, change).await.map_err(|error| error.message)?;
        refusal.map_or(Ok(()), Err)
    }
}
