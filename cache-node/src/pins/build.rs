//! Builds a pin. This node fetches the objects in batches, since only it has the caller's
//! credentials. It adds each batch to the index and places it before it fetches the next, so a pin
//! may be larger than any node's store.
//!
//! Invariant: a pin becomes complete only after every object has all its copies. After any error,
//! the index drops the pin's objects, and all nodes release them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use shoal_http::names::{CallerLogin, NamedRequest, RequestRole};
use shoal_proto::limits::PIN_PAGE_OBJECTS_MAX;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::change_pin::Change;
use shoal_read::CapturedRequest;
use shoal_tier::pins::{PinnedObject, encode_page};

use super::PinKeeper;
use super::failure::PinBuildFailure;
use super::quota::PinQuota;

/// Most requests of one build that are fetched at the same time.
const CONCURRENT_CAPTURES_MAX: usize = 16;
/// Most attempts to fetch a request whose objects are evicted before they can be protected.
const CAPTURE_ATTEMPTS_MAX: usize = 3;
/// Most requests in a batch.
const BATCH_REQUESTS_MAX: usize = PIN_PAGE_OBJECTS_MAX;
/// A batch takes at most this fraction of the store, unless it has only one request.
const BATCH_STORE_DIVISOR: u64 = 32;
/// The size that is assumed for a request of unknown size until it is fetched, in bytes.
const ASSUMED_BYTES: u64 = 1024 * 1024;

/// A pin whose row is in the index.
pub(super) struct PinBuild {
    pub(super) copies: usize,
    pub(super) quota: PinQuota,
    pub(super) requests: Vec<NamedRequest>,
    /// The digest or commit that the name was expanded for.
    pub(super) resolved: Option<String>,
    pub(super) login: Option<CallerLogin>,
    pub(super) registration: BuildRegistration,
}

/// The parameters for capturing (fetching and protecting) the objects of a pin.
#[derive(Clone, Copy)]
pub(super) struct CaptureContext<'a> {
    pub(super) serial: u64,
    pub(super) resolved: Option<&'a str>,
    pub(super) login: Option<&'a CallerLogin>,
}

/// Registers a build as running in this process. If a row names this node as its builder and is
/// not registered, the keeper marks it as failed.
pub(super) struct BuildRegistration {
    pub(super) keeper: Arc<PinKeeper>,
    pub(super) serial: u64,
}

impl Drop for BuildRegistration {
    fn drop(&mut self) {
        self.keeper.builds.lock().remove(&self.serial);
    }
}

impl PinKeeper {
    /// Builds a pin, and records the outcome in the index.
    pub(super) async fn run_build(self: Arc<Self>, build: PinBuild) {
        let Ok(_turn) = self.build_turns.acquire().await else { return };
        let built = self.build_pin(&build).await;
        let serial = build.registration.serial;
        self.protection.lock().await.captured.remove(&serial);
        match built {
            Ok(()) => tracing::info!(serial, requests = build.requests.len(), "built a pin"),
            Err(failure) => {
                tracing::warn!(serial, "a pin was not built; `shoal pins` shows the reason");
                if let Err(error) = self.fail_build(serial, failure).await {
                    tracing::debug!(%error, "the failure of a pin was not recorded");
                }
                self.needs_release.store(true, Ordering::Relaxed);
            }
        }
        if let Err(error) = self.setup.directory.update_pins().await {
            tracing::debug!(%error, "the pins were not updated");
        }
        drop(build.registration);
    }

    async fn build_pin(&self, build: &PinBuild) -> Result<(), PinBuildFailure> {
        let mut rest = &build.requests[..];
        let mut pages = 0;
        let mut listed = HashSet::new();
        let mut is_public = true;
        let mut has_content = false;
        let context = CaptureContext {
            serial: build.registration.serial,
            resolved: build.resolved.as_deref(),
            login: build.login.as_ref(),
        };
        while !rest.is_empty() {
            let captured = self.capture_batch(context, rest).await?;
            has_content |= rest.iter().zip(&captured).any(|(request, kept)| {
                request.role == RequestRole::Content && !kept.objects.is_empty()
            });
            rest = &rest[captured.len()..];
            is_public &= captured.iter().all(|request| request.is_public);
            let objects: Vec<_> = captured.into_iter().flat_map(|it| it.objects).collect();
            let new: Vec<_> = objects.iter().copied().filter(|it| listed.insert(*it)).collect();
            for page in new.chunks(PIN_PAGE_OBJECTS_MAX) {
                self.add_page(build, pages, page).await?;
                pages += 1;
            }
            let present = self.place_batch(context.serial, &objects).await?;
            if let Some(present) = present.filter(|present| *present < build.copies) {
                return Err(PinBuildFailure::too_few_copies(present, build.copies));
            }
        }
        if !has_content {
            return Err("all its pages are missing or redirect; correct the sitemap".into());
        }
        let refusal =
            self.change_build(build, Change::Complete(v1::PinCompletion { is_public })).await?;
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }

