//! The catalogue of upstreams: for each kind, a random site and resources that behave like those of
//! the real services.
//!
//! An upstream here may have quirks, but its headers are never wrong: a strong `ETag` never
//! identifies two different bodies of one URL, and a validator that all users have in common comes
//! with `private`. Registries and git-lfs servers never allow a `HEAD` where they refuse the `GET`,
//! as their protocols define.

mod bucket;
mod hub;
mod packages;
mod registry;
mod web;

use crate::generate::ScenarioRng;
use crate::scenario::Quirk::*;
use crate::scenario::User::{Alice, Bob, Site};
use crate::scenario::{Quirk, Resource, Scenario, UpstreamKind, User};

const PUBLIC_CACHING: [&str; 13] = [
    "max-age=600",
    "public, max-age=600",
    "public, max-age=600",
    "max-age=1",
    "public, max-age=1",
    "max-age=1, stale-while-revalidate=600",
    "max-age=1, stale-if-error=600",
    "public, max-age=0, stale-if-error=600",
    "max-age=0, stale-if-error=600",
    "s-maxage=1, stale-while-revalidate=600",
    "max-age=1, must-revalidate, stale-if-error=600",
    "no-cache",
    "",
];
/// Shoal stores objects of at least this length in parts.
pub(crate) const PARTS_FROM_BYTES: usize = 8 << 20;

/// A scenario without steps.
pub(crate) fn generate_upstream(rng: &mut ScenarioRng, seed: u64) -> Scenario {
    use UpstreamKind::{Bucket, Hub, Packages, Registry, Web};
    let kind = rng.pick(&[
        Web, Web, Web, Web, Registry, Registry, Registry, Hub, Hub, Bucket, Bucket, Packages,
    ]);
    let scenario = Scenario::empty(seed, kind);
    let mut builder = UpstreamBuilder { rng, scenario };
    match kind {
        Web => builder.build_web(),
        Registry => builder.build_registry(),
        Hub => builder.build_hub(),
        Bucket => builder.build_bucket(),
        Packages => builder.build_packages(),
    }
    builder.add_common_settings();
    builder.scenario
}

struct UpstreamBuilder<'a> {
    rng: &'a mut ScenarioRng,
    scenario: Scenario,
}

impl UpstreamBuilder<'_> {
    fn set(&mut self, line: &str) {
        self.scenario.settings.push(line.to_owned());
    }

    fn maybe_set(&mut self, percent: usize, line: &str) {
        if self.rng.chance(percent) {
            self.scenario.optional_settings.push(line.to_owned());
        }
    }

    fn add_group(&mut self, readers: &[User]) -> usize {
        self.scenario.readers.push(readers.to_vec());
        self.scenario.readers.len() - 1
    }

    fn add_private_group(&mut self) -> usize {
        let readers = self.rng.pick(&[&[Alice, Site][..], &[Alice, Bob, Site]]);
        self.add_group(readers)
    }

    /// Adds a resource. It gets each of the `possible` quirks with the given probability, in
    /// percent.
    fn add(&mut self, mut resource: Resource, possible: &[(usize, Quirk)]) -> usize {
        let common = [(25, Slow), (35, NamesUser)];
        for (percent, quirk) in possible.iter().chain(&common) {
            resource.quirks.extend(self.rng.chance(*percent).then_some(*quirk));
        }
        self.scenario.resources.push(resource);
        self.scenario.resources.len() - 1
    }

    fn pick_length(&mut self) -> usize {
        match self.rng.below(200) {
            0..=1 => PARTS_FROM_BYTES + 5000,
            2..=5 => 1_200_000,
            6..=40 => 150_000,
            41..=100 => 5000,
            _ => 200,
        }
    }

    /// Gives the site an account. Clients read through it if `for_everyone`.
    fn add_credentials(&mut self, scheme: &str, for_everyone: bool, paths: &str) {
        self.set(&format!("credentials.scheme = \"{scheme}\""));
        self.set("credentials.secret = \"run{run}\"");
        if for_everyone {
            self.set("credentials.everyone_may_read = true");
            self.maybe_set(40, &format!("credentials.paths = [\"{paths}\"]"));
        }
    }

    /// Chooses between `access = "origin"` and HTTP's own rules, each with or without an account.
    fn choose_access(&mut self, origin_percent: usize, scheme: &str, paths: &str) -> bool {
        let by_origin = self.rng.chance(origin_percent);
        self.set(if by_origin { "access = \"origin\"" } else { "access = \"shared\"" });
        if self.rng.chance(if by_origin { 25 } else { 45 }) {
            self.add_credentials(scheme, !by_origin, paths);
        }
        by_origin
    }

    fn add_common_settings(&mut self) {
        if self.scenario.sets("access = \"origin\"") {
            self.maybe_set(55, "rights.remember_s = 1");
            self.maybe_set(25, "rights.unreachable = \"allow\"");
            self.maybe_set(15, "rights.harmless_headers = [\"x-build\"]");
        }
        if self.scenario.sets("preset") {
            // The presets' own lifetime of 9 s is longer than any run.
            self.maybe_set(60, "ttl.min_s = 1");
            self.maybe_set(60, "ttl.max_s = 1");
        } else if self.scenario.sets("access = \"origin\"") {
            self.maybe_set(20, "ttl.min_s = 1");
        }
        let default_s = self.rng.pick(&["ttl.default_s = 1", "ttl.default_s = 600"]);
        self.maybe_set(25, default_s);
        self.maybe_set(10, "ttl.stale_if_error_s = 600");
        self.maybe_set(5, "ttl.stale_while_revalidate_s = 600");
        self.maybe_set(8, "ttl.negative_s = { 404 = 1 }");
        self.maybe_set(15, "set_cookie = \"strip\"");
        let parts = self.rng.pick(&["parts = \"off\"", "parts = \"all\""]);
        self.maybe_set(15, parts);
    }

    /// Adds a resource that everybody may request, and that shows more to the site's account than
    /// to clients.
    fn add_privileged(&mut self, target: &str) {
        let readers = self.rng.pick(&[&User::ALL[..], &[Alice, Site]]);
        let group = self.add_group(readers);
        self.add(Resource::new(target, "privileged", group), &[(100, Personal), (100, Privileged)]);
    }
}
