//! Checks pins in the background. One node per pin, its *auditor*, counts the pin's copies and writes
//! changes of the result to the index, from which all nodes report it.
//!
//! If an object has too few copies, the auditor makes its holders keep and place it. This also
//! saves an object whose keepers are lost while another node still caches it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use shoal_base::clock;
use shoal_proto::limits::PIN_PAGE_OBJECTS_MAX;
use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, KeepAnswer, KeepPurpose, PinHealth, PinPhase, PinRow};
use shoal_proto::{NodeId, RpcError};
use shoal_tier::pins::PinnedObject;
use shoal_tier::pins::copies::{CopySurvey, KeeperCandidate, select_targets};

use super::states::is_unserved;
use super::{PinKeeper, TICK, sealing_key};

/// Pause between two audits after the nodes or a result have changed. It doubles up to
/// [`AUDIT_PAUSE_MAX`] while nothing changes.
const AUDIT_PAUSE_MIN: Duration = Duration::from_millis(500);
const AUDIT_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Audits use a bounded share of the time: the pause is at least this multiple of the last audit's
/// duration, up to [`AUDIT_PAUSE_MAX`].
const AUDIT_PAUSE_FACTOR: u32 = 10;
/// How long the error of a failed build is listed.
const FAILURE_RETENTION: Duration = Duration::from_secs(3_600);

/// An object of a pin whose copies are counted.
#[derive(Clone, Copy)]
struct AuditedObject {
    serial: u64,
    copies: usize,
    pinned: PinnedObject,
}

/// The result of counting an object's copies.
struct CountedObject {
    object: AuditedObject,
    /// The copies that their keepers have confirmed.
    kept: usize,
    /// The index lists a holder that may have the object. Draining or full holders confirm no copies.
    is_held: bool,
}

impl PinKeeper {
    /// Audits the pins of which this node is the auditor.
    pub(super) async fn keep_auditing(self: Arc<Self>) {
        let mut known = Vec::new();
        let mut failed_since = HashMap::new();
        let mut pause = AUDIT_PAUSE_MIN;
        let mut last_audit = clock::monotonic();
        loop {
            tokio::time::sleep(TICK).await;
            if !self.setup.directory.has_pins() || !self.setup.directory.has_session_lease() {
                continue;
            }
            let candidates = self.list_candidates();
            if self.needs_audit.swap(false, Ordering::Relaxed) || candidates != known {
                known = candidates;
                pause = AUDIT_PAUSE_MIN;
            }
            if clock::since(last_audit) < pause {
                continue;
            }
            let begun = clock::monotonic();
            let audited = self.audit(&known, &mut failed_since).await;
            if let Err(error) = &audited {
                tracing::debug!(%error, "the pins were not audited");
            }
            pause = if audited == Ok(false) { 2 * pause } else { AUDIT_PAUSE_MIN };
            pause = pause.max(clock::since(begun) * AUDIT_PAUSE_FACTOR).min(AUDIT_PAUSE_MAX);
            last_audit = clock::monotonic();
        }
    }

    /// Returns whether the result of some pin has changed.
    async fn audit(
        &self,
        candidates: &[KeeperCandidate],
        failed_since: &mut HashMap<u64, Instant>,
    ) -> Result<bool, RpcError> {
        let rows = self.list_audited_pins(candidates);
        self.end_obsolete_builds(&rows, failed_since).await?;
        let mut results = HashMap::new();
        let mut page = Vec::new();
        for pin_row in &rows {
            if pin_row.phase() != PinPhase::Complete {
                continue;
            }
            let serial = pin_row.serial;
            let copies = pin_row.copies as usize;
            for pinned in self.setup.directory.read_pins(|pins| pins.objects(serial).to_vec()) {
                page.push(AuditedObject { serial, copies, pinned });
                if page.len() == PIN_PAGE_OBJECTS_MAX {
                    self.audit_page(std::mem::take(&mut page), candidates, &mut results).await?;
                }
            }
        }
        self.audit_page(page, candidates, &mut results).await?;
        let mut has_changed = false;
        let mut degraded_pins = 0_usize;
        for pin_row in &rows {
            let Some(mut health) = results.get(&pin_row.serial).copied() else { continue };
            let checked = self.unserved.lock().get(&pin_row.serial).copied();
            if checked.unwrap_or_else(|| is_unserved(pin_row)) {
                health.missing_objects = pin_row.objects;
            }
            if pin_row.health == Some(health) {
                continue;
            }
            degraded_pins +=
                usize::from(health.copies_present < pin_row.copies && !pin_row.is_purged);
            self.change(pin_row.serial, 0, Change::Health(health)).await?;
            has_changed = true;
        }
        if degraded_pins > 0 {
            tracing::warn!(pins = degraded_pins, "pins have too few copies; see `shoal pins`");
        }
        Ok(has_changed)
    }

    pub(super) fn list_audited_pins(&self, candidates: &[KeeperCandidate]) -> Vec<Arc<PinRow>> {
        let me = self.setup.directory.node_id();
        let is_own = |pin_row: &Arc<PinRow>| {
            let up = candidates.iter().filter(|node| node.is_up);
            select_targets(&sealing_key(pin_row.serial), 1, up).iter().any(|node| node.id == me)
        };
        let rows: Vec<_> =
            self.setup.directory.read_pins(|pins| pins.rows().iter().cloned().collect());
        rows.into_iter().filter(is_own).collect()
    }