    /// Captures as many of the first requests as fit a batch, in their order; at least one.
    pub(super) async fn capture_batch(
        &self,
        context: CaptureContext<'_>,
        requests: &[NamedRequest],
    ) -> Result<Vec<CapturedRequest>, String> {
        let bytes_max = self.setup.store.usage().budget_bytes / BATCH_STORE_DIVISOR;
        let mut running = FuturesUnordered::new();
        let mut captured = BTreeMap::new();
        let mut begun = 0;
        let mut bytes = 0_u64;
        loop {
            while begun < BATCH_REQUESTS_MAX
                && running.len() < CONCURRENT_CAPTURES_MAX
                && let Some(request) = requests.get(begun)
                && let reserved = request.bytes.unwrap_or(ASSUMED_BYTES)
                && (begun == 0 || bytes.saturating_add(reserved) <= bytes_max)
            {
                begun += 1;
                bytes += reserved;
                running
                    .push(async move { (begun, reserved, self.capture(context, request).await) });
            }
            let Some((number, reserved, result)) = running.next().await else {
                return Ok(captured.into_values().collect());
            };
            let request = result?;
            bytes = bytes - reserved + request.objects.iter().map(|it| it.bytes).sum::<u64>();
            captured.insert(number, request);
        }
    }

    /// Adds objects to the pin, and checks the sizes that the upstream had not listed.
    async fn add_page(
        &self,
        build: &PinBuild,
        number: u32,
        objects: &[PinnedObject],
    ) -> Result<(), PinBuildFailure> {
        let largest_bytes = objects.iter().map(|object| object.bytes).max().unwrap_or(0);
        let fit = build.quota.check_object(largest_bytes, build.copies);
        fit.map_err(|error| format!("{}; {}", error.message, error.remedy))?;
        let page = v1::PinPage { serial: 0, number, objects: encode_page(objects) };
        let refusal = self.change_build(build, Change::AddPage(page)).await?;
        refusal.map_or(Ok(()), |refusal| Err(PinBuildFailure::no_room(&refusal)))
    }

    /// Places captured objects, which are in the index now. Returns the lowest copy count among the
    /// objects that this node cannot release; `None` if there are no such objects.
    pub(super) async fn place_batch(
        &self,
        serial: u64,
        objects: &[PinnedObject],
    ) -> Result<Option<usize>, String> {
        self.setup.directory.update_pins().await.map_err(|error| error.message)?;
        let versions: Vec<_> = objects.iter().map(|it| (it.key, it.object)).collect();
        // A later purge finds the objects in the mirror, and marks the pin.
        if !versions.iter().all(|(key, object)| self.setup.store.is_protected(key, *object)) {
            return Err("an object was purged or damaged meanwhile; pin it again".to_owned());
        }
        self.protection.lock().await.captured.remove(&serial);
        let elsewhere = self.place_all(&versions).await;
        let here = usize::from(self.has_room_for_own_copies().await && !self.is_draining());
        Ok(elsewhere.map(|elsewhere| elsewhere + here))
    }

    /// Returns the reason if the index refuses.
    async fn change_build(
        &self,
        build: &PinBuild,
        change: Change,
    ) -> Result<Option<String>, String> {
        let changed = self.change(build.registration.serial, build.quota.total_bytes(), change);
        changed.await.map_err(|error| error.message)
    }

    /// Fetches a request, and protects its objects.
    async fn capture(
        &self,
        CaptureContext { serial, resolved, login }: CaptureContext<'_>,
        request: &NamedRequest,
    ) -> Result<CapturedRequest, String> {
        let failed = |cause: &str| format!("{}: {cause}", request.url.path());
        for _ in 0..CAPTURE_ATTEMPTS_MAX {
            let captured = Box::pin(self.capturer.capture(request, resolved, login)).await;
            let CapturedRequest { objects, is_public } =
                captured.map_err(|cause| failed(&cause))?;
            // Once an object is in `captured`, nothing releases it, so it can be protected without
            // the lock.
            let mut protection = self.protection.lock().await;
            let captured = protection.captured.entry(serial).or_default();
            captured.extend(objects.iter().map(|object| (object.key, object.bytes)));
            drop(protection);
            let versions = objects.iter().map(|it| (it.key, it.object)).collect();
            let protected = self.setup.store.protect(versions).await;
            if !protected.map_err(|error| failed(&error.to_string()))?.contains(&false) {
                return Ok(CapturedRequest { objects, is_public });
            }
        }
        Err(failed("the node could not keep the response in its store"))
    }
}
