//! The rule for `error_pages`: an error that Shoal generates has the site's page, and no other
//! response has it.

use super::RuleViolation;
use crate::history::{ClientExchange, RunHistory};
use crate::scenario::{Scenario, UpstreamKind};

const PAGE_START: &str = "<p>error page";

/// Gives two of three sites error pages. The sites whose budget is exhausted are among them.
pub(crate) fn add_error_pages(mut scenario: Scenario) -> Scenario {
    if !scenario.seed.is_multiple_of(3) {
        let pages = ["503", "5xx"].map(|key| format!("error_pages.{key} = '{PAGE_START} {key}'"));
        scenario.optional_settings.extend(pages);
    }
    scenario
}

pub(crate) fn has_error_page(client: &ClientExchange) -> bool {
    client.response.body.starts_with(PAGE_START.as_bytes())
}

pub(super) fn check_error_pages(history: &RunHistory) -> Vec<RuleViolation> {
    let pages = &history.site["error_pages"];
    let is_wrong = |client: &&ClientExchange| {
        let response = &client.response;
        // Only Shoal's own errors have a quoted reason.
        let is_generated = response.reports("detail=\"");
        let is_for_registry = history.world.scenario.kind == UpstreamKind::Registry
            && response.headers.get("content-type") == Some("application/json");
        let page = [response.status.to_string(), format!("{}xx", response.status / 100)]
            .iter()
            .find_map(|key| pages[key].as_str());
        let applies = is_generated && !is_for_registry && client.request.method != "HEAD";
        let page = if applies { page } else { None };
        page.map_or(has_error_page(client), |page| response.body != page)
    };
    let report = |client: &ClientExchange| {
        RuleViolation::certain("an error page is missing or misplaced", client.to_string())
    };
    history.events.clients.iter().filter(is_wrong).map(report).collect()
}
