//! PURE. Formats the explanation that `shoal get -v` prints.

use serde_json::Value;
use shoal_base::text::cache_status::CacheStatusEntry;
use shoal_proto::units::format_size;

use super::GetReport;

/// Describes where the response came from and the object's state, one fact per line.
pub(super) fn format_explanation(report: &GetReport) -> String {
    let GetReport { status, version, bytes, took_ms, first_byte_ms, .. } = report;
    let size = format_size(*bytes);
    let mut lines = vec![(
        "answer",
        format!(
            "{status} over {version}, {size} in {took_ms:.1} ms (headers after {first_byte_ms:.1} ms)"
        ),
    )];
    let caches = report.cache_status.iter();
    lines.extend(
        caches.map(|handled| {
            ("from", format!("{}: {}", handled.cache, describe_cache_status(handled)))
        }),
    );
    if let Some(explained) = &report.explained {
        lines.extend(object_lines(explained));
        lines.extend(decision_lines(explained, report.cache_status.last()));
    }
    if let Some(redirect) = &report.redirect {
        lines.push(("redirect", format!("to {}", redirect.location)));
        lines.extend(redirect.cause.map(|text| ("cause", text.to_owned())));
        lines.extend(redirect.remedy.map(|text| ("remedy", text.to_owned())));
    }
    lines.extend(report.unexplained.iter().map(|why| ("details", why.replace('\n', "; "))));
    lines.iter().map(|(name, value)| format!("{name:<10} {value}\n")).collect()
}

/// Describes one `Cache-Status` entry (RFC 9211) in words.
fn describe_cache_status(handled: &CacheStatusEntry) -> String {
    let tier = handled.detail.as_deref().map(|tier| format!(" ({tier})")).unwrap_or_default();
    let ttl = match handled.ttl {
        Some(ttl) if ttl >= 0 => format!(", fresh for {ttl} s more"),
        Some(ttl) => format!(", stale for {} s", ttl.unsigned_abs()),
        None => String::new(),
    };
    if handled.hit {
        return format!("hit{tier}{ttl}");
    }
    let why = match handled.fwd.as_deref() {
        Some("uri-miss") => "miss",
        Some("vary-miss") => "miss, no matching variant",
        Some("stale") if handled.fwd_status == Some(304) => "stale, revalidated",
        Some("stale") => "stale",
        Some("method") => "forwarded: the method is not cached",
        Some("request") => "forwarded: the request demands it, or cannot be cached",
        Some("bypass") => "forwarded: the site bypasses the cache for this request",
        Some(other) => return format!("forwarded: reason {other}{tier}"),
        None => return format!("generated the response{tier}"),
    };
    let waited = if handled.collapsed { ", collapsed with another request" } else { "" };
    let stored = if handled.stored { ", now stored" } else { "" };
    format!("{why}{tier}{waited}{stored}")
}

/// States whether the response is cached, and otherwise why not. `nearest` is the last entry of
/// `Cache-Status`. A hit carries no explanation, so the stored object is used instead.
fn decision_lines(
    explained: &Value,
    nearest: Option<&CacheStatusEntry>,
) -> Vec<(&'static str, String)> {
    let decision = &explained["decision"];
    let summary = decision["summary"].as_str().unwrap_or_else(|| match nearest {
        None => "The response has no Cache-Status. Does the URL lead to a node? See --connect-to.",
        Some(entry) if entry.hit => explained["here"]["summary"].as_str().unwrap_or("Stored."),
        Some(entry) if entry.fwd.is_none() => {
            "The node answered by itself, for the reason in the line `from`."
        }
        Some(_) => {
            "The node sent no explanation: it is of an earlier release, or did not get this \
             command's X-Request-Id."
        }
    });
    let mut lines = vec![("decision", summary.to_owned())];
    for name in ["reason", "cause", "remedy"] {
        lines.extend(decision[name].as_str().map(|text| (name, text.to_owned())));
    }
    lines
}

