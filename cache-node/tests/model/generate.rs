//! Turns a seed into a scenario. Steps come in short episodes, because independent random requests
//! would rarely hit an object that another client has cached.

use shoal_demo_origin::rng::Xoshiro256;

use crate::campaigns::generate_campaign;
use crate::catalogue::{PARTS_FROM_BYTES, generate_upstream};
use crate::changing_tags::generate_changing_tags;
use crate::closings::generate_closing;
use crate::compression::add_compression;
use crate::downloads::generate_downloads;
use crate::guards::add_guards;
use crate::overload::{add_origin_stress, generate_overload};
use crate::plugin_purges::add_plugin_purges;
use crate::scenario::{
    Condition, CredentialLocation, Extra, MockHost, PurgeScope, Quirk, Resource, Scenario, Step,
    Trouble, UpstreamChange, UpstreamKind, User, Visit,
};

/// Episodes are added until a scenario has this many steps.
const STEPS_MIN: usize = 17;
/// Each wait costs real time.
const WAITS_MAX: usize = 2;
/// One in this many seeds produces a scenario with an overloaded origin.
const OVERLOAD_EVERY: u64 = 10;
pub(crate) const CAMPAIGN: Extra = Extra::Parameter("utm_source=mail");

pub(crate) struct ScenarioRng(Xoshiro256);

impl ScenarioRng {
    /// Each family of scenarios has a `stream` of its own.
    pub(crate) fn new(seed: u64, stream: u64) -> Self {
        Self(Xoshiro256::new(seed, stream))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound)
    }

    pub(crate) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

pub(crate) fn generate_scenario(seed: u64) -> Scenario {
    let mut rng = ScenarioRng::new(seed, 0);
    if seed.is_multiple_of(OVERLOAD_EVERY) {
        return generate_overload(&mut rng, seed, seed / OVERLOAD_EVERY);
    }
    if let Some(scenario) = generate_campaign(&mut rng, seed) {
        return scenario;
    }
    if let Some(scenario) = generate_closing(&mut rng, seed) {
        return scenario;
    }
    if let Some(scenario) = generate_changing_tags(&mut rng, seed) {
        return scenario;
    }
    if let Some(scenario) = generate_downloads(&mut rng, seed) {
        return scenario;
    }
    let scenario = generate_upstream(&mut rng, seed);
    let mut writer = StepWriter { rng, scenario, node: 0 };
    // Objects fetched in parts are expensive and therefore rare, so each one gets the steps that
    // only such an object can test.
    let is_large = |it: &Resource| it.length >= PARTS_FROM_BYTES && it.names_its_digest();
    if let Some(resource) = writer.scenario.resources.iter().position(is_large) {
        let range = Some("0-");
        let visit = Step::Visit(Visit { range, ..Visit::plain(User::Alice, resource, 0) });
        let damage = Step::Change(UpstreamChange::Begin(Trouble::FlipsBytes));
        writer.scenario.steps.extend([damage, visit, Step::Change(UpstreamChange::Recover)]);
        writer.add_plain(User::Alice, resource);
    }
    match writer.scenario.kind {
        UpstreamKind::Hub => writer.add_missing_file_episode(),
        UpstreamKind::Registry => writer.add_pull_episode(),
        _ => {}
    }
    if writer.rng.chance(55) {
        writer.add_tour();
    }
    while writer.scenario.steps.len() < STEPS_MIN {
        writer.add_episode();
    }
    add_origin_stress(&mut writer.rng, &mut writer.scenario);
    add_guards(&mut writer.scenario);
    add_compression(&mut writer.rng, &mut writer.scenario);
    add_plugin_purges(&mut writer.scenario);
    writer.scenario
}

struct StepWriter {
    rng: ScenarioRng,
    scenario: Scenario,
    /// Most requests of an episode go to this node, because permissions are per node.
    node: usize,
}

