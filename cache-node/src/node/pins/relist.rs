//! Replaces a pin by one with objects that the cluster has already. This changes its copies, or ends
//! the mark of a purge, with the index's ordinary changes and without the upstream.
//!
//! Invariants: the replacement becomes complete only while its objects exist, and the old pin has not
//! been removed. It has no more readers than the old pin.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use shoal_proto::limits::PIN_PAGE_OBJECTS_MAX;
use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, PinPhase, PinRecord};
use shoal_tier::pins::{PinnedObject, encode_page};

use super::build::BuildRegistration;
use super::place::{SLOWEST_BYTES_S, STALLED_AFTER};
use super::quota::QUOTA_REMEDY;
use super::{PinKeeper, TICK, open_description, sealing_key};
use crate::admin::ControlError;
use crate::clock;

/// A replacement whose record is in the index.
pub(super) struct PinRelisting {
    /// The old record, with the copies of the new one.
    wanted: PinRecord,
    objects: Vec<PinnedObject>,
    registration: BuildRegistration,
}

impl PinKeeper {
    /// Begins to replace the pin that has the serial of `wanted`.
    pub(super) async fn begin_relisting(
        self: &Arc<Self>,
        wanted: PinRecord,
        objects: Vec<PinnedObject>,
        quota_bytes: u64,
    ) -> Result<PinRelisting, ControlError> {
        let (registration, sealer) = (self.register_build()?, &self.parts.sealer);
        let description = open_description(sealer, &wanted);
        let record = PinRecord {
            builder_node_id: self.parts.directory.node_id().0,
            expected_bytes: wanted.bytes,
            sealed_description: sealer
                .seal_message(&sealing_key(registration.serial), &description)?,
            ..wanted.clone()
        };
        match self.change(registration.serial, quota_bytes, Change::Begin(record)).await? {
            Some(refusal) => Err(ControlError::conflict(refusal, QUOTA_REMEDY)),
            None => Ok(PinRelisting { wanted, objects, registration }),
        }
    }

    /// Completes a replacement once it has all its copies, or records why it has not.
    pub(super) async fn run_relisting(self: Arc<Self>, relisting: PinRelisting) {
        match self.finish_relisting(&relisting, relisting.wanted.copies as usize).await {
            Ok(()) => self.keep_precedence(&relisting).await,
            Err(message) => {
                if let Err(error) = self.fail_build(relisting.registration.serial, &message).await {
                    tracing::debug!(%error, "the failure of a pin was not recorded");
                }
            }
        }
    }

    /// Replaces a pin in the background, if each object has a copy. A failure leaves no record.
    async fn relist_quietly(
        self: &Arc<Self>,
        record: &PinRecord,
        objects: Vec<PinnedObject>,
    ) -> Result<PinRelisting, String> {
        let is_replacing =
            |it: &Arc<PinRecord>| it.id_hash == record.id_hash && it.phase() == PinPhase::Building;
        self.parts.directory.update_pins().await.map_err(|error| error.message)?;
        if self.parts.directory.read_pins(|pins| pins.records().iter().any(is_replacing)) {
            return Err("the name is being pinned again".to_owned());
        }
        // The quota was granted to the old pin.
        let begun = self.begin_relisting(record.clone(), objects, u64::MAX).await;
        let relisting = begun.map_err(|error| error.message)?;
        if let Err(message) = self.finish_relisting(&relisting, 1).await {
            // Without a reply, the record may be complete, and must stay.
            let serial = relisting.registration.serial;
            let updated = async {
                self.fail_build(serial, &message).await?;
                self.parts.directory.update_pins().await
            };
            updated.await.map_err(|error| error.message)?;
            if self.find_record(serial).is_some_and(|it| it.phase() == PinPhase::Failed) {
                self.change_or_explain(serial, Change::Remove(v1::PinMark {})).await?;
            }
            return Err(message);
        }
        Ok(relisting)
    }

    /// The newest pin of a name answers, and a replacement is the newest. So the pins of that name
    /// that were newer are replaced too.
    async fn keep_precedence(
        self: &Arc<Self>,
        PinRelisting { wanted, registration, .. }: &PinRelisting,
    ) {
        let (directory, sealer) = (&self.parts.directory, &self.parts.sealer);
        let name = open_description(sealer, wanted).name;
        let mut newer: Vec<_> =
            directory.read_pins(|pins| pins.records().iter().cloned().collect());
        newer.retain(|it| {
            (it.phase() == PinPhase::Complete && !it.is_purged)
                && (it.began_position > wanted.began_position && it.serial != registration.serial)
                && (it.site == wanted.site && open_description(sealer, it).name == name)
        });
        newer.sort_by_key(|record| record.began_position);
        for record in newer {
            let objects = directory.read_pins(|pins| pins.objects(record.serial).to_vec());
            if self.relist_quietly(&record, objects).await.is_err() {
                tracing::warn!(
                    serial = record.serial,
                    "an older pin of its name now answers instead of this one"
                );
            }
        }
    }

    /// Lists the objects, waits until each has `needed` copies, and completes the pin.
    async fn finish_relisting(
        &self,
        relisting: &PinRelisting,
        needed: usize,
    ) -> Result<(), String> {
        let PinRelisting { wanted, objects, registration } = relisting;
        let (directory, serial) = (&self.parts.directory, registration.serial);
        for (number, page) in (0..).zip(objects.chunks(PIN_PAGE_OBJECTS_MAX)) {
            let page = v1::PinPage { serial: 0, number, objects: encode_page(page) };
            self.change_or_explain(serial, Change::AddPage(page)).await?;
        }
        directory.update_pins().await.map_err(|error| error.message)?;
        let fewest = self.wait_for_copies(relisting, needed).await?;
        directory.report_guests().await.map_err(|error| error.message)?;
        directory.update_pins().await.map_err(|error| error.message)?;
        let old = self.find_record(wanted.serial).ok_or("the pin was removed meanwhile")?;
        let completion = v1::PinCompletion { is_public: old.is_public && !old.is_refused };
        self.change_or_explain(serial, Change::Complete(completion)).await?;
        if fewest < wanted.copies {
            let health = v1::PinHealth { copies_present: fewest, missing_objects: 0 };
            self.change_or_explain(serial, Change::Health(health)).await?;
        }
        self.needs_audit.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the fewest copies of any object, once that is at least `needed`.
    async fn wait_for_copies(
        &self,
        relisting: &PinRelisting,
        needed: usize,
    ) -> Result<u32, String> {
        let copies = relisting.wanted.copies as usize;
        let mut fewest = copies;
        for page in relisting.objects.chunks(PIN_PAGE_OBJECTS_MAX) {
            let (mut best, mut progressed_at) = (0, clock::monotonic());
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
                    (best, progressed_at) = (total, clock::monotonic());
                }
                let open_bytes: u64 =
                    counts.iter().filter(|it| it.1 < needed).map(|it| it.0.bytes).sum();
                let patience = STALLED_AFTER + Duration::from_secs(open_bytes / SLOWEST_BYTES_S);
                if present == 0 || clock::since(progressed_at) > patience {
                    return Err(format!(
                        "only {present} of {copies} copies could be placed, because nodes are full, \
                         down or draining; {QUOTA_REMEDY}"
                    ));
                }
                tokio::time::sleep(TICK).await;
            }
        }
        Ok(fewest as u32)
    }

    /// Changes a pin whose room in the quota is reserved.
    async fn change_or_explain(&self, serial: u64, change: Change) -> Result<(), String> {
        let refusal = self.change(serial, u64::MAX, change).await.map_err(|error| error.message)?;
        refusal.map_or(Ok(()), Err)
    }
}
