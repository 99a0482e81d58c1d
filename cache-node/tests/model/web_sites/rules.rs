//! What the web presets promise: each visitor gets their own content, and public content is fetched once.

use super::plan::{GUEST_TEXT, Readers, SINGLE_TEXT, WebStep};
use super::{WebHistory, WebVisit};
use crate::oracle::RuleViolation;

/// The requests for a file that is compared: a guest's, a user's, and that user's as a guest.
const COMPARED_FILE_REQUESTS_MAX: usize = 3;
/// Each of two nodes may guess wrong once, and try once for each of two users what a guest gets.
const TRIAL_REQUESTS_MAX: usize = 6;

pub(super) fn check_history(history: &WebHistory) -> Vec<RuleViolation> {
    let judge =
        |visit| Some(RuleViolation::certain(judge_visit(history, visit)?, format!("{visit:?}")));
    let mut violations: Vec<_> = history.visits.iter().filter_map(judge).collect();
    let resource = &history.plan.resource;
    // A node tries a script or a style once more if the origin answers with 404 or a redirect.
    let is_retried = resource.is_code() && matches!(resource.readers, Readers::EachUser(302 | 404));
    let retries = history.visits.iter().filter(|visit| is_retried && visit.user == 0).count();
    let limit = limit_public_requests(history)
        .unwrap_or(history.visits.len() + retries + TRIAL_REQUESTS_MAX);
    if history.fetches.len() > limit {
        let detail = format!("{} instead of {limit}", history.fetches.len());
        violations.push(RuleViolation::unless_overloaded("a URL costs too many requests", detail));
    }
    let is_first_for_guest =
        matches!(history.plan.steps.first(), Some(WebStep::Visit { user: 0, .. }));
    if resource.readers == Readers::FirstRequest
        && is_first_for_guest
        && history.visits[0].response.status == 403
    {
        let rule = "a guest does not get a file that works once";
        violations.push(RuleViolation::certain(rule, format!("{:?}", history.visits[0])));
    }
    // A download may be for one use, or for some addresses.
    let needs_origin = resource.caching.is_empty() && !history.plan.has_default_lifetime();
    if needs_origin && history.fetches.len() < history.visits.len() {
        let rule = "a download without a lifetime is served without the origin";
        violations
            .push(RuleViolation::certain(rule, format!("{} requests", history.fetches.len())));
    }
    violations
}

fn judge_visit(history: &WebHistory, visit: &WebVisit) -> Option<&'static str> {
    let resource = &history.plan.resource;
    let response = &visit.response;
    let expected = resource.expect_text(visit.user);
    let is_single = matches!(resource.readers, Readers::FirstRequest | Readers::EachRequest);
    let is_right = match (response.status, expected) {
        (200 | 206, None) if is_single => is_only_reader(history, visit),
        (403, None) if resource.readers == Readers::FirstRequest => true,
        (200, Some(text)) => response.body == text,
        (206, Some(text)) => response.body == text[2..],
        (304, Some(text)) => text == GUEST_TEXT,
        (status, None) => resource.readers == Readers::EachUser(status),
        _ => false,
    };
    if !is_right {
        Some("a visitor gets another visitor's response")
    } else if visit.user > 0 && response.headers.has("set-cookie") {
        Some("a guest's cookie replaces a login")
    } else {
        None
    }
}

/// Whether no other visit has got this visit's content. The number of signs at its end identifies it.
fn is_only_reader(history: &WebHistory, visit: &WebVisit) -> bool {
    let identify = |visit: &WebVisit| {
        let body = String::from_utf8_lossy(&visit.response.body);
        body.split_once(&SINGLE_TEXT[2..]).map(|(_, signs)| signs.len())
    };
    let own = identify(visit);
    own.is_some() && history.visits.iter().filter(|other| identify(other) == own).count() == 1
}

/// The most requests that the visits may cost, if the manual promises them one lasting copy.
pub(super) fn limit_public_requests(history: &WebHistory) -> Option<usize> {
    let plan = &history.plan;
    let resource = &plan.resource;
    let is_plain = |step: &WebStep| matches!(step, WebStep::Visit { line: None, .. });
    let has_extension = resource.name.starts_with("a.");
    let is_lasting = resource.caching.ends_with("=600")
        || (resource.caching.is_empty() && has_extension && plan.has_default_lifetime());
    if resource.readers != Readers::Everybody || !is_lasting || !plan.steps.iter().all(is_plain) {
        return None;
    }
    if resource.is_page() {
        let users = history.visits.iter().filter(|visit| visit.user > 0).count();
        return (!resource.starts_session && !resource.name.contains('.')).then_some(users + 1);
    }
    let is_for_each_cookie = resource.varies && !resource.caching.contains("public");
    if is_for_each_cookie || (resource.starts_session && !resource.has_date) {
        return None;
    }
    let is_guest_first = history.visits.first()?.user == 0;
    let is_guessed = has_extension && !resource.accept.starts_with("text/html");
    Some(match (resource.looks_plain(), is_guest_first) {
        (true, _) if is_guest_first || is_guessed => 1,
        (false, true) if resource.looks_generated() => COMPARED_FILE_REQUESTS_MAX + 1,
        (false, true) => COMPARED_FILE_REQUESTS_MAX,
        _ => 2,
    })
}
