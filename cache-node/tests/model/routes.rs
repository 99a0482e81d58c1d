//! Scenarios with cookie rules and routing, and what the mock hosts record of them.
//!
//! The mock origin serves the same resources below [`ORIGIN_PATH`], and the history records its
//! requests without that prefix, so that all rules of the oracle apply to them.

use crate::generate::ScenarioRng;
use crate::scenario::{Carrier, Extra, Quirk, Resource, Scenario, Step, UpstreamKind, User, Visit};
use crate::wire::WireRequest;
use crate::world::World;

/// One in this many seeds produces a scenario of this module.
const ROUTES_EVERY: u64 = 30;
const ORIGIN_PATH: &str = "/mounted/www";
/// A cookie that identifies nobody, in every request of these scenarios.
const TRACKING_COOKIE: &str = "_ga=1";
/// Added to a recorded request that arrived below [`ORIGIN_PATH`].
pub(crate) const MOUNTED_HEADER: &str = "arrived-below-origin-path";
/// Added to a recorded request that arrived with [`TRACKING_COOKIE`].
pub(crate) const TRACKED_HEADER: &str = "arrived-with-tracking-cookie";

/// Generates a web site whose origin marks personal pages as public, so that only the cookie rules
/// keep them apart; `None` for the seeds of other scenarios.
pub(crate) fn generate_routes(rng: &mut ScenarioRng, seed: u64) -> Option<Scenario> {
    // The cases alternate, so that every batch has each of them.
    let number = (seed % ROUTES_EVERY == 12).then_some(seed / ROUTES_EVERY)?;
    let mut scenario = Scenario::empty(seed, UpstreamKind::Web);
    (scenario.carrier, scenario.readers) = (Carrier::Cookie, vec![User::ALL.to_vec()]);
    let removal = ["cookies.drop = [\"_g*\"]", "cookies.keep = []"][number as usize % 2];
    let rule = format!(
        "path = [{{ prefix = \"/api{{run}}/\", origin = \"http://{{origin:port}}\", \
         strip_prefix = true, origin_path = \"{ORIGIN_PATH}/api{{run}}\", \
         origin_host = \"api.test\", request_headers.set.x-route = \"api\", \
         response_headers.set.x-route = \"api\" }}]"
    );
    let lines = [removal, &rule, "cookies.bypass = [\"sess*\"]", "key.ignore = [\"utm_*\"]"];
    scenario.settings.extend(lines.map(str::to_owned));
    scenario.settings.push("request_headers.set.x-site = \"main\"".to_owned());
    if rng.chance(50) {
        scenario.settings.push(format!("origin_path = \"{ORIGIN_PATH}\""));
    }
    for (target, name, cache_control, quirks) in [
        ("/pages{run}/home", "home", "public, max-age=600", vec![Quirk::Personal]),
        ("/api{run}/items", "items", "max-age=600", vec![]),
        ("/pages{run}/cart", "cart", "private", vec![]),
    ] {
        let resource = scenario.resources.len();
        scenario.resources.push(Resource {
            cache_control,
            quirks,
            ..Resource::new(target, name, 0)
        });
        let guest = User::Anonymous;
        for user in [rng.pick(&User::CLIENTS), guest, User::Alice, guest, User::Bob, guest] {
            let mut visit = Visit::plain(user, resource, rng.below(2));
            visit.http2 = rng.chance(25);
            visit.extras.extend(rng.chance(60).then_some(Extra::Parameter("utm_source=mail")));
            visit.extras.extend(rng.chance(50).then_some(Extra::Header("accept", "text/html")));
            scenario.steps.push(Step::Visit(visit));
        }
    }
    Some(scenario)
}

/// The request as the client sends it: with a cookie that the site must remove.
pub(crate) fn add_tracking_cookie(world: &World, request: &WireRequest) -> WireRequest {
    let mut request = request.clone();
    if world.scenario.sets("cookies.bypass") {
        let own = request.headers.get("cookie").map(|own| format!("; {own}")).unwrap_or_default();
        request.headers.set("cookie", format!("{TRACKING_COOKIE}{own}"));
    }
    request
}

/// The request as a host records it: headers replace [`ORIGIN_PATH`] and the tracking cookie.
pub(crate) fn normalise_arrival(mut request: WireRequest) -> WireRequest {
    if let Some(rest) = request.target.strip_prefix(ORIGIN_PATH) {
        request.target = rest.to_owned();
        request.headers.set(MOUNTED_HEADER, "yes");
    }
    let cookies = request.headers.get("cookie").unwrap_or_default().to_owned();
    if let Some(rest) = cookies.strip_prefix(TRACKING_COOKIE) {
        request.headers.remove(&["cookie"]);
        request.headers.0.extend(rest.strip_prefix("; ").map(|it| ("cookie".into(), it.into())));
        request.headers.set(TRACKED_HEADER, "yes");
    }
    request
}
