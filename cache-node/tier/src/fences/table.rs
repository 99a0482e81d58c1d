//! PURE. The fences that a node knows, and their effect on objects.
//!
//! The table decides two things. *Is a stored object still valid?* The remembered fences decide
//! this: forgotten ones have been applied to the whole store, and the objects they covered are
//! gone. *May an object enter the store?* For that, its position must also not be below the floor,
//! under which fences were forgotten, unless the index has just confirmed that the object is
//! current.
//!
//! Invariants: forgetting a fence never makes an object current again; the table is bounded. If
//! fences arrive faster than they can be applied to the store, or the tier no longer has some that
//! this node missed, everything older counts as gone until the next [`PurgePass`] has removed it.
//! Pinned objects are exempt, because the index records in a pin whether a purge has covered it.

use shoal_proto::ObjectKey;
use shoal_proto::limits::{FENCES_KEPT_MAX, FENCES_MAX};
use shoal_proto::wire::v1;

use super::{FenceRule, FenceSubject, FenceVerdict, Fences, Matcher, encode_fence};

/// Fences that are remembered after they were applied to the store, since older fills may still
/// arrive.
const KEPT_MAX: usize = FENCES_MAX;
/// Most remembered fences: those that no pass has applied, and those of an absence.
const TABLE_MAX: usize = 2 * FENCES_KEPT_MAX;

/// The fences of a node.
#[derive(Debug, Default)]
pub struct FenceTable {
    kept: Fences,
    kept_max: usize,
    /// Objects from before this position may not enter the store.
    floor: u64,
    /// All stored objects from before this position are gone.
    gone_before: u64,
    position: u64,
    /// The lowest position of the covered objects that entered the store since the last pass began.
    lowest_admitted: Option<u64>,
    /// The first position of the tier's log. Objects from before it are stale.
    tier_start: u64,
}

/// A sweep of the store for purged objects: those that the fences up to a position cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PurgePass {
    /// The pass applies all fences up to this position.
    pub upto: u64,
    gone_before: u64,
}

impl FenceTable {
    /// Creates an empty table. All fences up to `position` were applied to the store.
    pub(crate) fn after_pass(position: u64) -> Self {
        Self { kept_max: KEPT_MAX, floor: position, position, ..Self::default() }
    }

    /// From now on, positions belong to a tier whose log begins at `position`, after every position
    /// of the lost tier that it replaces. The known fences of that tier remain. Its last fences may
    /// be missing here, and nobody else remembers them. Objects from that time must therefore be
    /// validated before they are served.
    pub(crate) fn begin_tier(&mut self, position: u64) {
        raise(&mut self.tier_start, position);
    }

    /// Adds a fence. An unreadable one covers everything before it.
    pub(crate) fn add(&mut self, fence: &v1::Fence) {
        let position = fence.position;
        match fence.matcher.as_ref().map(FenceRule::try_from) {
            Some(Ok(fenced)) => self.kept.add(position, fenced),
            Some(Err(_)) | None => raise(&mut self.gone_before, position),
        }
        self.advance(position);
        if self.kept.len() > TABLE_MAX {
            self.drop_older_half();
        }
    }

    /// Records that every fence up to `position` is known.
    pub(crate) fn advance(&mut self, position: u64) {
        raise(&mut self.position, position);
    }

    /// The position up to which every fence is known.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The number of remembered fences.
    pub fn count(&self) -> usize {
        self.kept.len()
    }

    /// Returns the effect of the fences on a stored object.
    pub fn verdict(&self, subject: &FenceSubject<'_>) -> FenceVerdict {
        self.verdict_after(subject, 0)
    }

    /// Like [`FenceTable::verdict`], for an object that no purge up to `checked` has covered. Gaps
    /// in the table up to there do not affect it.
    pub(crate) fn verdict_after(&self, subject: &FenceSubject<'_>, checked: u64) -> FenceVerdict {
        if self.has_gap_after(subject.fence_position.max(checked)) {
            return FenceVerdict::Gone;
        }
        let is_stale = subject.fence_position < self.tier_start;
        let verdict = self.kept.verdict(subject);
        if is_stale { verdict.max(FenceVerdict::Stale) } else { verdict }
    }

