//! PURE. The fences of purges, and whether they cover an object. Nodes and super-nodes must decide
//! this in the same way.
//!
//! A fence has a position in the index's log. It covers objects that it matches and whose fill
//! began before this position. A hard fence removes the object, a soft one makes it stale.
//! A deployment's fence is a hard one. It only lets a node tell that no other fence covers an object.
//!
//! Invariants: one entry per matcher and hardness, with its newest position; an object with unknown
//! path or tags is covered by every prefix or tag fence of its site. The caller decides when a
//! fence is forgotten, and must make sure that this is safe.

mod pace;
pub(crate) mod table;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher};

use shoal_proto::id::HASH_BYTES;
use shoal_proto::limits::{FENCES_MAX, NAME_BYTES_MAX};
use shoal_proto::wire::v1::{self, fence_matcher::Matcher as Wire};
use shoal_proto::wire::{WireError, id_from};
use shoal_proto::{Labels, ObjectHead, ObjectKey};

pub use self::pace::SweepPace;

/// What a fence matches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Matcher {
    /// One key's object.
    Key(ObjectKey),
    /// All objects of a site.
    Site(String),
    /// Objects of a site under a path, by its label.
    Prefix(String, u64),
    /// Objects of a site with a tag, by its label.
    Tag(String, u64),
    /// All objects of a site that was deployed at this Unix time, in seconds. Each deployment has its own
    /// entry, so that it replaces neither a plain purge of the site nor an earlier deployment.
    Deployment(String, u64),
}

impl Matcher {
    /// The site that it names. A key names none.
    pub fn site(&self) -> Option<&str> {
        match self {
            Self::Key(_) => None,
            Self::Site(site)
            | Self::Prefix(site, _)
            | Self::Tag(site, _)
            | Self::Deployment(site, _) => Some(site),
        }
    }
}

/// A matcher, and whether its fence is soft.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FenceRule {
    /// The objects that the fence matches.
    pub matcher: Matcher,
    /// The fence makes objects stale, and removes nothing.
    pub soft: bool,
}

impl TryFrom<&v1::FenceMatcher> for FenceRule {
    type Error = WireError;

    fn try_from(wire: &v1::FenceMatcher) -> Result<Self, WireError> {
        let missing = || WireError::field("matcher", "missing", "a key, site, prefix or tag");
        let site = |name: &String| match name.len() {
            1..=NAME_BYTES_MAX => Ok(name.clone()),
            _ => Err(WireError::field("site", format!("{name:?}"), "1 to 128 bytes")),
        };
        let matcher = match wire.matcher.as_ref().ok_or_else(missing)? {
            Wire::Key(key) => Matcher::Key(id_from("key", key)?),
            Wire::Site(name) if wire.deployed_at_s > 0 && !wire.soft => {
                Matcher::Deployment(site(name)?, wire.deployed_at_s)
            }
            Wire::Site(name) => Matcher::Site(site(name)?),
            Wire::Prefix(of) => Matcher::Prefix(site(&of.site)?, of.label),
            Wire::Tag(of) => Matcher::Tag(site(&of.site)?, of.label),
        };
        Ok(Self { matcher, soft: wire.soft })
    }
}

impl From<&FenceRule> for v1::FenceMatcher {
    fn from(FenceRule { matcher, soft }: &FenceRule) -> Self {
        let label_matcher =
            |site: &String, label: &u64| v1::LabelMatcher { site: site.clone(), label: *label };
        let deployed_at_s = if let Matcher::Deployment(_, at_s) = matcher { *at_s } else { 0 };
        let matcher = match matcher {
            Matcher::Key(key) => Wire::Key(key.to_wire()),
            Matcher::Site(site) | Matcher::Deployment(site, _) => Wire::Site(site.clone()),
            Matcher::Prefix(site, label) => Wire::Prefix(label_matcher(site, label)),
            Matcher::Tag(site, label) => Wire::Tag(label_matcher(site, label)),
        };
        Self { matcher: Some(matcher), soft: *soft, deployed_at_s }
    }
}

