//! A scenario with deployments, as data, and how a seed draws it.

use serde_json::{Value, json};

use crate::generate::ScenarioRng;

/// The settings by which a site gives lifetimes.
const LIFETIME_KEYS: [&str; 3] = ["default_s", "forced_s", "min_s"];
const STAND_IN_STATUSES: [u16; 7] = [200, 200, 301, 302, 403, 404, 410];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SiteFile {
    /// Every version has other bytes, and the same entity-tag.
    Page,
    /// The script of this version.
    Script(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeploymentPurge {
    Deployment,
    Site,
    /// A plug-in's purge of a site.
    Root,
    Url(SiteFile),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum DeploymentStep {
    Get {
        node: usize,
        file: SiteFile,
        /// The visitor has followed a link, so the request may have an effect at the origin.
        is_navigation: bool,
    },
    /// New connections reach the next version, except for the first few.
    Deploy {
        old_connections: usize,
    },
    Purge(DeploymentPurge),
}

#[derive(Clone, Debug)]
pub(crate) struct DeploymentPlan {
    pub(super) lifetime_key: &'static str,
    pub(super) stand_in_status: u16,
    /// The origin states a lifetime for its stand-ins.
    pub(super) is_stand_in_cacheable: bool,
    /// Scripts vary by a header that differs in each request, and that the site sets.
    pub(super) varies: bool,
    pub(super) script_bytes: usize,
    pub(super) steps: Vec<DeploymentStep>,
}

impl SiteFile {
    pub(super) fn to_target(self) -> String {
        match self {
            Self::Page => "/".to_owned(),
            Self::Script(version) => format!("/assets/{version}.js"),
        }
    }
}

impl DeploymentPlan {
    pub(super) fn generate(seed: u64) -> Self {
        use DeploymentPurge::{Deployment, Root, Site, Url};
        let rng = &mut ScenarioRng::new(seed, 11);
        let mut steps = Vec::new();
        let visit = |steps: &mut Vec<_>, rng: &mut ScenarioRng, version: usize| {
            for _ in 0..rng.below(5) {
                let other = SiteFile::Script(rng.below(version + 2));
                let earlier = SiteFile::Script(version.saturating_sub(1));
                let file = rng.pick(&[SiteFile::Page, SiteFile::Script(version), earlier, other]);
                let is_navigation = rng.chance(15);
                steps.push(DeploymentStep::Get { node: rng.below(2), file, is_navigation });
            }
        };
        steps.push(DeploymentStep::Get {
            node: rng.below(2),
            file: SiteFile::Script(0),
            is_navigation: false,
        });
        visit(&mut steps, rng, 0);
        for version in 1..=1 + rng.below(2) {
            steps.push(DeploymentStep::Deploy { old_connections: rng.below(3) });
            visit(&mut steps, rng, version);
            let url = Url(SiteFile::Script(version - 1));
            for _ in 0..=rng.below(2) {
                let purges = [Deployment, Deployment, Deployment, Deployment, Site, Root, url];
                steps.push(DeploymentStep::Purge(rng.pick(&purges)));
                visit(&mut steps, rng, version);
            }
        }
        Self {
            lifetime_key: rng.pick(&LIFETIME_KEYS),
            stand_in_status: rng.pick(&STAND_IN_STATUSES),
            is_stand_in_cacheable: rng.chance(30),
            varies: rng.chance(30),
            script_bytes: if rng.chance(4) { 1_200_000 } else { rng.pick(&[100, 70_000]) },
            steps,
        }
    }

    pub(super) fn to_site(&self) -> Value {
        json!({
            "ttl": { self.lifetime_key: 3_600, "negative_s": { "4xx": 3_600 } },
            "request_headers": { "set": { "origin": "http://pages.test" } },
            "response_headers": { "set": { "cache-control": "max-age=3600" } },
        })
    }
}
