//! Copies of objects on other nodes: requesting them, taking one, and giving one away before this node
//! leaves.

use std::sync::{Arc, Weak};
use std::time::Duration;

use http::{HeaderMap, Method};
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::{NodeId, ObjectId, ObjectKey};
use tokio::sync::{Semaphore, mpsc};

use super::flight::Outcome;
use super::from_peers::{Filler, Holders};
use super::job::{Job, Purpose, Step};
use super::types::{Extent, FetchRequest};
use super::{FetchParts, Fetcher, Inner};
use crate::membership::placement;
use crate::policy::parts::Part;
use crate::policy::serve::is_ever_fresh;
use crate::policy::upstream;
use crate::transfer::{CopyRequest, FOLLOWED_WHOLE_CHUNKS, Live, Source, SourcePart};

/// Copies being taken at a time.
const COPIES_MAX: usize = 8;
/// An object that grows more slowly is copied at the same time: there is capacity left, and the loss of
/// this node would cost the origin a long transfer.
const SLOW_BYTES_PER_S: u64 = 32 * 1024 * 1024;
/// Time over which that is measured.
const PACE_TIME: Duration = Duration::from_secs(10);
/// How long a complete object waits for its readers before it is copied.
const READERS_WAIT: Duration = Duration::from_secs(120);

/// The outcome of giving a copy away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Given {
    /// The node takes a copy, of this many bytes.
    Taken(u64),
    /// The node takes no copy, or could not be reached.
    Refused,
    /// There is no copy to give: the object is gone, or a purge covers it.
    Gone,
}

impl Fetcher {
    /// Takes the copies that other nodes request, for as long as it is polled.
    pub async fn take_copies(self, mut wishes: mpsc::Receiver<CopyRequest>) {
        let slots = Arc::new(Semaphore::new(COPIES_MAX));
        while let Some(copy) = wishes.recv().await {
            let Ok(slot) = slots.clone().acquire_owned().await else { return };
            let (_, Some(flight)) = self.inner.flights.join(copy.key, true) else { continue };
            let site = self.inner.sites.with(|sites| sites.get(&copy.source.site));
            let Some(site) = site.map(|site| site.at(&copy.source.target)) else { continue };
            let Source { authority, target, part, .. } = copy.source.clone();
            let policy = upstream::classify(&site, &target, &HeaderMap::new());
            let mut request = FetchRequest::new((site, policy.into()), copy.key, target, authority);
            if let Some(SourcePart { number, total, tag, modified }) = part {
                let part = Arc::new(Part { number, total, tag, modified, cut: None });
                request.extent = Extent::Part { part, reads: None };
            }
            let mut job = Job::new(&self.inner, request.in_background(), flight);
            job.purpose = Purpose::Copy(Box::new(copy));
            self.inner.tasks.spawn("copy", async move {
                job.run().await;
                drop(slot);
            });
        }
    }

    /// Asks a node to take a copy of a stored object.
    pub async fn give_copy(&self, key: ObjectKey, object: ObjectId, to: NodeId) -> Given {
        let stored = self.inner.store.get(&key).await.filter(|it| it.object_id() == object);
        let Some(stored) = stored else { return Given::Gone };
        let head = stored.manifest().head();
        if self.inner.directory.fenced(head) {
            return Given::Gone;
        }
        let view = self.inner.directory.view();
        let Some(member) = view.member(to) else { return Given::Refused };
        // The store knows an object's site, but not its URL.
        let site = head.site.to_string();
        let (authority, target) = (String::new(), String::new());
        let source = Source { site, authority, target, part: None, secure: false };
        let holder = self.inner.directory.node_id();
        let copy = CopyRequest { key, object: Some(object), holder, lease: None, source };
        match self.inner.peers.take_copy(member, copy).await {
            Ok(true) => Given::Taken(stored.manifest().length()),
            Ok(false) => Given::Refused,
            Err(error) => {
                tracing::debug!(peer = member.name, %error, "a copy was not taken");
                Given::Refused
            }
        }
    }
}

impl FetchRequest {
    /// Whether the rest of a copy may be requested from the origin with this client's headers.
    pub(super) fn can_continue_copy(&self) -> bool {
        self.method == Method::GET
            && !self.client.only_if_cached
            && self.signed_range.is_none()
            && !self.has_signed_conditions()
    }

    /// Whether the origin may refuse this request without the client's credentials.
    fn needs_client_credentials(&self) -> bool {
        let is_personal = self.site.asks_origin() || self.user().is_some() || self.signed.is_some();
        is_personal && !self.fills_as_site()
    }
}

