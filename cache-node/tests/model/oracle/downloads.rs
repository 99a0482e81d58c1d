//! Rules for downloads of large files, whichever parts the cluster has. Without a cache, a download costs
//! the file's bytes once, and completes although the file is replaced.

use super::RuleViolation;
use crate::catalogue::PARTS_FROM_BYTES;
use crate::history::{ClientExchange, HostExchange, Period, PurgeCall, RunHistory};
use crate::run::WAIT;
use crate::scenario::{Delivery, UpstreamChange, Validator};

/// The downloads of ordinary large files before which the upstream has done nothing but replace files.
/// The manual excludes `parts = "all"`.
fn list_downloads(history: &RunHistory) -> impl Iterator<Item = &ClientExchange> {
    history.events.clients.iter().filter(|client| {
        let resource = &history.world.scenario.resources[client.visit.resource];
        let is_ordinary = resource.length >= PARTS_FROM_BYTES
            && resource.validator == Validator::Strong
            && resource.delivery == Delivery::Direct
            && resource.quirks.is_empty();
        let earlier = history.events.periods.iter().filter(|it| it.since <= client.done);
        let mut causes = earlier.filter_map(|period| period.cause);
        is_ordinary
            && client.request.method == "GET"
            && !client.request.headers.has("range")
            && client.response.status == 200
            && history.site["parts"] != "all"
            && causes.all(|cause| matches!(cause, UpstreamChange::Overwrite(_)))
    })
}

/// The downloads during which a file was replaced. A purge leaves their node time to collect its parts.
fn list_overtaken(history: &RunHistory) -> impl Iterator<Item = &ClientExchange> {
    list_downloads(history).filter(|client| {
        let events = &history.events;
        let is_early = |it: &PurgeCall| it.done >= client.sent && it.sent < client.sent + WAIT;
        events.periods.iter().any(|it| (client.sent..=client.done).contains(&it.since))
            && !events.purges.iter().any(is_early)
    })
}

/// How many downloads of a history [`check_downloads_complete`] applies to.
pub(crate) fn count_overtaken_downloads(history: &RunHistory) -> usize {
    list_overtaken(history).count()
}

/// Clients such as wget would complete a truncated download with the new version.
pub(super) fn check_downloads_complete(history: &RunHistory) -> Vec<RuleViolation> {
    let report = |client: &ClientExchange| {
        RuleViolation::unless_overloaded("a replacement cuts a download", client.to_string())
    };
    list_overtaken(history).filter(|client| client.response.truncated).map(report).collect()
}

/// The last truncated response that this client has had for this URL, if it now requests a rest
/// without naming a version.
fn find_resumed<'a>(
    history: &'a RunHistory,
    client: &ClientExchange,
) -> Option<&'a ClientExchange> {
    let headers = &client.request.headers;
    let range = headers.get("range")?;
    let is_own_truncated = |earlier: &&ClientExchange| {
        earlier.visit.user == client.visit.user
            && earlier.request.target == client.request.target
            && earlier.done <= client.sent
            && earlier.response.truncated
    };
    let truncated = history.events.clients.iter().rfind(is_own_truncated)?;
    let is_rest = range.ends_with('-') || is_exact_rest(truncated, range);
    (is_rest && !headers.has("if-range") && !headers.has("if-match")).then_some(truncated)
}

fn is_exact_rest(truncated: &ClientExchange, range: &str) -> bool {
    truncated
        .response
        .list_resuming_ranges()
        .is_some_and(|rests| rests.iter().any(|it| it == range))
}

/// Whether a 409 keeps a client from resuming a file of which the upstream has had several versions.
pub(super) fn is_refused_resumption(history: &RunHistory, client: &ClientExchange) -> bool {
    let resource = client.visit.resource;
    let is_replacement = |period: &Period| {
        use UpstreamChange::{Create, Overwrite};
        matches!(period.cause, Some(Overwrite(it) | Create(it)) if it == resource)
            && period.since <= client.done
    };
    client.response.status == 409
        && find_resumed(history, client).is_some()
        && history.events.periods.iter().any(is_replacement)
}

/// A client that appends the rest to a truncated download must not end up with two versions in one file.
pub(super) fn check_resumed_versions(history: &RunHistory) -> Vec<RuleViolation> {
    let judge = |client: &ClientExchange| {
        let truncated = find_resumed(history, client)?;
        let resource = &history.world.scenario.resources[client.visit.resource];
        let is_mixed = resource.validator == Validator::Strong
            && is_exact_rest(truncated, client.request.headers.get("range")?)
            && matches!(client.response.status, 200 | 206 | 416)
            && client.response.headers.get("etag") != truncated.response.headers.get("etag");
        is_mixed.then(|| {
            RuleViolation::certain("a download is resumed with another version", client.to_string())
        })
    };
    history.events.clients.iter().filter_map(judge).collect()
}

/// While a client downloads an unchanged file alone, the origin sends no more than that file.
pub(super) fn check_download_costs(history: &RunHistory) -> Vec<RuleViolation> {
    let events = &history.events;
    let judge = |client: &ClientExchange| {
        let overlaps = |it: &&ClientExchange| it.sent <= client.done && client.sent <= it.done;
        let is_alone = events.clients.iter().filter(overlaps).count() == 1;
        let is_unchanged = events.periods.iter().skip(1).all(|it| it.since > client.done);
        let is_own = |seen: &&HostExchange| {
            (client.sent..=client.done).contains(&seen.at)
                && seen.transferred.is_some_and(|it| it.resource == client.visit.resource)
        };
        let sent: usize = events.hosts.iter().filter(is_own).map(|seen| seen.body_bytes).sum();
        let length = history.world.scenario.resources[client.visit.resource].length;
        (is_alone && is_unchanged && sent > length).then(|| {
            let detail = format!("{sent} bytes for {client}");
            RuleViolation::unless_overloaded("a download costs more than its file", detail)
        })
    };
    list_downloads(history).filter_map(judge).collect()
}
