//! Keeps ranges from completing a file that is known to have a wrong digest. A client resumes an aborted
//! download with a range, at any node, and a range cannot be verified alone.
//!
//! A mismatch leaves a *memo*: an empty object under a key of the site, the path and the digest. Like any
//! object, it is found by all nodes, survives restarts, and is covered by a purge of its URL. The path is
//! part of the key, because one user's wrong upload must not block the right file elsewhere.
//!
//! Invariants: the memo is published before any reader sees the error of that body. While it is
//! fresh, ranges come only from a verified object.
//!
//! The memo says nothing about the bytes that a client has already. If the origin's next response is
//! right, a client can resume its wrong beginning with verified bytes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::header::RANGE;
use http::{HeaderMap, StatusCode};
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_http::message::digest::Sha256;
use shoal_http::site::Site;
use shoal_message::{BodyError, BodyStream, OriginError};
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::{Freshness, Manifest, ObjectHead, ObjectKey};
use shoal_store::Store;
use shoal_tier::directory::Directory;

use super::from_store::build_labels;
use crate::copies::CopySender;
use crate::engine::Basics;
use crate::gate::Gate;
use crate::gate::commit::NewObject;
use crate::owner::Owners;
use crate::request::digests::expected_digests;
use crate::request::error::{FetchError, Result};
use crate::request::want::Want;
use crate::response::fetched::{Fetched, FetchedObject, is_verified};
use crate::search::PeerSearch;

/// How long a mismatch applies, in milliseconds.
const MEMO_LIFETIME_MS: u64 = 600_000;
/// How long a range waits for the index. Without a reply, it is sent.
const INDEX_WAIT: Duration = Duration::from_secs(2);

fn derive_memo_key(secret: &[u8; 32], request: &Want, digest: &Sha256) -> ObjectKey {
    let site = &request.site;
    // A client may resume with a new signature in the query.
    let path = request.target.split('?').next().unwrap_or_default();
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(b"shoal wrong digest v1").update(digest);
    // One site may mirror several registries. No name contains a space.
    hasher.update(format!("{} {} {path}", site.name(), site.origin()).as_bytes());
    ObjectKey::new(*hasher.finalize().as_bytes())
}

/// The error for a range that this node refuses.
fn describe_mismatch(site: &Site) -> FetchError {
    let reason =
        "the content recently had a wrong digest, and has not been verified since".to_owned();
    OriginError::Malformed { origin: site.origin(), reason }.into()
}

/// Writes and finds the memos about wrong digests.
pub struct WrongDigests {
    store: Arc<Store>,
    directory: Arc<Directory>,
    secret: [u8; 32],
    gate: Arc<Gate>,
    search: Arc<PeerSearch>,
    owners: Arc<Owners>,
    copies: Arc<CopySender>,
}