impl Job {
    /// Takes a copy that another node requested. If that fails, the flight goes on like any other.
    pub(super) async fn take_copy(&mut self, copy: CopyRequest) -> Step {
        // No client waits for a copy: requests for the object start a flight of their own.
        self.flight.decided();
        self.flight.mark_as_copy();
        self.entry.ended(Reason::Gone, "this node takes a copy");
        let view = self.inner.directory.view();
        // The origin can be asked only if the other node knew the URL, and if the key is made of the
        // URL alone: the request for a copy carries no client headers.
        let nameless = copy.source.target.is_empty() || !self.request.site.key.is_of_url();
        let Some(node) = view.member(copy.holder).cloned() else {
            self.flight.set(Outcome::Again);
            return Step::Landed;
        };
        let step = match (copy.lease, copy.object) {
            (Some(lease), _) => self.follow(Filler { node, lease }).await,
            (None, Some(object)) => {
                self.pull(Holders { object, manifest: None, chunk_count: 0, nodes: vec![node] })
                    .await
            }
            (None, None) => Step::Again,
        };
        if matches!(step, Step::Again) {
            // Only a copy that is partly here is worth another request to the origin.
            if self.live.is_none() {
                self.flight.set(Outcome::Again);
                return Step::Landed;
            }
            if let Some(request) = self.flight.take_reader_request() {
                self.request = FetchRequest { range: None, ..*request };
            } else if nameless {
                return self.break_off("the node that gave this copy away was lost");
            }
        }
        if self.live.is_some() || self.hidden {
            self.inner.peers.metrics().copies_taken.inc();
        }
        step
    }

    /// Asks other nodes to copy a growing object while it grows, if that costs its clients nothing:
    /// small objects, and those that the origin sends slowly.
    pub(super) fn wish_for_early_copies(&self, live: &Arc<Live>) {
        if is_small(live) {
            return self.wish_for_copies(None);
        }
        let (inner, copy) = (Arc::clone(&self.inner), self.copy_request(None));
        let (mut progress, live) = (live.watch(), Arc::downgrade(live));
        self.inner.tasks.spawn_until_stopped("early-copy", async move {
            let ended = async {
                let _ = progress.wait_for(|progress| progress.end.is_some()).await;
            };
            tokio::select! {
                // Copies of a complete object are requested separately.
                () = ended => {}
                () = wait_until_slow(&live) => inner.request_copies(&copy),
            }
        });
    }

    /// Asks other nodes to copy an object that was filled and published, once its readers have it: a
    /// copy takes as much of the processors, disks and connections as they do.
    pub(super) fn wish_for_late_copies(&self, live: &Arc<Live>, object: ObjectId) {
        if is_small(live) || live.lease().is_none() || !is_ever_fresh(&live.head().freshness) {
            return;
        }
        let (inner, live) = (Arc::clone(&self.inner), Arc::clone(live));
        let copy = self.copy_request(Some(object));
        self.inner.tasks.spawn_until_stopped("late-copy", async move {
            // After that time, readers are so slow that a copy does not matter to them.
            let _ = tokio::time::timeout(READERS_WAIT, live.wait_for_readers(false)).await;
            drop(live);
            inner.request_copies(&copy);
        });
    }

    /// Asks the nodes that rank first for the key to copy `object`, or the running fill.
    pub(super) fn wish_for_copies(&self, object: Option<ObjectId>) {
        self.inner.request_copies(&self.copy_request(object));
    }

    fn copy_request(&self, object: Option<ObjectId>) -> CopyRequest {
        // A cut part has no description on the wire, so the other node must not ask the origin for it.
        let is_cut = self.request.part().is_some_and(|part| part.cut.is_some());
        let part = self.request.part().filter(|_| !is_cut).map(|part| SourcePart {
            number: part.number,
            total: part.total,
            tag: part.tag.clone(),
            modified: part.modified.clone(),
        });
        // Credentials never leave this node. A copy that took over the fill without them would fail, and
        // cut the responses of all its followers.
        let hides_target = is_cut || self.request.needs_client_credentials();
        let source = Source {
            site: self.request.site.name().to_owned(),
            authority: self.request.client_authority.clone(),
            target: if hides_target { String::new() } else { self.request.target.clone() },
            part,
            // It matters for making a key, and the key is given.
            secure: false,
        };
        let lease = self.lease.filter(|_| object.is_none()).map(|lease| lease.id);
        let holder = self.inner.directory.node_id();
        CopyRequest { key: self.key(), object, holder, lease, source }
    }
}

impl Inner {
    fn request_copies(&self, copy: &CopyRequest) {
        let FetchParts { directory, copies, .. } = &self.parts;
        let view = directory.view();
        let others = view.nodes_staying().map(|member| member.id).filter(|id| *id != copy.holder);
        let chosen = placement::rank(&copy.key, others);
        for id in chosen.into_iter().take(copies.saturating_sub(1)) {
            let Some(member) = view.member(id).cloned() else { continue };
            let (peers, copy) = (self.peers.clone(), copy.clone());
            self.tasks.spawn("wish-for-copy", async move {
                if let Err(error) = peers.take_copy(&member, copy).await {
                    tracing::debug!(peer = member.name, %error, "a copy was not taken");
                }
            });
        }
    }
}

/// Whether followers get the object with the events of its fill.
fn is_small(live: &Live) -> bool {
    live.chunk_count().is_none_or(|count| u64::from(count) <= FOLLOWED_WHOLE_CHUNKS)
}

/// Waits until an object has grown slowly for a while; for ever once it is gone.
async fn wait_until_slow(live: &Weak<Live>) {
    let mut before = 0;
    loop {
        tokio::time::sleep(PACE_TIME).await;
        let Some(live) = live.upgrade() else { return std::future::pending().await };
        let received = u64::from(live.chunks_in_order()) * u64::from(live.head().chunk_size);
        if received - before < SLOW_BYTES_PER_S * PACE_TIME.as_secs() {
            return;
        }
        before = received;
    }
}