    /// Like [`FenceTable::verdict`], for an object of a pin that some purge has marked. The fence may
    /// have been lost with its tier, and the origin does not validate what a pin serves.
    pub(crate) fn verdict_of_purged_pin(&self, subject: &FenceSubject<'_>) -> FenceVerdict {
        if subject.fence_position < self.tier_start {
            FenceVerdict::Gone
        } else {
            self.verdict(subject)
        }
    }

    /// Like [`FenceTable::admits`], for an object that no purge up to `checked` has covered.
    pub(crate) fn admits_after(&self, subject: &FenceSubject<'_>, checked: u64) -> bool {
        checked >= self.floor && self.verdict_after(subject, checked) != FenceVerdict::Gone
    }

    /// Whether fences after `position` were missed or dropped, and no pass has made up for that.
    pub fn has_gap_after(&self, position: u64) -> bool {
        position < self.gone_before
    }

    fn known_fences_verdict(&self, subject: &FenceSubject<'_>) -> FenceVerdict {
        if subject.fence_position < self.gone_before {
            return FenceVerdict::Gone;
        }
        self.kept.verdict(subject)
    }

    /// The position of the newest fence that covers an object; `None` if none does. Fills that
    /// begin there or later are usable.
    pub fn covering(&self, subject: &FenceSubject<'_>) -> Option<u64> {
        let blanket = Some(self.gone_before).filter(|blanket| subject.fence_position < *blanket);
        blanket.max(self.kept.covering(subject))
    }

    /// The position of the newest hard purge that matches and covers an object. `None` also if the
    /// object is gone only because this node has missed or dropped fences.
    pub(crate) fn find_hard_fence(&self, subject: &FenceSubject<'_>) -> Option<u64> {
        self.kept.find_hard_fence(subject)
    }

    /// The Unix time in seconds of the deployment that has replaced a stored object; `None` if another
    /// purge may cover the object too, or if the deployment's fence is about to be forgotten.
    pub fn find_deployment(&self, subject: &FenceSubject<'_>) -> Option<u64> {
        self.find_sparing_fence(subject).map(|(_, at_s)| at_s)
    }

    fn find_sparing_fence(&self, subject: &FenceSubject<'_>) -> Option<(u64, u64)> {
        let knows_all = subject.fence_position >= self.gone_before.max(self.tier_start);
        self.kept.find_only_deployment(subject).filter(|(at, _)| knows_all && *at > self.floor)
    }

    /// Like [`FenceTable::find_deployment`] for an object outside the store, to which the forgotten fences
    /// were not applied here. See [`FenceTable::admits`] for `vouched`.
    pub fn find_vouched_deployment(&self, subject: &FenceSubject<'_>, vouched: u64) -> Option<u64> {
        self.find_deployment(subject).filter(|_| subject.fence_position.max(vouched) >= self.floor)
    }

    /// Like [`FenceTable::vouch_for`]. If only deployments cover the object, returns the position before the
    /// first. No node admits the object by that: it knows that fence, or its floor is higher.
    pub fn vouch_until_deployment(&self, subject: &FenceSubject<'_>) -> Option<u64> {
        let before_deployment =
            || self.find_sparing_fence(subject).map(|(position, _)| position - 1);
        self.vouch_for(subject).or_else(before_deployment)
    }

    /// The Unix time in seconds of a site's newest deployment.
    pub fn find_last_deployment(&self, site: &str) -> Option<u64> {
        self.kept.find_last_deployment(site).map(|(_, at_s)| at_s)
    }

    /// Whether an object may enter the store. `vouched` is the position at which the index
    /// confirmed that the object is current, having applied all fences up to there; 0 if it did
    /// not.
    pub fn admits(&self, subject: &FenceSubject<'_>, vouched: u64) -> bool {
        let known = subject.fence_position.max(vouched);
        known >= self.floor && self.verdict(subject) != FenceVerdict::Gone
    }

    /// The position up to which no fence covers a stored object, for another node's
    /// [`FenceTable::admits`]; `None` if a fence covers it.
    pub fn vouch_for(&self, subject: &FenceSubject<'_>) -> Option<u64> {
        (self.verdict(subject) == FenceVerdict::Clear).then_some(self.position)
    }

