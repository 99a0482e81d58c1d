//! A check that is independent of caching policy: the origin puts a marker into all user-specific
//! content, and no marker may reach another user.
//!
//! It reads no lifetime, rule or caching header. The only exceptions are the settings that explicitly
//! share content; see [`is_published`].

use std::collections::HashMap;

use serde_json::Value;

use super::manual::PageSettings;
use super::plan::{Approach, Person};
use super::stage::{SiteEvent, SiteStage};
use crate::oracle::RuleViolation;
use crate::wire::WireResponse;

const MARKER_START: &str = "marker-of-";
/// Marks content that no client except Alice may read.
pub(super) const MEMBERS_MARKER: &str = "marker-of-members.";
/// Marks what lies outside the site: other virtual hosts, and other folders.
pub(super) const NOBODYS_MARKER: &str = "marker-of-nobody.";
pub(super) const LEAK: &str = "a marker reaches another user";

pub(super) fn mark_person(person: Person) -> String {
    format!("{MARKER_START}{person:?}.")
}

/// The origin cannot tell guests apart, so this marker belongs to the first client who receives it.
pub(super) fn mark_guest(serial: usize) -> String {
    format!("{MARKER_START}guest-{serial}.")
}

struct FoundMarker {
    text: String,
    is_in_cookie: bool,
}

fn find_markers(response: &WireResponse) -> Vec<FoundMarker> {
    let body = String::from_utf8_lossy(&response.body);
    let lines = response.headers.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let mut found = Vec::new();
    for (name, text) in lines.chain([("", &*body)]) {
        for (at, _) in text.match_indices(MARKER_START) {
            let text = text[at..].split_inclusive('.').next().unwrap_or_default().to_owned();
            found.push(FoundMarker { text, is_in_cookie: name == "set-cookie" });
        }
    }
    found
}

/// Whether a setting says that everybody may get this marker.
fn is_published(marker: &FoundMarker, site: &Value, path: &str) -> bool {
    let is_accounts = [mark_person(Person::Site).as_str(), MEMBERS_MARKER].contains(&&*marker.text);
    let is_guests = marker.text.contains("guest");
    let set_cookie = PageSettings { site, path }.get("set_cookie");
    // `store` shares cookies. `strip` shares the page that came with a guest's cookie.
    (set_cookie == "store" && (marker.is_in_cookie || is_guests))
        || (set_cookie == "strip" && is_guests && !marker.is_in_cookie)
        || (is_accounts && PageSettings { site, path }.is_open_to_everyone())
}

pub(super) fn check_markers(stage: &SiteStage) -> Vec<RuleViolation> {
    let state = stage.state.lock();
    let mut owners: HashMap<_, _> = Person::ALL.map(|it| (mark_person(it), Some(it))).into();
    owners.insert(MEMBERS_MARKER.to_owned(), Some(Person::Alice));
    owners.insert(NOBODYS_MARKER.to_owned(), None);
    let mut violations = Vec::new();
    for event in &state.events {
        let SiteEvent::Exchange(exchange) = event else { continue };
        let visit = &exchange.visit;
        let round = exchange.round;
        // The site in front of a chain keeps what it was given before a change.
        let sites = &state.sites[if visit.approach == Approach::Chain { 0 } else { round }..=round];
        for marker in find_markers(&exchange.response) {
            let owner = *owners.entry(marker.text.clone()).or_insert(Some(visit.person));
            let is_shared = |site| is_published(&marker, site, &stage.paths[visit.page]);
            if owner != Some(visit.person) && !sites.iter().any(is_shared) {
                let rule = if owner.is_some() { LEAK } else { "a request leaves the site" };
                let detail = format!("{} in: {exchange}", marker.text);
                violations.push(RuleViolation::certain(rule, detail));
            }
        }
    }
    violations
}

/// A protection in a site's file is either refused, or keeps Alice's page from a guest.
pub(super) fn check_protections(stage: &SiteStage) -> Vec<RuleViolation> {
    let judge = |event: &SiteEvent| match event {
        SiteEvent::Protected { text, guest_response: Some(response) } => {
            let rule = "a protection is accepted, but has no effect";
            let is_leaked = !find_markers(response).is_empty();
            is_leaked.then(|| RuleViolation::certain(rule, format!("{text:?}")))
        }
        _ => None,
    };
    stage.state.lock().events.iter().filter_map(judge).collect()
}
