//! Sites that compress. The history records a compressed response as the plain one that it decodes
//! to, so all rules of the oracle apply to it; `oracle/compression.rs` judges the rest.

use crate::codings::decode_body;
use crate::content::sha256_hex;
use crate::generate::ScenarioRng;
use crate::scenario::{
    Extra, PurgeScope, Quirk, Resource, Scenario, Step, UpstreamChange, UpstreamKind, User, Visit,
};
use crate::wire::WireResponse;

/// The recorded headers with the `ETag` and the digest of the body as they were received.
pub(crate) const RECEIVED_ETAG: &str = "client-received-etag";
pub(crate) const RECEIVED_DIGEST: &str = "client-received-digest";

const ACCEPTED: [&str; 5] = ["gzip", "gzip, br", "gzip, br, zstd", "br;q=0, gzip", "zstd, gzip"];

/// Turns on compression for some web sites, and lets most of their clients accept it.
pub(crate) fn add_compression(rng: &mut ScenarioRng, scenario: &mut Scenario) {
    // An origin that varies by `Accept-Encoding` gets one request per coding.
    let varies = scenario.resources.iter().any(|it| it.has(Quirk::ShortVaryIn304));
    let is_shared = scenario.kind == UpstreamKind::Web && scenario.sets("access = \"shared\"");
    if !is_shared || varies || !rng.chance(70) {
        return;
    }
    let codings = rng.pick(&["\"gzip\"", "\"zstd\", \"gzip\"", "\"br\", \"zstd\", \"gzip\""]);
    let limits = "types = [\"application/x-model\"], min_bytes = 100, max_bytes = 10000";
    scenario.optional_settings.push(format!("compress = {{ codings = [{codings}], {limits} }}"));
    accept_codings(rng, &mut scenario.steps);
    add_episode(rng, scenario);
}

fn accept_codings(rng: &mut ScenarioRng, steps: &mut [Step]) {
    for step in steps {
        match step {
            Step::Visit(visit) if rng.chance(80) => {
                visit.extras.push(Extra::Header("accept-encoding", rng.pick(&ACCEPTED)));
            }
            Step::Together(inner) => accept_codings(rng, inner),
            _ => {}
        }
    }
}

/// Reads a public page until it is compressed, and again after it has changed.
fn add_episode(rng: &mut ScenarioRng, scenario: &mut Scenario) {
    let page = scenario.resources.len();
    let group = scenario.readers.len();
    scenario.readers.push(User::ALL.to_vec());
    let cache_control = "public, max-age=600";
    let resource = Resource::new("/styles{run}/site.css", "styles", group);
    scenario.resources.push(Resource { cache_control, ..resource });
    let extras = vec![Extra::Header("accept-encoding", rng.pick(&ACCEPTED))];
    let reads = [0, 0, 1, 1, 0, 1].map(|node| {
        let visit = Visit::plain(User::Anonymous, page, node);
        Step::Visit(Visit { extras: extras.clone(), ..visit })
    });
    let scope = rng.pick(&[PurgeScope::Url(page), PurgeScope::Prefix(page), PurgeScope::Tag(page)]);
    let purge = Step::Purge { scope, soft: rng.chance(50) };
    let change = [Step::Change(UpstreamChange::Overwrite(page)), purge];
    scenario.steps.extend([&reads[..], &change, &reads].concat());
}

/// The response as the history records it. A body that cannot be decoded stays as it is, and then
/// differs from the origin's.
pub(crate) fn decode_response(mut response: WireResponse) -> WireResponse {
    let Some(coding) = response.headers.get("content-encoding").map(str::to_owned) else {
        return response;
    };
    let etag = response.headers.get("etag").unwrap_or_default().to_owned();
    response.headers.remove(&["etag", "content-length"]);
    // A strong `ETag` of the origin precedes the coding.
    if let Some((own, _)) = etag.rsplit_once(&format!("-{coding}-")).filter(|it| it.0.len() > 1) {
        response.headers.set("etag", format!("{own}\""));
    }
    if etag.starts_with("W/") {
        response.headers.set("etag", etag.clone());
    }
    response.headers.set(RECEIVED_ETAG, etag);
    // The response to a `HEAD` has no body, which the decoder of zstd accepts.
    if !response.body.is_empty()
        && let Some(body) = decode_body(&coding, &response.body)
    {
        response.headers.set(RECEIVED_DIGEST, sha256_hex(&response.body));
        response.body = body.into();
    }
    response
}