impl StepWriter {
    /// A permitted user requests each resource, and then another user requests the resources that
    /// are personal or forbidden to that user.
    fn add_tour(&mut self) {
        self.node = self.rng.below(2);
        for resource in 0..self.scenario.resources.len() {
            let reader = self.pick_reader(resource);
            self.add_plain(reader, resource);
        }
        let stranger = self.rng.pick(&[User::Anonymous, User::Anonymous, User::Mallory]);
        for index in 0..self.scenario.resources.len() {
            let resource = &self.scenario.resources[index];
            if resource.has(Quirk::Personal)
                || !self.scenario.readers[resource.group].contains(&stranger)
            {
                self.add_plain(stranger, index);
            }
        }
    }

    /// An anonymous client requests a missing file before and during an outage.
    fn add_missing_file_episode(&mut self) {
        let is_missing = |it: &Resource| it.has(Quirk::Absent);
        let Some(resource) = self.scenario.resources.iter().position(is_missing) else { return };
        let trouble = self.rng.pick(&[Trouble::Errors(429), Trouble::Unreachable]);
        self.add_plain(User::Anonymous, resource);
        self.scenario.steps.push(Step::Change(UpstreamChange::Begin(trouble)));
        self.add_wait();
        self.node = self.rng.below(2);
        self.add_plain(User::Anonymous, resource);
        self.scenario.steps.push(Step::Change(UpstreamChange::Recover));
    }

    /// Both nodes pull the first layer, and then a client reads the last resource through a prefix.
    fn add_pull_episode(&mut self) {
        let layer = 0;
        let last = self.scenario.resources.len() - 1;
        let reader = self.pick_reader(layer);
        let other = self.pick_reader(last);
        for node in [0, 1] {
            self.scenario.steps.push(Step::Visit(Visit::plain(reader, layer, node)));
        }
        self.add_plain(other, last);
        let extras = vec![Extra::RegistryPrefix];
        self.scenario.steps.push(Step::Visit(Visit { extras, ..Visit::plain(other, last, 0) }));
    }

    fn add_episode(&mut self) {
        self.node = self.rng.below(2);
        let count = self.scenario.resources.len();
        let resource = self.rng.below(count);
        let neighbour = self.rng.below(count);
        let owner = self.pick_reader(resource);
        let other = self.rng.pick(&User::CLIENTS);
        match self.rng.below(20) {
            0..=3 => {
                self.add_plain(owner, resource);
                self.add_varied(other, resource);
                self.add_varied(owner, resource);
            }
            4..=6 => {
                self.add_plain(owner, resource);
                let other = self.pick_reader(neighbour);
                self.add_plain(other, neighbour);
                self.add_plain(other, resource);
            }
            7..=8 => self.add_twin_episode(owner, resource),
            9 => {
                self.add_plain(owner, resource);
                let head = Visit { method: "HEAD", ..Visit::plain(other, resource, self.node) };
                let mut get = Visit { method: "GET", ..head.clone() };
                get.extras.extend(self.is_signed().then_some(Extra::SignedForOtherMethod));
                self.scenario.steps.extend([Step::Visit(head), Step::Visit(get)]);
            }
            10..=13 => self.add_change_episode(owner, resource),
            14..=15 => self.add_crowd(resource),
            16..=17 => self.add_trouble_episode(owner, resource),
            _ => {
                // Send the same request through every serving path.
                self.add_plain(owner, resource);
                let visit = self.vary(owner, resource);
                for (node, http2) in [(0, false), (0, false), (0, true), (1, false), (1, true)] {
                    self.scenario.steps.push(Step::Visit(Visit { node, http2, ..visit.clone() }));
                }
            }
        }
    }

    /// Requests stored bytes under another URL: the same digest, or a neighbour's.
    fn add_twin_episode(&mut self, owner: User, resource: usize) {
        let resources = &self.scenario.resources;
        let is_twin = |index: &usize| {
            let it = &resources[*index];
            let own = &resources[resource];
            *index != resource && (it.content == own.content || it.digest_from == Some(resource))
        };
        let twins: Vec<_> = (0..resources.len()).filter(is_twin).collect();
        let twin = if twins.is_empty() { resource } else { self.rng.pick(&twins) };
        let group = resources[twin].group;
        let siblings: Vec<_> =
            (0..resources.len()).filter(|it| resources[*it].group == group).collect();
        let other = self.pick_reader(twin);
        let sibling = self.rng.pick(&siblings);
        self.add_plain(owner, resource);
        if self.rng.chance(50) {
            self.add_plain(other, sibling);
        }
        self.add_plain(other, twin);
        self.add_varied(other, twin);
    }

