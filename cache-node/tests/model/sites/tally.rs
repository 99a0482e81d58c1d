//! Counts what the runs exercised, so that the test cannot pass because its steps have no effect.

use super::markers::mark_person;
use super::plan::{Approach, Login, PageFormat, Person, SignedScope};
use super::spelling::PLAIN_PATH;
use super::stage::{OriginServer, PageExchange, SiteEvent, SiteStage};
use crate::coverage::CoverageCounts;

fn is_hit(exchange: &PageExchange) -> bool {
    exchange.response.reports("hit")
}

fn has_own_marker(exchange: &PageExchange) -> bool {
    String::from_utf8_lossy(&exchange.response.body).contains(&mark_person(exchange.visit.person))
}

type ExchangeTest = fn(&SiteStage, &PageExchange) -> bool;

const EXPECTED_EXCHANGES: [(&str, ExchangeTest); 14] = [
    ("responses", |_, _| true),
    ("hits", |_, it| is_hit(it)),
    ("own pages", |_, it| has_own_marker(it)),
    ("own pages from the cache", |_, it| has_own_marker(it) && is_hit(it)),
    ("own pages by an odd path", |_, it| has_own_marker(it) && it.visit.path != PLAIN_PATH),
    ("own pages by an odd login", |_, it| has_own_marker(it) && !it.visit.oddities.is_empty()),
    ("logins on a connection", |stage, it| {
        matches!(stage.plan.login, Login::Connection(_)) && has_own_marker(it)
    }),
    ("pages through a chain", |_, it| {
        it.visit.approach == Approach::Chain && it.response.status == 200
    }),
    ("pages by the PROXY protocol", |_, it| {
        it.visit.approach == Approach::Relay && it.response.status == 200
    }),
    ("pages in an outage", |stage, it| {
        stage.plan.rounds[it.round].outage.is_some() && it.response.status == 200
    }),
    ("hits after a change of the site", |stage, it| {
        stage.plan.rounds[it.round].site != stage.plan.rounds[0].site && is_hit(it)
    }),
    ("refused signatures", |_, it| {
        it.visit.signed != SignedScope::Page && it.response.status == 403
    }),
    ("purges by Bob", |_, it| it.visit.method == "PURGE" && it.response.status == 200),
    ("images for Alice", |stage, it| {
        stage.plan.pages[it.visit.page].format == PageFormat::ImageLayer
            && it.visit.person == Person::Alice
            && it.response.status == 200
    }),
];

type EventTest = fn(&SiteStage, &SiteEvent) -> bool;

fn is_prefetch_of(stage: &SiteStage, event: &SiteEvent, format: PageFormat) -> bool {
    matches!(event, SiteEvent::Prefetched { page, is_complete: true }
        if stage.plan.pages[*page].format == format)
}

const EXPECTED_EVENTS: [(&str, EventTest); 8] = [
    ("pages from another route", |_, it| {
        matches!(it, SiteEvent::Arrival { server: OriginServer::Other, status: 200, .. })
    }),
    ("validations", |_, it| matches!(it, SiteEvent::Arrival { status: 304, .. })),
    ("hits for browsers", |_, it| matches!(it, SiteEvent::HitSought { is_found: true, .. })),
    ("prefetched images", |stage, it| is_prefetch_of(stage, it, PageFormat::ImageManifest)),
    ("requests with a prefetch's login", |stage, it| {
        matches!(it, SiteEvent::Arrival { request, .. }
            if request.to_text().contains(&stage.token(Person::Operator)))
    }),
    ("listed pins", |_, it| matches!(it, SiteEvent::PinListed(_))),
    ("accepted site files", |_, it| {
        matches!(it, SiteEvent::Protected { guest_response: Some(_), .. })
    }),
    ("refused site files", |_, it| matches!(it, SiteEvent::Protected { guest_response: None, .. })),
];

pub(super) fn count_events(stage: &SiteStage, counts: &mut CoverageCounts) {
    let events = &stage.state.lock().events;
    for (name, applies) in EXPECTED_EXCHANGES {
        let is_counted =
            |event: &&SiteEvent| matches!(event, SiteEvent::Exchange(it) if applies(stage, it));
        counts.add_count(name, events.iter().filter(is_counted).count());
    }
    for (name, applies) in EXPECTED_EVENTS {
        counts.add_count(name, events.iter().filter(|event| applies(stage, event)).count());
    }
}
