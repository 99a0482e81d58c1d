//! Counts what the runs exercised, so that the test cannot pass by caching or generating nothing.

use std::collections::BTreeMap;

use crate::history::{ClientExchange, RunHistory};
use crate::oracle::{
    count_closed_in_outage, count_missing_in_outage, count_overtaken_downloads, count_own_urls,
    count_shared_reads, count_stalled_crowds, find_first_download,
};
use crate::scenario::{Extra, User};

type ResponseTest = fn(&RunHistory, &ClientExchange) -> bool;

fn is_from_cluster(client: &ClientExchange) -> bool {
    client.response.reports("hit") || client.response.reports("detail=peer")
}

/// Kinds of responses that the runs of upstreams must contain.
const EXPECTED_RESPONSES: [(&str, ResponseTest); 20] = [
    ("stored tags for a child", |_, it| {
        it.response.headers.has("surrogate-key") && is_from_cluster(it)
    }),
    ("hits in memory on node 0", |_, it| {
        it.response.reports("detail=memory") && it.visit.node == 0
    }),
    ("hits over HTTP/2", |_, it| it.response.reports("hit") && it.visit.http2),
    ("hits on disk", |_, it| it.response.reports("detail=disk")),
    ("fetches from the peer", |_, it| it.response.reports("detail=peer")),
    ("collapsed requests", |_, it| it.response.reports("collapsed")),
    ("stored private responses", |history, it| {
        history.site["access"] == "origin" && is_from_cluster(it)
    }),
    ("stored responses through a registry prefix", |_, it| {
        it.visit.extras.contains(&Extra::RegistryPrefix) && is_from_cluster(it)
    }),
    ("stored ranges", |_, it| it.response.status == 206 && is_from_cluster(it)),
    ("304s from the store", |_, it| it.response.status == 304 && is_from_cluster(it)),
    ("compressed responses", |_, it| it.response.headers.has("content-encoding")),
    ("412s", |_, it| it.response.status == 412),
    ("refusals", |_, it| matches!(it.response.status, 401 | 403)),
    ("redirects", |_, it| it.response.is_redirect()),
    ("errors", |_, it| it.response.status >= 500),
    ("refusals by a budget", |_, it| it.response.reports("origin budget exhausted")),
    ("misses beside streams", |history, it| {
        let mut streams = history.events.streams.iter();
        it.response.reports("detail=origin")
            && streams.any(|open| (open.since..open.until).contains(&it.sent))
    }),
    ("error pages", |_, it| crate::oracle::has_error_page(it)),
    ("cut responses", |_, it| it.response.truncated),
    ("reads by the site's account", |history, it| {
        let world = &history.world;
        let readers = &world.scenario.readers[world.scenario.resources[it.visit.resource].group];
        history.site["credentials"]["everyone_may_read"] == true
            && it.visit.user == User::Anonymous
            && !readers.contains(&User::Anonymous)
            && it.response.headers.has("etag")
    }),
];

#[derive(Default)]
pub(crate) struct CoverageCounts(BTreeMap<&'static str, usize>);

impl CoverageCounts {
    pub(crate) fn add(&mut self, history: &RunHistory) {
        let clients = &history.events.clients;
        for (name, applies) in EXPECTED_RESPONSES {
            *self.0.entry(name).or_default() +=
                clients.iter().filter(|it| applies(history, it)).count();
        }
        *self.0.entry("responses").or_default() += clients.len();
        *self.0.entry("reads that must be shared").or_default() += count_shared_reads(history);
        *self.0.entry("missing files in an outage").or_default() +=
            count_missing_in_outage(history);
        *self.0.entry("closed content in an outage").or_default() +=
            count_closed_in_outage(history);
        *self.0.entry("crowds at a stalled origin").or_default() += count_stalled_crowds(history);
        *self.0.entry("requests to a broken origin").or_default() +=
            history.events.broken_origin_requests.len();
        *self.0.entry("unshared responses to own URLs").or_default() += count_own_urls(history);
        *self.0.entry("forged signatures").or_default() += history.events.forged.len();
        *self.0.entry("limited requests").or_default() += history.events.limited.len();
        self.add_count("first private downloads", find_first_download(history).iter().count());
        self.add_count("downloads of files that are replaced", count_overtaken_downloads(history));
        *self.0.entry("purges").or_default() += history.events.purges.len();
    }

    pub(crate) fn add_count(&mut self, name: &'static str, count: usize) {
        *self.0.entry(name).or_default() += count;
    }

    pub(crate) fn list_missing(&self) -> Vec<&'static str> {
        self.0.iter().filter(|(_, count)| **count == 0).map(|(name, _)| *name).collect()
    }

    pub(crate) fn to_text(&self) -> String {
        self.0.iter().map(|(name, count)| format!("{count:8} {name}\n")).collect()
    }
}