    fn add_change_episode(&mut self, owner: User, resource: usize) {
        self.add_plain(owner, resource);
        let change = self.pick_change(owner, resource);
        self.scenario.steps.push(Step::Change(change));
        match self.rng.below(10) {
            0..=5 => self.add_wait(),
            6..=8 => {
                let purge = self.pick_purge(resource);
                self.scenario.steps.push(purge);
            }
            _ => {}
        }
        let other = self.rng.pick(&User::CLIENTS);
        if self.rng.chance(40) {
            self.add_varied(other, resource);
        }
        self.add_varied(owner, resource);
        self.add_plain(other, resource);
    }

    fn add_crowd(&mut self, resource: usize) {
        let plain = self.rng.chance(50);
        let mut steps = Vec::new();
        for _ in 0..3 + self.rng.below(3) {
            let user = if self.rng.chance(70) {
                self.pick_reader(resource)
            } else {
                self.rng.pick(&User::CLIENTS)
            };
            let node = self.rng.below(2);
            let visit =
                if plain { Visit::plain(user, resource, node) } else { self.vary(user, resource) };
            steps.push(Step::Visit(visit));
        }
        if !plain && self.rng.chance(50) {
            let change = Step::Change(self.pick_change(User::Alice, resource));
            steps.insert(2, change);
            if self.rng.chance(50) {
                steps.insert(3, self.pick_purge(resource));
            }
        }
        self.scenario.steps.push(Step::Together(steps));
    }

    fn add_trouble_episode(&mut self, owner: User, resource: usize) {
        let mut troubles = vec![
            Trouble::Errors(self.rng.pick(&[408, 425, 429, 500, 502, 503, 504, 520, 522, 530])),
            Trouble::Unreachable,
            self.rng.pick(&[Trouble::TruncatesWholeBodies, Trouble::TruncatesAllBodies]),
        ];
        // Shoal answers a hub's `HEAD` from the redirect, whatever the store would answer.
        troubles.extend((self.scenario.kind != UpstreamKind::Hub).then_some(Trouble::StoreErrors));
        let verified = self.scenario.resources[resource].names_its_digest();
        let damage = verified && self.rng.chance(60);
        if damage {
            troubles = vec![Trouble::FlipsBytes, Trouble::EmptiesBodies];
        }
        let trouble = self.rng.pick(&troubles);
        let warm = !damage && self.rng.chance(65);
        if warm {
            self.add_plain(owner, resource);
        }
        self.scenario.steps.push(Step::Change(UpstreamChange::Begin(trouble)));
        if warm {
            self.add_wait();
        }
        let range = self.rng.pick(&[None, None, Some("0-")]);
        let range = if self.takes_ranges(resource) { range } else { None };
        let first = Visit { range, ..Visit::plain(owner, resource, self.node) };
        self.scenario.steps.push(Step::Visit(first));
        let other = self.rng.pick(&User::CLIENTS);
        self.add_varied(other, resource);
        self.scenario.steps.push(Step::Change(UpstreamChange::Recover));
        if !warm && self.rng.chance(40) {
            self.add_crowd(resource);
        }
        self.add_plain(owner, resource);
    }

    fn pick_change(&mut self, owner: User, resource: usize) -> UpstreamChange {
        let mutable = !self.scenario.resources[resource].has(Quirk::Immutable);
        match self.rng.below(10) {
            0..=3 if mutable => UpstreamChange::Overwrite(resource),
            0 | 4 => UpstreamChange::Delete(resource),
            5 => UpstreamChange::Create(resource),
            6 => UpstreamChange::Grant(self.rng.pick(&User::CLIENTS), resource),
            _ => UpstreamChange::Withdraw(owner, resource),
        }
    }

    fn pick_purge(&mut self, resource: usize) -> Step {
        use PurgeScope::{Prefix, Site, Tag, Url};
        let scope = self.rng.pick(&[Url(resource), Prefix(resource), Tag(resource), Site]);
        Step::Purge { scope, soft: self.rng.chance(25) }
    }

