//! The rule for `purge.pass_tags_to`.

use super::RuleViolation;
use crate::history::{ClientExchange, RunHistory};
use crate::plugin_purges::CHILD;
use crate::scenario::Extra;

/// The login page has no tags.
const LOGIN_PAGE_ETAG: &str = "\"1\"";

/// A listed child gets the tags of all content, stored or not. No other client gets tags.
pub(super) fn check_tags(history: &RunHistory) -> Vec<RuleViolation> {
    let passes_tags = history.site["purge"]["pass_tags_to"].is_array();
    let judge = |client: &ClientExchange| {
        let headers = &client.response.headers;
        let is_child = passes_tags && client.visit.user == CHILD;
        let is_content = client.request.method == "GET"
            && matches!(client.response.status, 200 | 206)
            && headers.get("etag").is_some_and(|etag| etag != LOGIN_PAGE_ETAG);
        let rule = match headers.has("surrogate-key") {
            _ if headers.has("shoal-tags") => "stored tags reach a client",
            // The history records such a request as anonymous, whoever sent it.
            _ if passes_tags && client.visit.extras.contains(&Extra::RegistryPrefix) => {
                return None;
            }
            true if !is_child => "tags reach a client that is not listed",
            false if is_child && is_content => "a listed child gets content without its tags",
            _ => return None,
        };
        Some(RuleViolation::certain(rule, client.to_string()))
    };
    history.events.clients.iter().filter_map(judge).collect()
}
