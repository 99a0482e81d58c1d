//! Announces what this node holds: changes are gathered for some milliseconds, sent in batches, and
//! kept until the tier has committed them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use shoal_proto::id::OBJECT_REF_BYTES;
use shoal_proto::limits::{ANNOUNCE_BYTES_MAX, ANNOUNCE_CHANGES_MAX, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::{ErrorKind, NodeId, ObjectId, ObjectKey, ObjectRef};
use tokio::sync::mpsc;

use super::Directory;
use super::homes::SuperNodeClient;
use crate::ms;

/// Most changes that wait to be sent. If the queue is full, callers wait.
pub(super) const QUEUE_MAX: usize = 4_096;
/// How long changes are collected for one batch, in milliseconds.
const GATHER_MS: u64 = 10;
/// How long a busy node collects changes per period, in milliseconds.
const BUSY_GATHER_MS: u64 = 100;
/// How many periods a busy node collects changes of small objects. A log entry costs the tier more CPU
/// time than the few calls for an object that was just evicted.
const BUSY_PERIODS_MAX: usize = 16;
/// How long removals wait for another change, whose log entry they then share, in milliseconds. Meanwhile,
/// a request for a removed object may cost another node one call.
const REMOVALS_GATHER_MS: u64 = 1_000;
/// Pause after a batch that could not be committed, in milliseconds.
const RETRY_PAUSE_MS: u64 = 200;

/// How much of an object is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeldChunks {
    /// Every chunk.
    All,
    /// Chunks whose bits are set, least significant first.
    Some(Vec<u8>),
    /// None.
    Nothing,
}

impl HeldChunks {
    /// The size in an announcement, in bytes.
    fn bytes(&self) -> usize {
        OBJECT_REF_BYTES + if let Self::Some(bits) = self { bits.len() } else { 0 }
    }
}

/// A change in what this node holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldingChange {
    /// The object's key.
    pub key: ObjectKey,
    /// The object.
    pub object: ObjectId,
    /// The chunks that this node now holds.
    pub held: HeldChunks,
    /// The node has just completed an object that is too large for peers to find at its owner.
    pub is_large: bool,
}

impl HoldingChange {
    /// Builds the change for `object` from what the store holds for its key. `holding` is the
    /// stored object, with a bitmap as in [`HeldChunks::Some`] if chunks are missing.
    pub fn from_stored(
        key: ObjectKey,
        object: ObjectId,
        holding: Option<(ObjectId, Option<Vec<u8>>)>,
    ) -> Self {
        let held = match holding.filter(|(stored, _)| *stored == object) {
            Some((_, None)) => HeldChunks::All,
            Some((_, Some(bits))) => HeldChunks::Some(bits),
            None => HeldChunks::Nothing,
        };
        Self { key, object, held, is_large: false }
    }

    fn is_removal(&self) -> bool {
        self.held == HeldChunks::Nothing
    }
}

impl Directory {
    /// Sends the changes as they come.
    pub(super) async fn send_changes(self: Arc<Self>, mut changes: mpsc::Receiver<HoldingChange>) {
        let mut batch = Vec::new();
        while changes.recv_many(&mut batch, ANNOUNCE_CHANGES_MAX).await > 0 {
            gather_changes(&mut changes, &mut batch, self.is_busy()).await;
            // A late removal would undo the publication of an object that was fetched again. An
            // object that returns after this check finds its removal in `removing`.
            let removals = batch.iter().filter(|change| change.is_removal());
            self.removing.send_replace(removals.map(|change| change.object).collect());
            batch.retain(|HoldingChange { key, object, held, .. }| {
                *held != HeldChunks::Nothing || (self.local.held)(key) != Some(*object)
            });
            for portion in split_into_batches(&batch) {
                self.send_batch(portion).await;
            }
            self.removing.send_modify(HashSet::clear);
            batch.clear();
        }
    }

