//! Rules for compressed responses. The mock hosts never compress, and no client names the `ETag` of
//! a compressed response.

use std::collections::HashMap;

use super::RuleViolation;
use crate::compression::{RECEIVED_DIGEST, RECEIVED_ETAG};
use crate::history::{ClientExchange, RunHistory};

/// The first of the site's codings that the client accepts.
fn expected_coding<'a>(history: &'a RunHistory, client: &ClientExchange) -> Option<&'a str> {
    let accepted = client.request.headers.get("accept-encoding")?;
    let offered = history.site["compress"]["codings"].as_array()?;
    let mut offered = offered.iter().filter_map(|coding| coding.as_str());
    offered.find(|coding| accepted.split(", ").any(|named| named == *coding))
}

/// Only whole responses are compressed, in the site's preferred coding, with `Vary`, and with a weak
/// `ETag` or an `ETag` that is unique to the compressed bytes.
pub(super) fn check_compressed_responses(history: &RunHistory) -> Vec<RuleViolation> {
    let mut violations = Vec::new();
    let mut digests = HashMap::new();
    for client in &history.events.clients {
        let headers = &client.response.headers;
        let Some(coding) = headers.get("content-encoding") else { continue };
        let etag = headers.get(RECEIVED_ETAG).unwrap_or_default();
        let is_unique = headers.get(RECEIVED_DIGEST).is_none_or(|digest| {
            *digests.entry((client.visit.resource, etag)).or_insert(digest) == digest
        });
        let vary = headers.get("vary").unwrap_or_default().to_ascii_lowercase();
        let rules = [
            (expected_coding(history, client) == Some(coding), "a coding that was not agreed"),
            (client.response.status == 200, "a compressed range or error"),
            (vary.contains("accept-encoding"), "a compressed response without Vary"),
            (
                etag.starts_with("W/")
                    || (etag.starts_with('"') && etag.contains(coding) && is_unique),
                "an ETag of other bytes",
            ),
        ];
        let broken = rules.into_iter().filter(|(holds, _)| !holds);
        violations.extend(broken.map(|(_, rule)| RuleViolation::certain(rule, client.to_string())));
    }
    violations
}