/// Converts an entry of [`Fences`] for a message.
pub(crate) fn encode_fence((position, rule): &(u64, FenceRule)) -> v1::Fence {
    v1::Fence { position: *position, matcher: Some(rule.into()) }
}

/// Takes about [`FENCES_MAX`] of the ordered `fences`. Those of one position stay together.
///
/// A page lacks the fences that later ones have replaced, so it must not be applied without the rest.
pub(crate) fn take_page<'a>(fences: impl Iterator<Item = &'a (u64, FenceRule)>) -> Vec<v1::Fence> {
    let mut page: Vec<v1::Fence> = Vec::new();
    for fence in fences {
        if page.len() >= FENCES_MAX && page.last().is_some_and(|last| last.position < fence.0) {
            break;
        }
        page.push(encode_fence(fence));
    }
    page
}

/// The effect of the fences on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FenceVerdict {
    /// No fence covers it.
    Clear,
    /// A soft fence covers the object: it is stale, regardless of its freshness lifetime.
    Stale,
    /// A hard fence covers the object: it is no longer served.
    Gone,
}

/// The properties of an object that fences are matched against.
#[derive(Clone, Copy, Debug)]
pub struct FenceSubject<'a> {
    /// Its key.
    pub key: &'a ObjectKey,
    /// Its site.
    pub site: &'a str,
    /// The hashes of its labels; empty if they are unknown.
    pub labels: &'a [u64],
    /// Every tag fence of its site covers it.
    pub every_tag: bool,
    /// Only fences after this position can cover it.
    pub fence_position: u64,
}

impl<'a> From<&'a ObjectHead> for FenceSubject<'a> {
    fn from(head: &'a ObjectHead) -> Self {
        let Labels { hashes, every_tag } = &head.labels;
        Self {
            key: &head.key,
            site: &head.site,
            labels: hashes,
            every_tag: *every_tag,
            fence_position: head.fence_position,
        }
    }
}

/// The newest positions of a hard and of a soft fence; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NewestPositions {
    hard: u64,
    soft: u64,
}

impl NewestPositions {
    fn position_mut(&mut self, soft: bool) -> &mut u64 {
        if soft { &mut self.soft } else { &mut self.hard }
    }

    fn merge(self, other: Self) -> Self {
        Self { hard: self.hard.max(other.hard), soft: self.soft.max(other.soft) }
    }

    fn verdict_for(self, fence_position: u64) -> FenceVerdict {
        match () {
            () if fence_position < self.hard => FenceVerdict::Gone,
            () if fence_position < self.soft => FenceVerdict::Stale,
            () => FenceVerdict::Clear,
        }
    }
}

/// Uses a label as its own hash. Labels are keyed hashes already, and every hit looks up all labels
/// of its object, which may be hundreds.
#[derive(Default)]
struct LabelHasher(u64);

impl Hasher for LabelHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, label: u64) {
        self.0 = label;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The fences of one site's labels, of one kind.
#[derive(Clone, Debug, Default)]
struct LabelFences {
    by_label: HashMap<u64, NewestPositions, BuildHasherDefault<LabelHasher>>,
    newest: NewestPositions,
    /// The numbers of hard and of soft fences.
    counts: [usize; 2],
}

impl LabelFences {
    /// Fences are removed oldest first, so the newest position stays until the last one is removed.
    fn set(&mut self, label: u64, soft: bool, position: u64) {
        let previous = set(&mut self.by_label, label, soft, position);
        let count = &mut self.counts[usize::from(soft)];
        *count = *count + usize::from(position > 0) - usize::from(previous > 0);
        let newest = self.newest.position_mut(soft);
        *newest = if *count == 0 { 0 } else { position.max(*newest) };
    }