    /// Picks a client that is initially allowed to read the resource, if there is one.
    fn pick_reader(&mut self, resource: usize) -> User {
        let mut readers = self.scenario.readers[self.scenario.resources[resource].group].clone();
        readers.retain(|user| *user != User::Site);
        if readers.is_empty() { User::Anonymous } else { self.rng.pick(&readers) }
    }

    fn add_wait(&mut self) {
        if self.scenario.steps.iter().filter(|step| **step == Step::Wait).count() < WAITS_MAX {
            self.scenario.steps.push(Step::Wait);
        }
    }

    fn add_plain(&mut self, user: User, resource: usize) {
        self.scenario.steps.push(Step::Visit(Visit::plain(user, resource, self.node)));
    }

    fn add_varied(&mut self, user: User, resource: usize) {
        let visit = self.vary(user, resource);
        self.scenario.steps.push(Step::Visit(visit));
    }

    fn is_signed(&self) -> bool {
        matches!(
            self.scenario.credential_location,
            CredentialLocation::Signature | CredentialLocation::Presigned
        )
    }

    /// Documents with rewritten links have their own `ETag`, and do not support ranges.
    fn takes_ranges(&self, resource: usize) -> bool {
        !self.scenario.resources[resource].has(Quirk::LinksToStore)
    }

    /// A visit with a random method, range, condition and extras.
    fn vary(&mut self, user: User, resource: usize) -> Visit {
        let node = if self.rng.chance(35) { 1 - self.node } else { self.node };
        let mut visit = Visit { http2: self.rng.chance(20), ..Visit::plain(user, resource, node) };
        visit.method = match self.rng.below(40) {
            0 => "POST",
            1..=5 => "HEAD",
            _ => "GET",
        };
        if visit.method != "POST" && self.takes_ranges(resource) {
            let large = self.scenario.resources[resource].length >= PARTS_FROM_BYTES;
            let ranges = ["0-0", "0-", "0-99", "10-149", "-50", "100-", "99999999-"];
            let ranged = visit.method == "GET" && self.rng.chance(if large { 70 } else { 25 });
            visit.range = ranged.then(|| self.rng.pick(&ranges));
            let version = self.rng.pick(&[1, 1, 2]);
            visit.condition = match self.rng.below(20) {
                0..=2 => Some(Condition::NoneMatch(version)),
                3..=4 => Some(Condition::Match(version)),
                5 => Some(Condition::ModifiedSince(version)),
                6..=10 if ranged => Some(Condition::Range(version)),
                _ => None,
            };
        }
        visit.extras = self.pick_extras(resource);
        // Half of the links with a campaign's parameter are opened in a browser.
        let is_page_load = visit.extras.contains(&CAMPAIGN) && node == 0;
        visit.extras.extend(is_page_load.then_some(Extra::Header("accept", "text/html")));
        visit
    }

    fn pick_extras(&mut self, index: usize) -> Vec<Extra> {
        let scenario = &self.scenario;
        let signed = usize::from(self.is_signed());
        let resource = &scenario.resources[index];
        let registry = scenario.kind == UpstreamKind::Registry && resource.host == MockHost::Origin;
        let possible = [
            (if resource.has(Quirk::VariesByLanguage) { 50 } else { 3 }, Extra::German),
            (25, Extra::TraceId),
            (5, Extra::Header("cache-control", "max-age=0")),
            (5, Extra::Header("x-build", "7")),
            (
                20 * usize::from(scenario.sets("credentials.secret")),
                Extra::Header("x-http-method-override", "DELETE"),
            ),
            (25 * usize::from(scenario.sets("key.ignore")), CAMPAIGN),
            (10 * signed, Extra::Parameter("x-id=GetObject")),
            (3, Extra::LoggedSecrets),
            (20 * usize::from(registry), Extra::DefaultNamespace),
            (30 * usize::from(scenario.kind == UpstreamKind::Registry), Extra::RegistryPrefix),
            (10 * signed, Extra::SignedForOtherMethod),
            (10 * signed, Extra::SignedFor(self.rng.below(2))),
        ];
        let chosen = possible.into_iter().filter(|(percent, _)| self.rng.chance(*percent));
        chosen.map(|(_, extra)| extra).collect()
    }
}