fn object_lines(explained: &Value) -> Vec<(&'static str, String)> {
    let text = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    let seconds = |value: &Value| value.as_u64().unwrap_or_default() / 1_000;
    let [site, origin, key, node] =
        ["site", "origin", "key", "node"].map(|it| text(&explained[it]));
    let mut lines = vec![("site", format!("{site}, origin {origin}"))];
    lines.extend(explained["rule"].as_str().map(|rule| ("rule", rule.to_owned())));
    lines.push(("key", key));
    if let Some(components) = explained["key_parts"].as_array() {
        lines.push(("key parts", components.iter().map(text).collect::<Vec<_>>().join(", ")));
    }
    let local = &explained["here"];
    if local.is_null() {
        lines.push(("stored", format!("not on {node}")));
        return lines;
    }
    let tier = text(&local["tier"]);
    let stored = &local["chunks_here"];
    let chunks = &local["chunks"];
    let age = seconds(&local["age_ms"]);
    let lifetime = seconds(&local["lifetime_ms"]);
    let lacks_quorum = explained["quorum"].as_bool() == Some(false);
    let is_cut_off = explained["knows_all_purges"].as_bool().map_or(lacks_quorum, |knows| !knows);
    let state = match (local["fresh"].as_bool(), local["purged"].as_str()) {
        (_, Some("yes" | "softly")) => "purged",
        (Some(true), _) if is_cut_off => "unconfirmed",
        (Some(true), _) => "fresh",
        _ => "stale",
    };
    let from = text(&local["lifetime_from"]);
    let value = text(&local["lifetime_value"]);
    let holders = explained["holders"].as_array().into_iter().flatten();
    let names: Vec<_> = holders.map(|holder| text(&holder["node"])).collect();
    let none = if lacks_quorum { "others are unknown without a quorum" } else { "no other node" };
    let others = if names.is_empty() { none.to_owned() } else { names.join(", ") };
    lines.extend([
        ("stored", format!("on {node} ({tier}), {stored} of {chunks} chunks")),
        ("freshness", format!("{state}: {age} s old of {lifetime} s, by {from} {value}")),
        ("holders", format!("{node}; {others}")),
    ]);
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use shoal_base::text::cache_status::read;

    use super::*;

    #[test]
    fn an_answer_is_explained_line_by_line() {
        let report = GetReport {
            url: "http://a.test/x".to_owned(),
            version: "HTTP/1.1".to_owned(),
            status: 200,
            headers: Vec::new(),
            bytes: 1_536,
            first_byte_ms: 1.25,
            took_ms: 2.5,
            cache_status: read("shoal; hit; ttl=58; detail=memory"),
            explained: Some(json!({
                "site": "docs", "origin": "http://o.test", "key": "ab12", "node": "node-0",
                "rule": "No path rule matches.", "key_parts": ["host o.test", "scheme"],
                "here": {
                    "summary": "Stored for all clients.",
                    "tier": "memory", "chunks_here": 1, "chunks": 1, "age_ms": 2_400,
                    "lifetime_ms": 60_000, "lifetime_from": "max-age in cache-control",
                    "lifetime_value": "60", "fresh": true, "purged": "no",
                },
                "holders": [{ "node": "node-1" }],
            })),
            unexplained: None,
            redirect: None,
        };
        let expected = "\
answer     200 over HTTP/1.1, 1.5 KiB in 2.5 ms (headers after 1.2 ms)
from       shoal: hit (memory), fresh for 58 s more
site       docs, origin http://o.test
rule       No path rule matches.
key        ab12
key parts  host o.test, scheme
stored     on node-0 (memory), 1 of 1 chunks
freshness  fresh: 2 s old of 60 s, by max-age in cache-control 60
holders    node-0; node-1
decision   Stored for all clients.
";
        assert_eq!(format_explanation(&report), expected);
    }

    #[test]
    fn cache_status_parameters_are_described() {
        for (header, expected) in [
            ("a; hit; ttl=-3", "hit, stale for 3 s"),
            ("a; fwd=uri-miss; stored; detail=origin", "miss (origin), now stored"),
            ("a; fwd=stale; fwd-status=304", "stale, revalidated"),
            ("a; fwd=uri-miss; collapsed", "miss, collapsed with another request"),
            ("a; detail=\"unknown host\"", "generated the response (unknown host)"),
        ] {
            assert_eq!(describe_cache_status(&read(header)[0]), expected);
        }
    }
}
