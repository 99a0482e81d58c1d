//! A rule that is independent of caching policy: bytes that the origin generated for one user never
//! reach another user. The only site setting that it reads is `everyone_may_read`.

use super::RuleViolation;
use super::site::SiteRules;
use crate::history::{ClientExchange, RunHistory};
use crate::scenario::{Quirk, User};

pub(super) const LEAK: &str = "a marker reaches another user";

/// The first line of a personal body names its user. Only that user may get the body, unless the
/// origin's caching headers declare it shareable.
pub(super) fn check_markers(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let site = SiteRules(&history.site);
    let is_leaked = |client: &&ClientExchange| {
        let start = &client.response.body[..client.response.body.len().min(100)];
        let start = String::from_utf8_lossy(start);
        let mut owners = vec![User::Alice, User::Bob, User::Mallory];
        owners.retain(|owner| *owner != client.visit.user);
        owners.extend((!site.everyone_may_read()).then_some(User::Site));
        world.scenario.resources.iter().any(|resource| {
            let caching = resource.cache_control;
            let is_published = caching.contains("age=")
                && !caching.contains("private")
                && !resource.has(Quirk::PrivateForUsers)
                && !resource.has(Quirk::VariesByUser);
            !is_published
                && start.starts_with(&format!("{}-v", resource.content))
                && owners.iter().any(|owner| start.contains(&format!("-for-{}-", owner.name())))
        })
    };
    let report = |client: &ClientExchange| RuleViolation::certain(LEAK, client.to_string());
    history.events.clients.iter().filter(is_leaked).map(report).collect()
}