    fn find_newest(&self, labels: &[u64]) -> NewestPositions {
        if self.by_label.is_empty() {
            return NewestPositions::default();
        }
        let positions_for = |label: &u64| self.by_label.get(label).copied().unwrap_or_default();
        labels.iter().map(positions_for).fold(NewestPositions::default(), NewestPositions::merge)
    }
}

/// The fences of one site.
#[derive(Clone, Debug, Default)]
struct SiteFences {
    whole: NewestPositions,
    prefixes: LabelFences,
    tags: LabelFences,
    /// The position and the time of each deployment.
    deployments: BTreeSet<(u64, u64)>,
}

/// Sets the position at `key`, or removes it with position 0. Returns the previous position.
fn set<K: Eq + Hash>(
    map: &mut HashMap<K, NewestPositions, impl BuildHasher>,
    key: K,
    soft: bool,
    position: u64,
) -> u64 {
    let mut entry = match map.entry(key) {
        Entry::Occupied(entry) => entry,
        Entry::Vacant(_) if position == 0 => return 0,
        Entry::Vacant(entry) => entry.insert_entry(NewestPositions::default()),
    };
    let previous = std::mem::replace(entry.get_mut().position_mut(soft), position);
    if *entry.get() == NewestPositions::default() {
        entry.remove();
    }
    previous
}

/// A set of fences, indexed by matcher.
#[derive(Clone, Debug, Default)]
pub struct Fences {
    keys: HashMap<ObjectKey, NewestPositions>,
    sites: HashMap<String, SiteFences>,
    in_order: BTreeSet<(u64, FenceRule)>,
}

impl Fences {
    /// Adds a fence. Does nothing if a newer one with the same matcher is known.
    pub fn add(&mut self, position: u64, fenced: FenceRule) {
        let known = self.find_position(&fenced);
        if known.unwrap_or(0) >= position {
            return;
        }
        if let Some(known) = known {
            self.in_order.remove(&(known, fenced.clone()));
        }
        self.set(&fenced, position);
        self.in_order.insert((position, fenced));
    }

    fn set(&mut self, FenceRule { matcher, soft }: &FenceRule, position: u64) {
        let (site, soft) = match matcher {
            Matcher::Key(key) => {
                set(&mut self.keys, *key, *soft, position);
                return;
            }
            Matcher::Site(site)
            | Matcher::Prefix(site, _)
            | Matcher::Tag(site, _)
            | Matcher::Deployment(site, _) => (site, *soft),
        };
        let site_fences = self.sites.entry(site.clone()).or_default();
        match matcher {
            Matcher::Prefix(_, label) => site_fences.prefixes.set(*label, soft, position),
            Matcher::Tag(_, label) => site_fences.tags.set(*label, soft, position),
            Matcher::Deployment(_, at_s) => {
                site_fences.deployments.retain(|(_, other_s)| other_s != at_s);
                site_fences.deployments.extend((position > 0).then_some((position, *at_s)));
            }
            _ => *site_fences.whole.position_mut(soft) = position,
        }
        let empty = site_fences.whole == NewestPositions::default()
            && site_fences.prefixes.by_label.is_empty()
            && site_fences.tags.by_label.is_empty()
            && site_fences.deployments.is_empty();
        if empty {
            self.sites.remove(site);
        }
    }

    /// Forgets the fences up to `position`.
    pub fn forget_upto(&mut self, position: u64) {
        while self.in_order.first().is_some_and(|(oldest, _)| *oldest <= position) {
            self.forget_oldest();
        }
    }

    /// Forgets the oldest fence.
    pub fn forget_oldest(&mut self) -> Option<(u64, FenceRule)> {
        let oldest = self.in_order.pop_first()?;
        self.set(&oldest.1, 0);
        Some(oldest)
    }

    /// The number of fences.
    pub fn len(&self) -> usize {
        self.in_order.len()
    }

    /// Whether there are no fences.
    pub fn is_empty(&self) -> bool {
        self.in_order.is_empty()
    }

