//! Records which content an origin serves publicly. Records are small cached objects: all nodes can
//! find them, they survive restarts, and purges cover them.
//!
//! Registry clients send a token even for public images. The node then repeats the probe as a
//! guest, with an anonymous token, and a second record marks the whole scope as public.
//!
//! Remembered permissions would not bridge an outage: they live in one node's memory, and
//! registries issue a new token for each pull. Records cost one index entry per URL and per
//! repository, and an anonymous `HEAD` per manifest. Content that becomes private stays on record
//! until the origin refuses a client.
//!
//! Invariants: a record is based on the origin's response to a request without credentials, for its
//! URL or its scope. The first refusal of such a request invalidates the content's record on all
//! nodes. A login page instead of the recorded content is a refusal, whatever its status.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use shoal_http::caching::parts;
use shoal_http::config::credentials::Credentials;
use shoal_http::rights::public::{
    PublicRecord, fresh_period_ms, guest_headers, outage_period_ms, record_key, renewal_period_ms,
};
use shoal_http::rights::{AccessClaim, AuthProbe, ProbeResult};
use shoal_http::site::Site;
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::{Freshness, ObjectHead, ObjectKey};
use tokio::sync::{Semaphore, oneshot};

use crate::clock;
use crate::directory::FenceVerdict;
use crate::fetch::flights::holders::ObjectHolders;
use crate::fetch::flights::job::FlightJob;
use crate::fetch::request::types::FetchRequest;
use crate::fetch::{Fetcher, FetcherState};
use crate::generations::Generations;
use crate::locks::Locks;

/// Most findings that wait to be recorded. Further ones are dropped.
const FINDINGS_MAX: usize = 1_024;
/// How long a response waits until its finding is recorded, if later requests depend on that.
const RECORD_WAIT: Duration = Duration::from_secs(1);
/// Most holders from which one record is requested.
const HOLDERS_MAX: usize = 3;
/// How long to wait before probing a scope again after it has refused a guest.
const PRIVATE_PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of such scopes per generation.
const PRIVATE_SCOPES_MAX: usize = 4_096;

/// This node's state for recording findings.
pub(crate) struct FindingRecorder {
    permits: Arc<Semaphore>,
    /// Locks that serialise recording per scope, or per URL if there is no scope.
    locks: Locks<ObjectKey>,
    private_scopes: Mutex<Generations<ObjectKey, Instant, PRIVATE_SCOPES_MAX>>,
}

impl Default for FindingRecorder {
    fn default() -> Self {
        let places = Arc::new(Semaphore::new(FINDINGS_MAX));
        Self { permits: places, locks: Locks::default(), private_scopes: Mutex::default() }
    }
}

/// What an origin response reveals about whether content is public.
pub(crate) enum Finding {
    Content(PublicRecord),
    /// A successful response that is not stored. It can only replace or end an existing record.
    Unstored(PublicRecord),
    /// A successful response for one client. A guest's probe decides about an existing record.
    Personal,
    Refusal(StatusCode),
    /// The origin did not respond in time.
    Timeout,
}

/// When a request arrived. Everything in its response is newer than this.
#[derive(Clone, Copy)]
pub(crate) struct RequestArrival {
    at_ms: u64,
    fence_position: u64,
}

/// The keys of the records that apply to a request.
#[derive(Clone, Copy)]
pub(crate) struct RecordKeys {
    url: ObjectKey,
    scope: Option<ObjectKey>,
    is_anonymous: bool,
}

impl RecordKeys {
    /// Returns `None` if the client may get different content than an anonymous client would.
    pub(crate) fn new(inner: &FetcherState, request: &FetchRequest) -> Option<Self> {
        let FetchRequest { site, policy, key, client_authority, method, headers, .. } = request;
        let is_anonymous = site.identity.is_anonymous(request.own_target(), headers);
        // An origin that sees client addresses may trust the node's address more than the client's.
        let has_guests = policy.scope.is_some() && !site.forwarded.is_enabled();
        if policy.is_signed || !(is_anonymous || has_guests) {
            return None;
        }
        let sent = (method, request.own_target(), &HeaderMap::new());
        let claim = AccessClaim::new(&inner.secret, (site, policy), (key, client_authority), sent);
        let scope = claim.scope.map(|scope| record_key(&inner.secret, &scope.readers[1]));
        Some(Self { url: record_key(&inner.secret, &claim.own), scope, is_anonymous })
    }
}