    /// Fails the builds of nodes that are down, and removes old failures.
    async fn end_obsolete_builds(
        &self,
        rows: &[Arc<PinRow>],
        failed_since: &mut HashMap<u64, Instant>,
    ) -> Result<(), RpcError> {
        let directory = &self.setup.directory;
        directory.read_pins(|pins| failed_since.retain(|it, _| pins.rows().get(*it).is_some()));
        for pin_row in rows {
            let builder = NodeId(pin_row.builder_node_id);
            let has_builder = directory.view().member(builder).is_some_and(|node| node.up);
            if pin_row.phase() == PinPhase::Building && !has_builder {
                self.fail_build(pin_row.serial, "the node that built the pin is down".into())
                    .await?;
            } else if pin_row.phase() == PinPhase::Failed {
                let since = *failed_since.entry(pin_row.serial).or_insert_with(clock::monotonic);
                if clock::since(since) >= FAILURE_RETENTION {
                    self.change(pin_row.serial, 0, Change::Remove(v1::PinMark {})).await?;
                }
            }
        }
        Ok(())
    }

    /// Counts the copies of a page of objects, and adds the counts to the results of their pins.
    async fn audit_page(
        &self,
        page: Vec<AuditedObject>,
        candidates: &[KeeperCandidate],
        results: &mut HashMap<u64, PinHealth>,
    ) -> Result<(), RpcError> {
        let counted = self.count_page(page, candidates, KeepPurpose::Count).await?;
        for CountedObject { object: AuditedObject { serial, copies, .. }, kept, is_held } in counted
        {
            let present = kept.max(usize::from(is_held));
            let whole = PinHealth { copies_present: copies as u32, missing_objects: 0 };
            let health = results.entry(serial).or_insert(whole);
            health.copies_present = health.copies_present.min(present as u32);
            health.missing_objects += u64::from(present == 0);
        }
        Ok(())
    }

    /// Returns each object with its number of confirmed, unpurged copies, and triggers the placement of
    /// missing copies.
    pub(super) async fn count_copies(
        &self,
        objects: &[PinnedObject],
        copies: usize,
    ) -> Result<Vec<(PinnedObject, usize)>, RpcError> {
        let candidates = self.list_candidates();
        let mut counts = Vec::new();
        for page in objects.chunks(PIN_PAGE_OBJECTS_MAX) {
            let page = page.iter().map(|it| AuditedObject { serial: 0, copies, pinned: *it });
            let counted = self.count_page(page.collect(), &candidates, KeepPurpose::Place).await?;
            counts.extend(counted.into_iter().map(|it| (it.object.pinned, it.kept)));
        }
        Ok(counts)
    }

    /// Returns the counts in the order of the page.
    async fn count_page(
        &self,
        page: Vec<AuditedObject>,
        candidates: &[KeeperCandidate],
        purpose: KeepPurpose,
    ) -> Result<Vec<CountedObject>, RpcError> {
        let begin = |AuditedObject { pinned, copies, .. }: &AuditedObject| {
            (*pinned, CopySurvey::new(pinned.key, *copies, true, None))
        };
        let surveys: Vec<_> = page.iter().map(begin).collect();
        let outcomes = self.run_surveys(surveys, candidates, purpose).await;
        let mut are_whole = Vec::new();
        let mut lacking = Vec::new();
        for (object, outcome) in page.iter().zip(outcomes) {
            are_whole.push(outcome.is_surplus);
            if !outcome.is_surplus {
                lacking.push((*object, outcome.kept_by));
            }
        }
        let mut lacking = self.count_at_holders(lacking, candidates).await?.into_iter();
        let in_order = page.into_iter().zip(are_whole).filter_map(|(object, is_whole)| {
            let whole = CountedObject { object, kept: object.copies, is_held: true };
            is_whole.then_some(whole).or_else(|| lacking.next())
        });
        Ok(in_order.collect())
    }

    /// Asks the nodes that still cache these objects to protect them and to send the missing copies.
    /// `lacking` has each object with its known keepers. Returns the new counts.
    async fn count_at_holders(
        &self,
        mut lacking: Vec<(AuditedObject, Vec<NodeId>)>,
        candidates: &[KeeperCandidate],
    ) -> Result<Vec<CountedObject>, RpcError> {
        let directory = &self.setup.directory;
        let store = &self.setup.store;
        let versions: Vec<_> =
            lacking.iter().map(|(it, _)| (it.pinned.key, it.pinned.object)).collect();
        let mut holders = directory.find_other_holders(&versions).await?;
        let mut queries: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, ((object, keepers), holders)) in lacking.iter().zip(&mut holders).enumerate() {
            let (key, version) = versions[index];
            let is_here = store.holding(&key) == Some((version, None));
            holders.extend(keepers.iter().copied().chain(is_here.then(|| directory.node_id())));
            let available = candidates.iter().filter(|it| it.is_up && holders.contains(&it.id));
            for node in select_targets(&key, object.copies, available) {
                queries.entry(node.id).or_default().push(index);
            }
        }
        for (node, indexes) in queries {
            let objects = indexes.iter().map(|index| lacking[*index].0.pinned).collect();
            let answers = self.query_keeper(node, objects, KeepPurpose::Repair).await;
            for (index, answer) in indexes.into_iter().zip(answers) {
                let keepers = &mut lacking[index].1;
                if answer == KeepAnswer::Kept && !keepers.contains(&node) {
                    keepers.push(node);
                } else if matches!(answer, KeepAnswer::Wanted | KeepAnswer::Damaged) {
                    holders[index].retain(|holder| *holder != node);
                }
            }
        }
        let counts = lacking.into_iter().zip(holders).map(|((object, keepers), holders)| {
            CountedObject { object, kept: keepers.len(), is_held: !holders.is_empty() }
        });
        Ok(counts.collect())
    }
}