impl WrongDigests {
    pub(crate) fn new(
        setup: &Basics,
        gate: &Arc<Gate>,
        search: &Arc<PeerSearch>,
        owners: &Arc<Owners>,
        copies: &Arc<CopySender>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store: Arc::clone(&setup.store),
            directory: Arc::clone(&setup.directory),
            secret: setup.secret,
            gate: Arc::clone(gate),
            search: Arc::clone(search),
            owners: Arc::clone(owners),
            copies: Arc::clone(copies),
        })
    }

    /// Wraps a verified body, so that its mismatch is recorded before it is returned.
    pub(crate) fn watch_for_mismatch(
        self: &Arc<Self>,
        request: &Want,
        body: BodyStream,
    ) -> BodyStream {
        if !request.policy.verifies_headers {
            return body;
        }
        let shared = Arc::new((Arc::clone(self), request.clone().without_client()));
        Box::pin(body.or_else(move |error| {
            let shared = Arc::clone(&shared);
            async move {
                let (this, request) = &*shared;
                on_heap(|| this.record_mismatch(request, &error)).await;
                Err(error)
            }
        }))
    }

    /// Like [`Self::watch_for_mismatch`], for a body that only one client reads. If that client has got no
    /// byte, it has nothing to resume, and its login page must not block the ranges of other clients.
    pub fn watch_passed_body(self: &Arc<Self>, request: &Want, body: BodyStream) -> BodyStream {
        let this = Arc::clone(self);
        let request = request.clone().without_client();
        let watch_rest =
            move |(first, rest)| stream::iter(first).chain(this.watch_for_mismatch(&request, rest));
        Box::pin(body.fuse().boxed().into_future().map(watch_rest).flatten_stream())
    }

    /// Stores and publishes a memo, if `error` is a mismatch.
    pub(crate) async fn record_mismatch(&self, request: &Want, error: &BodyError) {
        let BodyError::WrongDigest(digest) = error else { return };
        if self.write_mismatch(request, digest).await.is_none() {
            let site = request.site.name();
            tracing::warn!(site, "other nodes were not notified of a wrong digest");
        }
    }

    async fn write_mismatch(&self, request: &Want, digest: &Sha256) -> Option<()> {
        let key = derive_memo_key(&self.secret, request, digest);
        let position = self.directory.fence_position();
        let head = ObjectHead {
            key,
            site: request.site.name().to_owned(),
            status: StatusCode::OK.as_u16(),
            headers: Vec::new(),
            length: Some(0),
            chunk_size: CHUNK_BYTES_MIN,
            freshness: Freshness {
                response_time_ms: clock::unix_ms(),
                lifetime_ms: MEMO_LIFETIME_MS,
                never_stale: true,
                ..Freshness::default()
            },
            fence_position: position,
            labels: build_labels(&self.secret, &Want { key, ..request.clone() }, &HeaderMap::new()),
        };
        let manifest = Manifest::new(head, 0, Vec::new()).ok()?;
        if let Ok(stored) = self.gate.commit(NewObject::OnDisk(&manifest, &[]), position).await {
            self.copies.replicate(&stored);
            return self.directory.publish(None, None, &manifest).await.ok().map(drop);
        }
        self.gate.commit(NewObject::InMemory(&manifest, &[]), position).await.ok()?;
        self.owners.return_to_owner(key).await
    }

    async fn has_memo(&self, request: &Want, digest: &Sha256) -> bool {
        let key = derive_memo_key(&self.secret, request, digest);
        let now_ms = clock::unix_ms();
        if let Some(own) = self.store.get(&key).await
            && now_ms < own.manifest().head().freshness.fresh_until_ms()
            && !self.directory.is_purged(own.manifest().head())
        {
            return true;
        }
        let found =
            tokio::time::timeout(INDEX_WAIT, self.search.find_holders(&request.site, key)).await;
        found.ok().flatten().is_some_and(|(head, ..)| now_ms < head.fresh_until_ms)
    }

    /// Whether any of these digests has a fresh memo.
    pub async fn has_recent_mismatch(&self, request: &Want, digests: &[Sha256]) -> bool {
        join_all(digests.iter().map(|digest| self.has_memo(request, digest))).await.contains(&true)
    }
}

/// The digests of the content, if a range of this response would be unverified.
pub fn list_unverified_digests(request: &Want, fetched: &Fetched) -> Vec<Sha256> {
    if request.range.is_none() && !request.conditions.contains_key(RANGE) {
        return Vec::new();
    }
    match fetched {
        Fetched::Pass(response) if response.status == StatusCode::PARTIAL_CONTENT => {
            expected_digests(&request.policy, StatusCode::OK.as_u16(), &response.headers)
        }
        Fetched::Object(FetchedObject { growing: Some(live), .. }) if !is_verified(live) => {
            expected_digests(&request.policy, live.head().status, &**live.head())
        }
        Fetched::Pass(_) | Fetched::Object(_) => Vec::new(),
    }
}

/// Returns a response once ranges can be sliced from it safely.
///
/// # Errors
/// When its content passes through, or ends without having been verified.
pub async fn await_verification(fetched: Fetched, site: &Site) -> Result<Fetched> {
    let live = match &fetched {
        Fetched::Object(FetchedObject { growing: Some(live), .. }) => Arc::clone(live),
        Fetched::Pass(response) if response.status.is_success() => {
            return Err(describe_mismatch(site));
        }
        Fetched::Pass(_) | Fetched::Object(_) => return Ok(fetched),
    };
    let _reading = live.read();
    // The sender exists as long as the object.
    drop(live.watch().wait_for(|progress| progress.end.is_some()).await);
    if is_verified(&live) { Ok(fetched) } else { Err(describe_mismatch(site)) }
}