impl FetcherState {
    /// Notes the arrival of a request, before the origin gets it.
    pub(crate) fn note_arrival(&self) -> RequestArrival {
        RequestArrival { at_ms: clock::unix_ms(), fence_position: self.directory.fence_position() }
    }

    /// The record of a URL, if it is younger than `period_ms` and its scope is still public.
    pub(crate) async fn find_public(
        &self,
        site: &Site,
        keys: &RecordKeys,
        period_ms: u64,
    ) -> Option<PublicRecord> {
        let record = self.find_record(site, keys.url).await?;
        let has_scope = !record.needs_scope || self.find_record(site, keys.scope?).await.is_some();
        (has_scope && record.is_within(period_ms, clock::unix_ms())).then_some(record)
    }

    /// The newest record under a key, here or on another node.
    async fn find_record(&self, site: &Site, key: ObjectKey) -> Option<PublicRecord> {
        let is_clear = |head: &ObjectHead| self.directory.verdict(head) == FenceVerdict::Clear;
        let stored = self.store.get(&key).await.filter(|it| is_clear(it.manifest().head()));
        let own = match &stored {
            Some(stored) => stored.read_chunk(0).await.ok(),
            None => None,
        };
        let own = own.and_then(|(bytes, _)| PublicRecord::decode(&bytes));
        if own.as_ref().is_some_and(|own| own.is_within(fresh_period_ms(site), clock::unix_ms())) {
            return own;
        }
        let Some((_, ObjectHolders { object, nodes, .. }, checked_position)) =
            self.find_holders(site, key).await
        else {
            return own;
        };
        if own.is_some() && stored.is_some_and(|stored| stored.object_id() == object) {
            return own;
        }
        for node in nodes.iter().take(HOLDERS_MAX) {
            if let Ok((manifest, Some(body))) = self.peers.manifest(node, key, object).await
                && is_clear(manifest.head())
                && self
                    .directory
                    .fences(|fences| fences.admits(&manifest.head().into(), checked_position))
            {
                return own
                    .into_iter()
                    .chain(PublicRecord::decode(&body))
                    .max_by_key(|it| it.at_ms);
            }
        }
        own
    }

    /// Records a finding, and waits for the write if the next request depends on it. Returns false
    /// if the guest probe that checks a refusal hit an outage.
    pub(crate) async fn record(
        self: &Arc<Self>,
        request: &FetchRequest,
        arrival: RequestArrival,
        finding: Finding,
    ) -> bool {
        let is_urgent = match finding {
            Finding::Content(_) => answers_from_record(request) && request.user().is_none(),
            Finding::Refusal(_) => true,
            Finding::Unstored(_) | Finding::Personal | Finding::Timeout => false,
        };
        let recorded = self.begin_recording(request, arrival, finding).filter(|_| is_urgent);
        let Some(recorded) = recorded else { return true };
        !matches!(tokio::time::timeout(RECORD_WAIT, recorded).await, Ok(Ok(false)))
    }

    /// Records a finding in a new task. The receiver gets the result of [`RecordTask::run`].
    pub(crate) fn begin_recording(
        self: &Arc<Self>,
        request: &FetchRequest,
        arrival: RequestArrival,
        finding: Finding,
    ) -> Option<oneshot::Receiver<bool>> {
        let keys = RecordKeys::new(self, request)?;
        let permit = Arc::clone(&self.recorder.permits).try_acquire_owned().ok()?;
        let request = FetchRequest { authorization: None, ..request.clone() }.without_client();
        let recording = RecordTask { inner: Arc::clone(self), request, keys, arrival };
        let (done, recorded) = oneshot::channel();
        self.tasks.spawn_until_stopped("record", async move {
            let _ = done.send(Box::pin(recording.run(finding)).await);
            drop(permit);
        });
        Some(recorded)
    }
}

/// Whether the record of this URL also answers requests while the origin is up.
fn answers_from_record(request: &FetchRequest) -> bool {
    request.policy.digest.is_none() && fresh_period_ms(&request.site) > 0
}

/// Whether a response with this status confirms the record of a missing file.
fn is_still_missing((record, _): ExistingRecords<'_>, status: StatusCode) -> bool {
    status == StatusCode::NOT_FOUND && record.is_some_and(|record| record.is_missing)
}