    /// Waits until no earlier removal of an object that this node has stored again can overtake the
    /// object's publication.
    pub async fn wait_for_removal(&self, object: ObjectId) {
        let mut removing = self.removing.subscribe();
        let committed = removing.wait_for(|objects| !objects.contains(&object));
        // Without a tier, the publication fails too.
        let _ = tokio::time::timeout(ms(WRITE_DEADLINE_MS), committed).await;
    }

    async fn send_batch(&self, changes: &[HoldingChange]) {
        // Every super-node accepts announcements. The first key spreads them over the tier.
        let Some(key) = changes.first().map(|change| change.key) else { return };
        let request = build_announcement(self.node_id(), changes);
        while let Err(error) =
            self.call(&key, WRITE_DEADLINE_MS, &request, SuperNodeClient::announce).await
        {
            if matches!(error.kind, ErrorKind::Invalid | ErrorKind::Denied) {
                tracing::error!(%error, "an announcement was refused");
                return;
            }
            tracing::warn!(%error, "an announcement was not committed, trying again");
            tokio::time::sleep(ms(RETRY_PAUSE_MS)).await;
        }
    }
}

/// Adds the changes that arrive within a short time to `batch`.
async fn gather_changes(
    changes: &mut mpsc::Receiver<HoldingChange>,
    batch: &mut Vec<HoldingChange>,
    is_busy: bool,
) {
    if !is_busy && batch.iter().all(HoldingChange::is_removal) {
        // After this time, the removals are sent by themselves.
        let _ = tokio::time::timeout(ms(REMOVALS_GATHER_MS), gather_removals(changes, batch)).await;
    }
    let (period_ms, periods) =
        if is_busy { (BUSY_GATHER_MS, BUSY_PERIODS_MAX) } else { (GATHER_MS, 1) };
    for _ in 0..periods {
        tokio::time::sleep(ms(period_ms)).await;
        while batch.len() < ANNOUNCE_CHANGES_MAX
            && let Ok(change) = changes.try_recv()
        {
            batch.push(change);
        }
        if is_urgent(batch) {
            return;
        }
    }
}

/// Adds changes to `batch` until one is no removal, or the batch is large.
async fn gather_removals(
    changes: &mut mpsc::Receiver<HoldingChange>,
    batch: &mut Vec<HoldingChange>,
) {
    while batch.len() < QUEUE_MAX
        && batch.last().is_some_and(HoldingChange::is_removal)
        && let Some(change) = changes.recv().await
    {
        batch.push(change);
    }
}

/// PURE. Whether the batch is large, or has chunks that other downloads may wait for.
fn is_urgent(batch: &[HoldingChange]) -> bool {
    batch.len() >= QUEUE_MAX
        || batch.iter().any(|change| change.is_large || matches!(change.held, HeldChunks::Some(_)))
}

/// PURE. Splits the changes so that each portion fits into an announcement.
fn split_into_batches(mut changes: &[HoldingChange]) -> Vec<&[HoldingChange]> {
    let mut portions = Vec::new();
    while !changes.is_empty() {
        let mut bytes = 0;
        let fits = changes.iter().take_while(|change| {
            bytes += change.held.bytes();
            bytes <= ANNOUNCE_BYTES_MAX
        });
        // A single change always fits: its bitmap has at most one bit per chunk.
        let (portion, rest) = changes.split_at(fits.count().max(1));
        portions.push(portion);
        changes = rest;
    }
    portions
}

