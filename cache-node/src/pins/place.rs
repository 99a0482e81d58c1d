//! Places the objects that this node keeps: sends copies to the targets that lack them, and
//! releases this node's copy once the targets keep all of them. New pins, repairs, drains and new
//! nodes all use this one procedure.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::{StreamExt, stream};
use shoal_base::backoff::Backoff;
use shoal_base::clock;
use shoal_objects::copies::{CALLER_SENDS_MAX, CopyReply};
use shoal_proto::limits::PIN_PAGE_OBJECTS_MAX;
use shoal_proto::wire::v1::KeepPurpose;
use shoal_proto::{NodeId, ObjectKey};
use shoal_tier::pins::PinnedObject;
use shoal_tier::pins::copies::{CopySurvey, KeeperCandidate, SurveyOutcome};
use shoal_tier::pins::mirror::{PinMirror, RequiredCopies};

use super::{PinKeeper, StoredVersion, TICK};
use crate::copies::wait::{CopyWait, estimate_transfer_time};

/// Interval between two passes over all kept objects while the nodes do not change.
const PASS_INTERVAL: Duration = Duration::from_secs(600);
/// Interval between two passes while this node drains and some object has no other keeper.
const DRAIN_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// After an unpin, the pause before a pass is this many times as long as the last pass took.
const PASS_PAUSE_FACTOR: u32 = 20;
/// First pause between two surveys of objects whose copies are under way; doubled up to [`TICK`].
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// How long a target may make no progress, in addition to the expected transfer time, before another
/// node replaces it.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(30);
/// A request for a copy is repeated after this time. The target ignores it while it still copies.
const REQUEST_AGAIN_AFTER: Duration = Duration::from_secs(5);

type SurveyedObject = (RequiredCopies, SurveyOutcome);

impl PinKeeper {
    /// Places all kept objects whenever the nodes change, and `unplaced` ones at once.
    /// The removal of a pin also starts a pass, since the remaining pins may want fewer copies.
    pub(super) async fn keep_placing(self: Arc<Self>) {
        let mut known = None;
        let mut due_after = PASS_INTERVAL;
        let mut last_pass = clock::monotonic();
        let mut known_removals = 0;
        let mut pass_time = Duration::ZERO;
        loop {
            tokio::time::sleep(TICK).await;
            let directory = &self.setup.directory;
            if !directory.has_pins()
                || !directory.has_session_lease()
                || !directory.read_pins(PinMirror::is_consistent)
            {
                continue;
            }
            let unplaced: Vec<_> = self.unplaced.lock().drain().collect();
            self.place_all(&unplaced).await;
            // The epoch also reveals a change that was undone since the last tick, such as a short
            // cordon. This node may have taken copies during it.
            let epoch = directory.view().epoch;
            let is_draining = self.is_draining();
            let nodes = Some((epoch, self.list_candidates()));
            let removals = directory.read_pins(PinMirror::removals);
            if std::mem::replace(&mut known_removals, removals) != removals {
                due_after = due_after.min(pass_time * PASS_PAUSE_FACTOR);
            }
            if nodes == known && clock::since(last_pass) < due_after {
                continue;
            }
            self.is_handed_off.store(false, Ordering::Relaxed);
            let begun = clock::monotonic();
            let fewest_elsewhere = self.place_all(&self.setup.store.list_protected()).await;
            pass_time = clock::since(begun);
            let is_handed_off = is_draining && fewest_elsewhere != Some(0);
            self.is_handed_off.store(is_handed_off, Ordering::Relaxed);
            due_after =
                if is_draining && !is_handed_off { DRAIN_RETRY_INTERVAL } else { PASS_INTERVAL };
            known = nodes;
            last_pass = clock::monotonic();
        }
    }

    /// Waits until no copy of the objects is in progress. Returns the lowest number of copies on other
    /// nodes among the objects that this node cannot release; `None` if there are no such objects.
    pub(super) async fn place_all(&self, objects: &[StoredVersion]) -> Option<usize> {
        let mut fewest = None;
        let mut stalled = HashSet::new();
        for page in objects.chunks(PIN_PAGE_OBJECTS_MAX) {
            fewest =
                self.place_page(page.to_vec(), &mut stalled).await.into_iter().chain(fewest).min();
        }
        fewest
    }

    /// `stalled` collects the nodes that make no progress; they are skipped from then on.
    async fn place_page(
        &self,
        mut objects: Vec<StoredVersion>,
        stalled: &mut HashSet<NodeId>,
    ) -> Option<usize> {
        let mut wait = CopyWait::begin(Backoff::new(FIRST_PAUSE, TICK));
        let mut requested = HashMap::new();
        let mut fewest = None;
        loop {
            let surveyed = self.survey_and_release(&objects, stalled).await;
            let (settled, unsettled): (Vec<_>, Vec<_>) =
                surveyed.into_iter().partition(|(_, outcome)| outcome.is_settled());
            let kept = settled.iter().filter(|(_, outcome)| !outcome.is_surplus);
            let elsewhere = kept.map(|(_, outcome)| outcome.kept_by.len());
            fewest = elsewhere.chain(fewest).min();
            if unsettled.is_empty() {
                return fewest;
            }
            if unsettled.len() < objects.len() {
                wait.record_progress();
            } else if wait.is_stalled(estimate_stall_timeout(&unsettled)) {
                let waited_for =
                    unsettled.iter().map(|(_, it)| it.wanted_by.iter().chain(&it.pending_at));
                stalled.extend(waited_for.flatten());
                wait.record_progress();
                tracing::warn!(nodes = ?stalled, "nodes take no copies of pinned objects");
            }
            self.request_due_copies(&unsettled, &mut requested).await;
            objects = unsettled.iter().map(|(it, _)| (it.pinned.key, it.pinned.object)).collect();
            wait.pause().await;
        }
    }