/// The task that records one finding.
struct RecordTask {
    inner: Arc<FetcherState>,
    request: FetchRequest,
    keys: RecordKeys,
    arrival: RequestArrival,
}

impl RecordTask {
    /// Returns false if the probe after a refusal or timeout hit an outage.
    async fn run(self, finding: Finding) -> bool {
        let lock = self.inner.recorder.locks.lock_for(self.keys.scope.unwrap_or(self.keys.url));
        let _guard = match finding {
            Finding::Timeout => match lock.try_lock() {
                Ok(turn) => turn,
                Err(_) => return true,
            },
            _ => lock.lock().await,
        };
        let known = self.inner.find_record(&self.request.site, self.keys.url).await;
        let scope = match self.keys.scope {
            Some(scope) => self.inner.find_record(&self.request.site, scope).await,
            None => None,
        };
        let known = (known.as_ref(), scope.as_ref());
        match finding {
            Finding::Unstored(_) | Finding::Personal if known.0.is_none() => {}
            Finding::Content(record) | Finding::Unstored(record) => {
                if self.may_be_login_page(&record, known) {
                    // The client's own headers may have caused it.
                    return self.probe_as_guest(known).await;
                } else if self.keys.is_anonymous {
                    self.record_public(record, known).await;
                } else {
                    self.record_if_public(record, known).await;
                }
            }
            _ if known == (None, None) => {}
            Finding::Refusal(status) if is_still_missing(known, status) => {}
            Finding::Refusal(_) if self.keys.scope.is_none() => {
                self.invalidate(self.keys.url).await
            }
            // A registry also refuses a client that has no token yet.
            Finding::Personal | Finding::Refusal(_) | Finding::Timeout => {
                return self.probe_as_guest(known).await;
            }
        }
        true
    }

    /// Records content that a client with credentials has read, if a guest may read it too.
    async fn record_if_public(&self, record: PublicRecord, known: ExistingRecords<'_>) {
        let FetchRequest { site, policy, .. } = &self.request;
        if record.permission().for_readers(policy).is_none() || self.is_private() {
            return;
        }
        let remember_ms = site.rights.remember_s * 1_000;
        let is_open = known.1.is_some_and(|scope| scope.is_within(remember_ms, self.arrival.at_ms));
        let record = record.dated(self.arrival.at_ms, true);
        if is_open && policy.digest.is_some() {
            self.write_if_due(self.keys.url, &record, known.0).await;
        } else if known.1.is_none() || self.is_due(&record, known.0) {
            self.probe_as_guest(known).await;
        }
    }

    /// Records content that was read without credentials.
    async fn record_public(&self, record: PublicRecord, (known, scope): ExistingRecords<'_>) {
        let permission = record.permission();
        if !permission.covers_any(&self.request.policy) && record.document().is_none() {
            return;
        }
        let opened = self.keys.scope.filter(|_| permission.proves_scope());
        let record = record.dated(self.arrival.at_ms, opened.is_some() || scope.is_some());
        if let Some(key) = opened {
            let open = PublicRecord::default().dated(self.arrival.at_ms, false);
            // Blobs are recorded only while this record is younger than `remember_s`.
            let renewal_ms = self.request.site.rights.remember_s * 1_000 / 2;
            if scope.is_none_or(|scope| open.replaces(scope, renewal_ms)) {
                self.write(key, &open).await;
            }
        }
        self.write_if_due(self.keys.url, &record, known).await;
    }

