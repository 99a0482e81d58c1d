//! Rules for sites behind load balancers: who is redirected to HTTPS, and whose address may purge.

use super::RuleViolation;
use crate::history::{ClientExchange, RunHistory};
use crate::proxies::{PROXY_ADDRESS, PURGING_ADDRESS, TRUSTED_USERS};

/// Requests over HTTP get the redirect even if the page is stored, and only the last untrusted
/// address in a trusted proxy's `address_header` counts for `purge.from`.
pub(super) fn check_redirects_and_addresses(history: &RunHistory) -> Vec<RuleViolation> {
    let judge = |exchange: &ClientExchange| {
        let (rule, holds) = match exchange.visit.method {
            "PURGE" => (
                "purge.from applies to the trusted address",
                may_purge(history, exchange) != (exchange.response.status == 403)
                    && !exchange.response.is_redirect(),
            ),
            _ => ("requests over HTTP are redirected", is_redirected(history, exchange)),
        };
        (!holds).then(|| RuleViolation::certain(rule, exchange.to_string()))
    };
    history.events.edge_only.iter().filter_map(judge).collect()
}

fn may_purge(history: &RunHistory, exchange: &ClientExchange) -> bool {
    let name = history.site["forwarded"]["address_header"].as_str().unwrap_or_default();
    let list = exchange.request.headers.get(name).unwrap_or_default();
    let client = list.rsplit(", ").find(|address| *address != PROXY_ADDRESS);
    TRUSTED_USERS.contains(&exchange.visit.user) && client == Some(PURGING_ADDRESS)
}

fn is_redirected(history: &RunHistory, exchange: &ClientExchange) -> bool {
    let ClientExchange { request, response, .. } = exchange;
    let port = history.site["https"]["port"].as_u64().filter(|port| *port != 443);
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let location = format!("https://{}{port}{}", history.world.site_host(), request.target);
    response.status == (if request.method == "POST" { 308 } else { 301 })
        && response.headers.get("location") == Some(location.as_str())
}
