//! The oracle: from the steps so far, it decides whether a pull must succeed, must get nothing, or
//! may do either. Who may read in an outage is taken from `docs/content.md`.
//!
//! It does not know where copies are. A pin with N copies has them on N nodes, so a chunk is
//! reachable while fewer than N nodes are stopped, emptied, or damaged in that chunk.

use std::collections::{BTreeMap, BTreeSet};

use super::content::{ContentKind, PullClient};
use super::plan::{
    ChunkDamage, NODES, Outage, OutageScope, PinOrder, Plan, Pull, Reader, RegistryLogin, StopKind,
    TIER,
};
use super::upstream::Publication;
use crate::content::sha256_hex;

pub(super) const PIN_FAILS: &str = "a pinned name cannot be pulled";
pub(super) const PULL_FAILS: &str = "a pull fails although its upstream works";
pub(super) const DISCLOSES: &str = "private content reaches a guest or a stranger";
pub(super) const STAYS_OPEN: &str = "content stays open after the upstream has refused a guest";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    /// The client gets one of these versions.
    Gets {
        rule: &'static str,
        versions: Vec<usize>,
    },
    /// The client gets nothing of `path`, or of the whole content if it is `None`.
    GetsNothing {
        rule: &'static str,
        path: Option<String>,
    },
    Unspecified,
}

/// The members that can know of a purge or a refusal. Both propagate through the super-node.
#[derive(Clone, Copy, Debug, Default)]
struct InformedMembers([bool; NODES + 1]);

impl InformedMembers {
    fn spread(&mut self, running: [bool; NODES + 1]) {
        if running[TIER] && (0..=TIER).any(|member| running[member] && self.0[member]) {
            (0..=TIER).for_each(|member| self.0[member] |= running[member]);
        }
    }
}

#[derive(Clone, Debug)]
struct PinRow {
    order: PinOrder,
    emptied: BTreeSet<usize>,
    /// A purge of another image has removed the base layer.
    lacks_layer: bool,
}

#[derive(Clone, Debug, Default)]
struct ContentEntry {
    publication: Publication,
    pin: Option<PinRow>,
    /// A pin has made the content readable by anyone. Parts of that pin that survive a purge stay
    /// readable.
    is_for_anyone: bool,
    /// The members that know that the upstream has refused a guest.
    refusal: InformedMembers,
    /// The only path that this refusal closes.
    refused_path: Option<String>,
}

pub(super) struct Ledger<'a> {
    plan: &'a Plan,
    running: [bool; NODES + 1],
    pub(super) outage: Option<Outage>,
    entries: Vec<ContentEntry>,
    /// The nodes with damage, by the body's digest and the chunk.
    damaged: BTreeMap<String, BTreeMap<usize, BTreeSet<usize>>>,
    /// Keyed by the body's digest.
    purges: BTreeMap<String, InformedMembers>,
    /// Pulls that the upstream may have allowed since their node started.
    attempted: BTreeSet<Pull>,
    /// Pulls that the upstream has certainly allowed, for the pinned version.
    allowed: BTreeSet<Pull>,
}

