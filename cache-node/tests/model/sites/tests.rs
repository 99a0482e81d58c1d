//! Tests that the check of markers accepts correct histories and rejects wrong ones. The histories
//! are written out in the tests, so no cluster runs.

use std::net::SocketAddr;

use super::markers::{MEMBERS_MARKER, NOBODYS_MARKER, check_markers, mark_guest, mark_person};
use super::plan::PageVisit;
use super::plan::Person::{self, Alice, Bob, Guest, Passerby};
use super::settings::SiteSettings;
use super::stage::{PageExchange, SiteEvent, SiteStage};
use super::writer::generate_plan;
use crate::generate::ScenarioRng;
use crate::wire::{WireRequest, WireResponse};

/// The number of violations if these people get the same response from a site with these settings.
fn count_leaks(lines: &[&str], response: &WireResponse, people: &[Person]) -> usize {
    let mut plan = generate_plan(0);
    let mut site = SiteSettings::default();
    site.add_lines(&mut ScenarioRng::new(0, 0), lines);
    assert_eq!(site.0.len(), lines.len());
    plan.rounds[0].site = site;
    let stage = SiteStage::new(plan, 1, [SocketAddr::from(([127, 0, 0, 1], 1)); 3], "test");
    for person in people {
        let visit = PageVisit::plain(*person, 0, 0);
        let request = WireRequest::new("GET", "/");
        let exchange = PageExchange { visit, round: 0, request, response: response.clone() };
        stage.record(SiteEvent::Exchange(Box::new(exchange)));
    }
    check_markers(&stage).len()
}

#[test]
fn no_lifetime_excuses_a_leak() {
    let page = WireResponse::new(200, mark_person(Alice));
    for line in ["ttl.forced_s", "ttl.default_s", "preset", r#"set_cookie = "store""#] {
        assert_eq!(count_leaks(&[line], &page, &[Alice, Alice]), 0);
        assert_eq!(count_leaks(&[line], &page, &[Alice, Bob, Guest]), 2, "{line}");
    }
}

#[test]
fn a_guests_token_belongs_to_its_first_receiver() {
    let page = WireResponse::new(200, mark_guest(7));
    assert_eq!(count_leaks(&[], &page, &[Guest, Guest]), 0);
    assert_eq!(count_leaks(&[], &page, &[Guest, Passerby]), 1);
}

#[test]
fn settings_publish_only_what_they_name() {
    let cookie = WireResponse::new(200, "").with("set-cookie", mark_person(Alice));
    assert_eq!(count_leaks(&[r#"set_cookie = "store""#], &cookie, &[Bob]), 0);
    assert_eq!(count_leaks(&[r#"set_cookie = "strip""#], &cookie, &[Bob]), 1);
    let open = ["credentials.everyone_may_read = true"];
    assert_eq!(count_leaks(&open, &WireResponse::new(200, MEMBERS_MARKER), &[Guest]), 0);
    assert_eq!(count_leaks(&open, &WireResponse::new(200, mark_person(Alice)), &[Guest]), 1);
    assert_eq!(count_leaks(&open, &WireResponse::new(200, NOBODYS_MARKER), &[Alice]), 1);
}