/// PURE. Creates the announcement of `changes`, with only the last change of each object.
fn build_announcement(node: NodeId, changes: &[HoldingChange]) -> v1::AnnounceRequest {
    let last: BTreeMap<ObjectRef, &HeldChunks> =
        changes.iter().map(|change| (ObjectRef::from(&change.object), &change.held)).collect();
    let refs = |held: HeldChunks| -> Vec<u8> {
        last.iter().filter(|(_, holds)| ***holds == held).flat_map(|(object, _)| object.0).collect()
    };
    let complete = refs(HeldChunks::All).into();
    let gone = refs(HeldChunks::Nothing).into();
    let some = |(object, held): (&ObjectRef, &&HeldChunks)| match held {
        HeldChunks::Some(bits) => Some(v1::PartialHolding {
            object_ref: object.0.to_vec().into(),
            chunks: bits.clone().into(),
        }),
        HeldChunks::All | HeldChunks::Nothing => None,
    };
    let partial = last.iter().filter_map(some).collect();
    v1::AnnounceRequest { node_id: node.0, complete, gone, partial }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_change_of_an_object_is_announced() {
        let change = |n: u8, held| HoldingChange {
            key: ObjectKey::new([n; 32]),
            object: ObjectId::new([n; 32]),
            held,
            is_large: false,
        };
        let changes = [
            change(2, HeldChunks::All),
            change(1, HeldChunks::Nothing),
            change(3, HeldChunks::All),
            change(1, HeldChunks::All),
            change(2, HeldChunks::Nothing),
            change(3, HeldChunks::Some(vec![5])),
        ];
        let packed = build_announcement(NodeId(7), &changes);
        let [partial] = &packed.partial[..] else { panic!("{packed:?}") };
        assert_eq!((&partial.object_ref[..], &partial.chunks[..]), (&[3; 12][..], &[5][..]));
        assert_eq!((&packed.complete[..], &packed.gone[..]), (&[1; 12][..], &[2; 12][..]));
        assert_eq!(packed.node_id, 7);
    }

    #[test]
    fn only_a_small_batch_of_small_objects_may_wait() {
        let key = ObjectKey::new([1; 32]);
        let object = ObjectId::new([1; 32]);
        let change = |held| HoldingChange { key, object, held, is_large: false };
        let mut batch = vec![change(HeldChunks::All); QUEUE_MAX - 1];
        assert!(!is_urgent(&batch));
        batch.push(change(HeldChunks::All));
        assert!(is_urgent(&batch));
        assert!(!is_urgent(&[change(HeldChunks::Nothing)]));
        assert!(is_urgent(&[HoldingChange { is_large: true, ..change(HeldChunks::All) }]));
        assert!(is_urgent(&[change(HeldChunks::All), change(HeldChunks::Some(vec![1]))]));
    }

    #[tokio::test]
    async fn removals_wait_for_the_next_other_change() {
        let (key, object) = (ObjectKey::new([1; 32]), ObjectId::new([1; 32]));
        let change = |held| HoldingChange { key, object, held, is_large: false };
        let (sender, mut changes) = mpsc::channel(QUEUE_MAX);
        let mut batch = vec![change(HeldChunks::Nothing)];
        {
            let mut gathering = std::pin::pin!(gather_removals(&mut changes, &mut batch));
            sender.try_send(change(HeldChunks::Nothing)).unwrap();
            assert!(futures::poll!(&mut gathering).is_pending());
            sender.try_send(change(HeldChunks::All)).unwrap();
            assert!(futures::poll!(&mut gathering).is_ready());
        }
        assert_eq!(batch.len(), 3);

        let mut alone = vec![change(HeldChunks::Nothing)];
        let began = shoal_base::clock::monotonic();
        gather_changes(&mut changes, &mut alone, false).await;
        assert!(shoal_base::clock::since(began) >= ms(REMOVALS_GATHER_MS));
    }

    #[test]
    fn announcements_stay_within_the_size_limit() {
        let change = |held| HoldingChange {
            key: ObjectKey::new([1; 32]),
            object: ObjectId::new([1; 32]),
            held,
            is_large: false,
        };
        let bits = vec![1; shoal_proto::limits::BITMAP_BYTES_MAX];
        let many: Vec<_> = (0..300).map(|_| change(HeldChunks::Some(bits.clone()))).collect();
        let portions = split_into_batches(&many);
        assert_eq!(portions.iter().map(|portion| portion.len()).sum::<usize>(), 300);
        assert!(portions.len() > 2);
        for portion in portions {
            assert!(
                portion.iter().map(|change| change.held.bytes()).sum::<usize>()
                    <= ANNOUNCE_BYTES_MAX
            );
        }
    }
}