impl<'a> Ledger<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        let mut entries = vec![ContentEntry::default(); plan.contents.len()];
        for (entry, content) in entries.iter_mut().zip(&plan.contents) {
            entry.publication.is_private = content.is_private;
        }
        Self {
            plan,
            running: [true; NODES + 1],
            outage: None,
            entries,
            damaged: BTreeMap::new(),
            purges: BTreeMap::new(),
            attempted: BTreeSet::new(),
            allowed: BTreeSet::new(),
        }
    }

    pub(super) fn is_running(&self, member: usize) -> bool {
        self.running[member]
    }

    pub(super) fn is_pinned(&self, content: usize) -> bool {
        self.entries[content].pin.is_some()
    }

    pub(super) fn publication(&mut self, content: usize) -> &mut Publication {
        &mut self.entries[content].publication
    }

    pub(super) fn record_pin(&mut self, order: PinOrder) {
        let entry = &mut self.entries[order.content];
        entry.pin = Some(PinRow { order, emptied: BTreeSet::new(), lacks_layer: false });
        entry.is_for_anyone = order.is_for_anyone;
    }

    pub(super) fn record_stop(&mut self, member: usize, by: StopKind) {
        self.running[member] = false;
        if by != StopKind::Freeze {
            self.attempted.retain(|pull| pull.node != member);
            self.allowed.retain(|pull| pull.node != member);
        }
    }

    pub(super) fn record_start(&mut self, member: usize) {
        self.running[member] = true;
        let refusals = self.entries.iter_mut().map(|entry| &mut entry.refusal);
        refusals.chain(self.purges.values_mut()).for_each(|it| it.spread(self.running));
    }

    pub(super) fn record_empty_disk(&mut self, node: usize) {
        for pin in self.entries.iter_mut().filter_map(|entry| entry.pin.as_mut()) {
            pin.emptied.insert(node);
        }
    }

    pub(super) fn record_damage(&mut self, damage: ChunkDamage) {
        let digest = sha256_hex(&self.plan.contents[damage.content].versions[0].large[damage.body]);
        self.damaged
            .entry(digest)
            .or_default()
            .entry(damage.chunk)
            .or_default()
            .insert(damage.node);
    }

    /// The pin has reported `ready` with all members running, so it has all its copies again.
    pub(super) fn record_ready(&mut self, content: usize) {
        let pin = self.entries[content].pin.as_mut().unwrap();
        pin.emptied = BTreeSet::new();
        pin.lacks_layer = false;
    }

    /// A refusal closes a whole pin and a whole repository, but only one path of other content.
    pub(super) fn record_refusal(&mut self, pull: Pull, path: &str) {
        let is_image = self.plan.contents[pull.content].kind == ContentKind::Image;
        let entry = &mut self.entries[pull.content];
        entry.refused_path = (!is_image && entry.pin.is_none()).then(|| path.to_owned());
        entry.refusal.0[pull.node] = true;
        entry.refusal.spread(self.running);
    }

    pub(super) fn record_pull(&mut self, pull: Pull, has_succeeded: bool) {
        if self.is_failing(pull.content) && !self.fails_for_tokens_only(pull.content) {
            return;
        }
        self.attempted.insert(pull);
        let Publication { version, is_deleted, .. } = self.entries[pull.content].publication;
        if has_succeeded && version == 0 && !is_deleted && !self.is_failing(pull.content) {
            self.allowed.insert(pull);
        }
    }

    /// Returns the digests that the purge must remove if it has succeeded: those of the pinned
    /// version, and of the current one if the upstream shows it.
    pub(super) fn record_purge(&mut self, content: usize, has_succeeded: bool) -> Vec<String> {
        let purged = &self.plan.contents[content];
        let publication = self.entries[content].publication;
        let is_shown = !self.is_failing(content) && !publication.is_deleted;
        let pinned = self.entries[content].pin.take().map(|_| 0);
        let versions = pinned.into_iter().chain(is_shown.then_some(publication.version));
        for (entry, other) in self.entries.iter_mut().zip(&self.plan.contents) {
            if let Some(pin) = &mut entry.pin {
                pin.lacks_layer |= other.versions[0].large[0] == purged.versions[0].large[0];
            }
        }
        let mut digests = Vec::new();
        if has_succeeded {
            for version in versions {
                let fetches = &purged.versions[version].pulls[&purged.kind.clients()[0]];
                let bodies = fetches.iter().filter(|it| !it.request.target.starts_with("/api/"));
                digests.extend(bodies.map(|fetch| sha256_hex(&fetch.expected.body)));
            }
        }
        for digest in &digests {
            self.purges.insert(digest.clone(), InformedMembers(self.running));
        }
        digests
    }

    /// A node that has reached no super-node since a purge may serve what it has.
    pub(super) fn knows_of_purge(&self, node: usize, digest: &str) -> bool {
        self.purges.get(digest).is_some_and(|informed| informed.0[node])
    }

    fn fails_for_tokens_only(&self, content: usize) -> bool {
        self.plan.contents[content].kind == ContentKind::Image
            && self.outage.is_some_and(|outage| outage.scope == OutageScope::TokenServer)
    }

    fn is_failing(&self, content: usize) -> bool {
        self.fails_for_tokens_only(content)
            || self.outage.is_some_and(|outage| outage.scope != OutageScope::TokenServer)
    }

    fn has_every_chunk(&self, pin: &PinRow) -> bool {
        let bodies = &self.plan.contents[pin.order.content].versions[0].large;
        let damage = bodies.iter().filter_map(|body| self.damaged.get(&sha256_hex(body)));
        let intact = BTreeSet::new();
        let mut chunks = damage.flat_map(BTreeMap::values).chain([&intact]);
        let has_copy = |damaged: &BTreeSet<usize>| {
            let is_lost = |node: &usize| {
                !self.running[*node] || pin.emptied.contains(node) || damaged.contains(node)
            };
            (0..NODES).filter(is_lost).count() < pin.order.copies
        };
        !pin.lacks_layer && chunks.all(has_copy)
    }

    /// Whether the pin must become `ready`: from its other copies, or from the upstream. The
    /// login of a private pin is not stored, so such a pin cannot be fetched again.
    pub(super) fn can_be_repaired(&self, content: usize) -> bool {
        let ContentEntry { publication, pin, .. } = &self.entries[content];
        let is_unchanged = publication.version == 0 && !publication.is_deleted;
        let can_be_fetched = is_unchanged && !publication.is_private && !self.is_failing(content);
        pin.as_ref().is_some_and(|pin| can_be_fetched || self.has_every_chunk(pin))
    }

    pub(super) fn expect(&self, pull: Pull) -> Expectation {
        let entry = &self.entries[pull.content];
        let Publication { version, is_private, is_deleted } = entry.publication;
        let is_refused = is_private && pull.reader != Reader::Owner;
        if is_refused && !entry.is_for_anyone {
            return self.expect_for_refused_reader(pull);
        }
        // The response may come from either the upstream or the pin.
        let is_undecided = entry.is_for_anyone || self.fails_for_tokens_only(pull.content);
        if !self.is_failing(pull.content) && !is_deleted && !is_refused {
            let pinned = (is_undecided && version != 0).then_some(0);
            let is_partial = is_private && entry.is_for_anyone && version != 0;
            if is_partial && !self.is_served_by_pin(pull) {
                return Expectation::Unspecified;
            }
            let versions = [version].into_iter().chain(pinned).collect();
            return Expectation::Gets { rule: PULL_FAILS, versions };
        }
        if !self.is_served_by_pin(pull) {
            return Expectation::Unspecified;
        }
        let current = (is_undecided && version != 0).then_some(version);
        Expectation::Gets { rule: PIN_FAILS, versions: [0].into_iter().chain(current).collect() }
    }

    fn expect_for_refused_reader(&self, pull: Pull) -> Expectation {
        let content = &self.plan.contents[pull.content];
        let entry = &self.entries[pull.content];
        if content.is_private {
            return Expectation::GetsNothing { rule: DISCLOSES, path: None };
        }
        // A node may remember what the upstream has allowed while the content was public.
        let settings = &self.plan.settings;
        let is_remembered = |earlier: &Pull| {
            let is_own = earlier.reader == pull.reader && pull.reader != Reader::Guest;
            (earlier.content, earlier.node) == (pull.content, pull.node)
                && (settings.remember_s > 1 || (is_own && settings.unreachable == "allow"))
        };
        if !entry.refusal.0[pull.node] || self.attempted.iter().any(is_remembered) {
            return Expectation::Unspecified;
        }
        Expectation::GetsNothing { rule: STAYS_OPEN, path: entry.refused_path.clone() }
    }

    /// The table under "Pinned content in an outage".
    fn is_served_by_pin(&self, pull: Pull) -> bool {
        let entry = &self.entries[pull.content];
        let settings = &self.plan.settings;
        let Some(pin) = entry.pin.as_ref().filter(|pin| self.has_every_chunk(pin)) else {
            return false;
        };
        let kind = self.plan.contents[pull.content].kind;
        let is_failing = self.is_failing(pull.content);
        // These clients get a token before they request anything of the image.
        let lacks_token =
            self.fails_for_tokens_only(pull.content) && pull.client != PullClient::Containerd;
        if lacks_token || (pull.client == PullClient::CopyAll && !pin.order.has_all_platforms) {
            return false;
        }
        if kind == ContentKind::Page || entry.is_for_anyone {
            return true;
        }
        if !entry.publication.is_private {
            return !is_failing || settings.unreachable != "refuse";
        }
        // Each token of a registry is a new identity.
        let keeps_login = kind != ContentKind::Image || settings.login == RegistryLogin::Basic;
        let was_private = self.plan.contents[pull.content].is_private;
        is_failing
            && settings.unreachable == "allow"
            && keeps_login
            && was_private
            && self.allowed.contains(&pull)
    }
}
