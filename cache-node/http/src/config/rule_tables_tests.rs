//! Tests what a path rule keeps of its site's protections.

use std::sync::Arc;

use serde_json::json;

use crate::config::site_config::PathConfig;
use crate::headers_tests::headers;
use crate::site::{Site, Sites};

/// The settings for the paths of a rule.
fn apply(site: &str, rule: &str) -> Arc<Site> {
    let head = "name = 'a'\nhosts = ['*']\norigin = 'http://o'";
    let text = format!("{head}\n{site}\n[[path]]\nprefix = '/r/'\n{rule}");
    Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap().for_target("/r/a")
}

#[test]
fn a_login_cookie_bypasses_unless_the_rule_names_or_removes_it() {
    for (rule, bypasses) in [
        ("cookies = {}", true),
        ("cookies.drop = ['ab']", true),
        ("cookies.bypass = ['cart']", true),
        ("cookies.harmless = ['*']", true),
        ("cookies.keep = ['*']", true),
        ("cookies.keep = ['Session_1']", true),
        ("cookies.keep = ['s*1']", true),
        ("cookies.drop = ['session_2']", true),
        ("cookies.bypass = []", false),
        ("cookies.harmless = ['session_*']", false),
        ("cookies.keep = []", false),
        ("cookies.keep = ['lang', 'ab_*']", false),
        ("cookies.drop = ['sess*']", false),
    ] {
        let site = apply("cookies.bypass = ['session_*']", rule);
        assert_eq!(site.bypasses(&headers("cookie: session_1=a")), bypasses, "{rule}");
    }
}

#[test]
fn a_removed_cookie_stays_removed_unless_the_rule_names_it() {
    for (site, rule, stays) in [
        ("cookies.drop = ['id']", "cookies.bypass = ['cart']", false),
        ("cookies.drop = ['id']", "cookies.drop = ['ab']", false),
        ("cookies.drop = ['id']", "cookies.drop = []", true),
        ("cookies.drop = ['id']", "cookies.keep = ['id']", true),
        ("cookies.keep = []", "cookies.drop = ['ab']", false),
        ("cookies.keep = []", "cookies.harmless = ['*']", false),
        ("cookies.keep = []", "cookies.harmless = ['id']", true),
        ("cookies.keep = []", "cookies = {}\nkey.cookies = ['id']", true),
        ("cookies.keep = []", "cookies.keep = ['*']", true),
    ] {
        assert_eq!(apply(site, rule).cookies.stays(b"id=1", true), stays, "{site} {rule}");
    }
}

#[test]
fn the_key_keeps_its_fields_unless_the_rule_names_or_removes_them() {
    let site = "key = { headers = ['x-team'], cookies = ['lang'], scheme = true }";
    for (rule, expected) in [
        ("key.ignore = ['ref']", (1, 1, true)),
        ("key = { headers = ['x-user'], cookies = ['theme'] }", (2, 2, true)),
        ("key = { headers = [], cookies = [], scheme = false }", (0, 0, false)),
        ("key.sort = true\ncookies.keep = []", (1, 0, true)),
        ("key.sort = true\ncookies.keep = []\nbypass = true", (1, 1, true)),
        ("key.sort = true\nrequest_headers.remove = ['X-Team']", (0, 1, true)),
    ] {
        let key = &apply(site, rule).key;
        assert_eq!((key.headers.len(), key.cookies.len(), key.scheme), expected, "{rule}");
    }
}

#[test]
fn conditions_add_to_those_of_the_site() {
    let site = "bypass_if = { query = ['preview'], headers = ['x-draft'] }";
    let added = apply(site, "bypass_if.query = ['edit']");
    assert_eq!(added.bypass_if.query, ["edit", "preview"]);
    assert!(added.bypasses(&headers("x-draft: 1")));
    assert!(!apply(site, "bypass_if.headers = []").bypasses(&headers("x-draft: 1")));
}

#[test]
fn a_rule_inherits_nothing_that_opens() {
    let site =
        "cookies.harmless = ['a']\nkey = { query = 'none', ignore = ['b'] }\nttl.forced_s = 9";
    let site = apply(site, "cookies.drop = ['c']\nkey.headers = ['d']\nttl.default_s = 1");
    assert!(site.cookies.harmless.is_empty() && !site.key.changes_query());
    assert_eq!(site.ttl.forced_s, None);
}

#[test]
fn limits_that_a_rule_does_not_name_stay() {
    let site = "client_limits = { misses_per_s = 5, exempt = ['10.0.0.1'] }\n\
                budget.concurrent_requests = 4";
    let kept = apply(site, "client_limits.requests_per_s = 9\nbudget.requests_per_s = 9");
    assert!(kept.limits.misses.is_some() && kept.budget.concurrent_requests == Some(4));
    let is_counted = |is_miss| kept.limits.counted_address([10, 0, 0, 1].into(), is_miss).is_some();
    assert_eq!([true, false].map(is_counted), [false, true], "an exemption stays with its limit");
    let lifted = apply(site, "client_limits = {}\nbudget = {}");
    assert!(lifted.limits.misses.is_none() && lifted.budget.is_unset());
    let routed = apply(site, "origin = 'http://other'\nbudget.requests_per_s = 9");
    assert_eq!(routed.budget.concurrent_requests, None);
}

#[test]
fn the_key_that_release_0_4_stored_names_no_protection() {
    let rewrite = |key| {
        let rule: PathConfig = serde_json::from_value(json!({ "key": key })).unwrap();
        json!(rule)["key"].clone()
    };
    let stored = json!({
        "query": "all", "ignore": ["ref"], "sort": false, "headers": [], "cookies": [], "scheme": false,
    });
    assert_eq!(rewrite(stored), json!({ "ignore": ["ref"] }));
    let named = json!({ "ignore": ["ref"], "headers": [], "cookies": [], "scheme": false });
    assert_eq!(rewrite(named.clone()), named);
}

/// A stored site must stay valid.
#[test]
fn full_lists_can_be_combined() {
    let write = |start: &str| {
        let names: Vec<_> = (0..64).map(|number| format!("{start}{number}")).collect();
        format!("cookies.bypass = {names:?}\nkey.headers = {names:?}\nbypass_if.query = {names:?}")
    };
    let site = format!("{}\ncookies.keep = []", write("a"));
    let combined = apply(&site, &format!("{}\nkey.cookies = ['c[0]']", write("b")));
    assert_eq!(combined.cookies.bypass.len(), 128);
}