    /// Repeats the probe without the client's credentials, and records the response; false if the
    /// origin cannot decide.
    async fn probe_as_guest(&self, known: ExistingRecords<'_>) -> bool {
        let FetchRequest { site, policy, method, target, headers, .. } = &self.request;
        let mut guest = Site::clone(site);
        if policy.scope.is_some() {
            guest.credentials = Credentials::for_guest(site);
        }
        let (site, headers) = (Arc::new(guest), guest_headers(site, headers));
        let request =
            FetchRequest { site, headers, is_probe: true, ..self.request.clone() }.in_background();
        let method = if policy.scope.is_some() { &Method::GET } else { method };
        let mut refusal = None;
        for probe in AuthProbe::plan(policy, (method, target, &HeaderMap::new()), None) {
            let Ok(response) =
                self.inner.send_as_client(probe.method, &request, probe.conditions).await
            else {
                return false;
            };
            let length = match (response.status, ProbeResult::from_status(response.status)) {
                (StatusCode::OK, _) => response.length,
                (StatusCode::PARTIAL_CONTENT, _) => {
                    parts::received_range(&response.headers, response.length)
                        .map(|(_, total)| total)
                }
                (status, _) if is_still_missing(known, status) => return true,
                (status, ProbeResult::Refused) => {
                    refusal = Some(status);
                    continue;
                }
                _ => return false,
            };
            let record = PublicRecord::new(&response.headers, length, response.source);
            let is_personal = request.is_only_audience(&response);
            drop(response);
            if is_personal || self.may_be_login_page(&record, known) {
                refusal = Some(StatusCode::OK);
                continue;
            }
            self.record_public(record, known).await;
            return true;
        }
        if known.0.is_some() {
            self.invalidate(self.keys.url).await;
        }
        // A missing tag says nothing about its repository.
        if let Some(scope) = self.keys.scope.filter(|_| refusal != Some(StatusCode::NOT_FOUND)) {
            self.inner.recorder.private_scopes.lock().insert(scope, clock::monotonic());
            if known.1.is_some() {
                self.invalidate(scope).await;
            }
        }
        true
    }

    fn may_be_login_page(&self, response: &PublicRecord, (known, _): ExistingRecords<'_>) -> bool {
        known.is_some_and(|known| response.may_be_login_page(&self.request.policy, known))
    }

    fn is_private(&self) -> bool {
        let scopes = self.inner.recorder.private_scopes.lock();
        let refused = self.keys.scope.and_then(|scope| scopes.get(&scope).copied());
        refused.is_some_and(|at| clock::since(at) < PRIVATE_PERIOD)
    }

    fn is_due(&self, record: &PublicRecord, known: Option<&PublicRecord>) -> bool {
        let site = &self.request.site;
        known.is_none_or(|known| match self.request.policy.digest {
            // The headers of content with a digest vary between the servers of a blob store.
            Some(_) => !known.is_within(renewal_period_ms(site), record.at_ms),
            None if answers_from_record(&self.request) => {
                record.replaces(known, fresh_period_ms(site))
            }
            None => record.replaces(known, renewal_period_ms(site)),
        })
    }

    async fn write_if_due(
        &self,
        key: ObjectKey,
        record: &PublicRecord,
        known: Option<&PublicRecord>,
    ) {
        if self.is_due(record, known) {
            self.write(key, record).await;
        }
    }

    /// Stores and publishes a record, and requests its copies.
    async fn write(&self, key: ObjectKey, record: &PublicRecord) {
        let FetchRequest { site, target, client_authority, .. } = &self.request;
        let Some(body) = record.encode().map(Bytes::from) else { return };
        let (_, Some(flight)) = self.inner.flights.join(key, true) else { return };
        let plain = (Arc::clone(site), Arc::default());
        let request = FetchRequest::new(plain, key, target.clone(), client_authority.clone());
        let mut job = FlightJob::new(&self.inner, request, flight);
        let length = Some(body.len() as u64);
        let head = ObjectHead {
            key,
            site: site.name().to_owned(),
            status: StatusCode::OK.as_u16(),
            headers: Vec::new(),
            length,
            chunk_size: chunk_size_for(length),
            freshness: Freshness {
                response_time_ms: record.at_ms,
                lifetime_ms: outage_period_ms(site).unwrap_or(0),
                never_stale: true,
                ..Freshness::default()
            },
            fence_position: self.arrival.fence_position,
            labels: job.labels(&HeaderMap::new()),
        };
        let Ok(partial) = self.inner.store.begin(head).await else { return };
        Box::pin(job.store_body(partial, Box::pin(stream::iter([Ok(body)])))).await;
        if let Some(stored) = self.inner.store.get(&key).await {
            job.request_copies(Some(stored.object_id()));
        }
    }

    async fn invalidate(&self, key: ObjectKey) {
        Fetcher { inner: Arc::clone(&self.inner) }.invalidate(&self.request.site, key).await;
    }
}

/// The records that the cluster has: of the URL, and of its scope.
type ExistingRecords<'a> = (Option<&'a PublicRecord>, Option<&'a PublicRecord>);