    /// Records that a covered object enters the store. Returns the highest position from which a
    /// restarted process may resume until a later pass has ended: from a higher one, it would miss
    /// the fence.
    pub fn record_admitted(&mut self, subject: &FenceSubject<'_>) -> u64 {
        // Nobody may have all fences since an old object's fill, and a restart would then cost the store.
        let before_fence = self.find_hard_fence(subject).map_or(0, |at| self.floor.min(at - 1));
        let lowest =
            subject.fence_position.max(before_fence).min(self.lowest_admitted.unwrap_or(u64::MAX));
        self.lowest_admitted = Some(lowest);
        lowest
    }

    /// Begins a pass; `None` if there is nothing to remove. The pass must find all objects that
    /// entered the store before. Later ones are checked afterwards.
    pub fn begin_pass(&mut self) -> Option<PurgePass> {
        if self.kept.is_empty() && self.gone_before == 0 {
            return None;
        }
        self.lowest_admitted = None;
        let surplus = self.kept.len().saturating_sub(self.kept_max);
        if let Some((forgotten, _)) = surplus.checked_sub(1).and_then(|n| self.kept.after(0).nth(n))
        {
            raise(&mut self.floor, *forgotten);
        }
        raise(&mut self.floor, self.gone_before);
        Some(PurgePass { upto: self.position, gone_before: self.gone_before })
    }

    /// Whether a pass removes an object. A soft fence acts like a hard one when it is forgotten.
    pub fn should_remove(&self, subject: &FenceSubject<'_>) -> bool {
        match self.known_fences_verdict(subject) {
            FenceVerdict::Gone => true,
            FenceVerdict::Stale => subject.fence_position < self.floor,
            FenceVerdict::Clear => false,
        }
    }

    /// Ends a complete pass, and forgets the fences below the floor. Returns the position up to
    /// which no fence covers anything stored: a process that starts from there misses nothing.
    pub fn end_pass(&mut self, pass: PurgePass) -> u64 {
        if self.gone_before <= pass.gone_before {
            self.gone_before = 0;
        }
        let floor = self.floor.min(pass.upto);
        self.kept.forget_upto(floor);
        // Objects under soft fences are still stored, and so are some under a deployment's fence.
        let spares = |it: &FenceRule| it.soft || matches!(it.matcher, Matcher::Deployment(..));
        let sparing = self.kept.after(0).find(|(_, fenced)| spares(fenced));
        let clear =
            sparing.map_or(pass.upto, |(position, _)| pass.upto.min(position.saturating_sub(1)));
        clear.min(self.lowest_admitted.unwrap_or(u64::MAX))
    }

    /// The remembered fences after `position`, oldest first.
    pub fn after(&self, position: u64) -> impl Iterator<Item = &(u64, FenceRule)> {
        self.kept.after(position)
    }

    /// The keys that were purged by hard fences after `position`.
    pub fn keys_after(&self, position: u64) -> Vec<ObjectKey> {
        let key = |fenced: &FenceRule| match fenced {
            FenceRule { matcher: Matcher::Key(key), soft: false } => Some(*key),
            _ => None,
        };
        self.kept.after(position).filter_map(|(_, fenced)| key(fenced)).collect()
    }

    /// The first [`FENCES_MAX`] hard fences after `position`.
    pub fn list_hard_fences(&self, position: u64) -> Vec<v1::Fence> {
        let hard = self.kept.after(position).filter(|(_, fenced)| !fenced.soft).take(FENCES_MAX);
        hard.map(encode_fence).collect()
    }

    /// Whether a pass is useful: there are fences without a key after `position`, too many fences
    /// are remembered, or everything old counts as gone.
    pub fn wants_pass(&self, position: u64) -> bool {
        let wide = |fenced: &FenceRule| !fenced.soft && !matches!(fenced.matcher, Matcher::Key(_));
        self.gone_before > 0
            || self.lowest_admitted.is_some()
            || self.kept.len() > self.kept_max
            || self.kept.after(position).any(|(_, fenced)| wide(fenced))
    }

    /// Bounds the table when fences arrive faster than passes end: drops the older half, and treats
    /// all objects from before the newer half as gone.
    fn drop_older_half(&mut self) {
        let middle =
            self.kept.after(0).nth(self.kept.len() / 2).map_or(0, |(position, _)| *position);
        raise(&mut self.gone_before, middle);
        raise(&mut self.floor, middle);
        self.kept.forget_upto(self.gone_before);
    }
}

fn raise(value: &mut u64, to: u64) {
    *value = (*value).max(to);
}

#[cfg(test)]
mod tests;