    /// Surveys those of the objects that are pinned and kept here, and releases the surplus ones.
    async fn survey_and_release(
        &self,
        objects: &[StoredVersion],
        stalled: &HashSet<NodeId>,
    ) -> Vec<SurveyedObject> {
        let directory = &self.setup.directory;
        let store = &self.setup.store;
        let requirements: Vec<RequiredCopies> = {
            let kept = objects.iter().filter(|(key, object)| store.is_protected(key, *object));
            let find = |(key, it): &StoredVersion| {
                directory.read_pins(|p| p.find_required_copies(key, *it))
            };
            kept.filter_map(find).collect()
        };
        let me = directory.node_id();
        let is_draining = self.is_draining();
        let has_room = self.has_room_for_own_copies().await;
        let mut candidates = self.list_candidates();
        candidates.retain(|node| !stalled.contains(&node.id) && (node.id != me || has_room));
        let begin = |RequiredCopies { pinned, copies, is_building }: &RequiredCopies| {
            (*pinned, CopySurvey::new(pinned.key, *copies, *is_building || is_draining, Some(me)))
        };
        let surveys: Vec<_> = requirements.iter().map(begin).collect();
        let keys: Vec<_> = requirements.iter().map(|required| required.pinned.key).collect();
        let ticket = self.protection.lock().await.ledger.begin_survey(keys);
        let outcomes = self.run_surveys(surveys, &candidates, KeepPurpose::Place).await;
        let mut protection = self.protection.lock().await;
        let mut surplus = Vec::new();
        for (RequiredCopies { pinned, .. }, outcome) in requirements.iter().zip(&outcomes) {
            let is_valid = protection.ledger.end_survey(&pinned.key, ticket);
            if is_valid && outcome.is_surplus && !protection.is_captured(&pinned.key) {
                surplus.push((pinned.key, pinned.object));
            } else if outcome.is_surplus && !is_valid {
                self.unplaced.lock().insert((pinned.key, pinned.object));
            }
        }
        self.release(surplus).await;
        requirements.into_iter().zip(outcomes).collect()
    }

    /// Whether the kept objects fit into this node's quota. Objects that builds are still fetching do
    /// not count.
    pub(super) async fn has_room_for_own_copies(&self) -> bool {
        let protection = self.protection.lock().await;
        let (mut bytes, mut objects) = self.setup.store.protected_usage();
        for length in protection.captured.values().flat_map(HashMap::values) {
            bytes = bytes.saturating_sub(*length);
            objects = objects.saturating_sub(1);
        }
        self.is_within_quota(bytes, objects)
    }

    /// Runs the surveys of at most one page of objects to their end.
    pub(super) async fn run_surveys(
        &self,
        mut surveys: Vec<(PinnedObject, CopySurvey)>,
        candidates: &[KeeperCandidate],
        purpose: KeepPurpose,
    ) -> Vec<SurveyOutcome> {
        loop {
            let mut queries: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
            for (index, (_, survey)) in surveys.iter().enumerate() {
                for node in survey.next_queries(candidates) {
                    queries.entry(node).or_default().push(index);
                }
            }
            if queries.is_empty() {
                return surveys.iter().map(|(_, survey)| survey.outcome(candidates)).collect();
            }
            let mut calls = Vec::new();
            for (node, indexes) in &queries {
                let objects = indexes.iter().map(|index| surveys[*index].0).collect();
                calls.push(self.query_keeper(*node, objects, purpose));
            }
            for (answers, (node, indexes)) in join_all(calls).await.into_iter().zip(queries) {
                for (index, answer) in indexes.into_iter().zip(answers) {
                    surveys[index].1.record(node, answer);
                }
            }
        }
    }

    async fn request_due_copies(
        &self,
        unsettled: &[SurveyedObject],
        requested: &mut HashMap<(ObjectKey, NodeId), Instant>,
    ) {
        let mut due = Vec::new();
        for (RequiredCopies { pinned, .. }, outcome) in unsettled {
            for node in &outcome.wanted_by {
                let last = requested.get(&(pinned.key, *node));
                if last.is_none_or(|at| clock::since(*at) >= REQUEST_AGAIN_AFTER) {
                    due.push((*pinned, *node));
                }
            }
        }
        // A node whose queue is full is asked again after the next survey.
        let copies = self.setup.upkeep.copies();
        let calls = stream::iter(due).map(|(pinned, node)| async move {
            (pinned.key, node, copies.require_copy(pinned.key, pinned.object, node).await)
        });
        let replies: Vec<_> = calls.buffer_unordered(CALLER_SENDS_MAX).collect().await;
        for (key, node, reply) in replies {
            if matches!(reply, CopyReply::Taken(_) | CopyReply::Gone) {
                requested.insert((key, node), clock::monotonic());
            }
        }
    }
}

/// PURE. How long the unsettled objects may take before their targets count as stalled.
fn estimate_stall_timeout(unsettled: &[SurveyedObject]) -> Duration {
    let transfers =
        unsettled.iter().map(|(it, outcome)| it.pinned.bytes * outcome.wanted_by.len() as u64);
    STALLED_AFTER + estimate_transfer_time(transfers.sum())
}