    /// The newest fence's position; 0 when there is none.
    pub fn position(&self) -> u64 {
        self.in_order.last().map_or(0, |(position, _)| *position)
    }

    /// The newest position of a matcher; `None` if it has no fence.
    pub fn find_position(&self, fenced: &FenceRule) -> Option<u64> {
        let mut newest = *match &fenced.matcher {
            Matcher::Key(key) => self.keys.get(key)?,
            Matcher::Site(site) => &self.sites.get(site)?.whole,
            Matcher::Prefix(site, label) => self.sites.get(site)?.prefixes.by_label.get(label)?,
            Matcher::Tag(site, label) => self.sites.get(site)?.tags.by_label.get(label)?,
            Matcher::Deployment(site, at_s) => {
                let mut deployments = self.sites.get(site)?.deployments.iter();
                return Some(deployments.rfind(|(_, other_s)| other_s == at_s)?.0);
            }
        };
        let position = *newest.position_mut(fenced.soft);
        (position > 0).then_some(position)
    }

    /// Fences that came after `position`, oldest first.
    pub fn after(&self, position: u64) -> impl Iterator<Item = &(u64, FenceRule)> {
        let lowest =
            FenceRule { matcher: Matcher::Key(ObjectKey::new([0; HASH_BYTES])), soft: false };
        self.in_order.range((position.saturating_add(1), lowest)..)
    }

    /// Returns the effect of the fences on an object.
    pub fn verdict(&self, subject: &FenceSubject<'_>) -> FenceVerdict {
        if self.is_empty() {
            return FenceVerdict::Clear;
        }
        self.newest(subject).verdict_for(subject.fence_position)
    }

    /// The position of the newest fence that covers an object; `None` when it is clear.
    pub fn covering(&self, subject: &FenceSubject<'_>) -> Option<u64> {
        let NewestPositions { hard, soft } = self.newest(subject);
        Some(hard.max(soft)).filter(|newest| subject.fence_position < *newest)
    }

    /// The position of the newest hard fence that covers an object.
    fn find_hard_fence(&self, subject: &FenceSubject<'_>) -> Option<u64> {
        Some(self.newest(subject).hard).filter(|hard| subject.fence_position < *hard)
    }

    /// The position and the time of the first deployment after an object's fill; `None` if there is none,
    /// or if a fence of another kind covers the object too.
    fn find_only_deployment(&self, subject: &FenceSubject<'_>) -> Option<(u64, u64)> {
        let later = (subject.fence_position.saturating_add(1), 0)..;
        let first = self.sites.get(subject.site)?.deployments.range(later).next()?;
        let others = self.newest_purges(subject).verdict_for(subject.fence_position);
        (others == FenceVerdict::Clear).then_some(*first)
    }

    /// The position and the time of a site's newest deployment.
    fn find_last_deployment(&self, site: &str) -> Option<(u64, u64)> {
        self.sites.get(site)?.deployments.last().copied()
    }

    fn newest(&self, subject: &FenceSubject<'_>) -> NewestPositions {
        let hard = self.find_last_deployment(subject.site).map_or(0, |(position, _)| position);
        self.newest_purges(subject).merge(NewestPositions { hard, soft: 0 })
    }

    /// Like [`Fences::newest`], without deployments.
    fn newest_purges(&self, subject: &FenceSubject<'_>) -> NewestPositions {
        let FenceSubject { key, site, labels, every_tag, fence_position: _ } = *subject;
        let mut newest = self.keys.get(key).copied().unwrap_or_default();
        if let Some(SiteFences { whole, prefixes, tags, .. }) = self.sites.get(site) {
            newest = newest
                .merge(*whole)
                .merge(prefixes.find_newest(labels))
                .merge(tags.find_newest(labels));
            if labels.is_empty() {
                newest = newest.merge(prefixes.newest);
            }
            if labels.is_empty() || every_tag {
                newest = newest.merge(tags.newest);
            }
        }
        newest
    }
}

#[cfg(test)]
mod tests;
