//! Tests path rules with `extensions`, and `bypass_if`.

use std::sync::Arc;

use super::{Site, SiteConfig, Sites, lint_site};
use crate::config::void_patterns::find_void_patterns;
use crate::headers_tests::headers;

fn read_config(keys: &str) -> SiteConfig {
    toml::from_str(&format!("name = 'a'\nhosts = ['a']\norigin = 'http://o'\n{keys}")).unwrap()
}

fn select(keys: &str, target: &str) -> Arc<Site> {
    Sites::new(vec![read_config(keys)]).unwrap().get("a").unwrap().for_target(target)
}

#[test]
fn extensions_give_a_lifetime_in_any_case_but_only_with_all_readings() {
    let keys = "path = [{ prefix = '/s/', extensions = ['CSS', 'tar.gz'], ttl.default_s = 9 }]";
    for target in "/s/a.css /s/b/a.CsS?v=1 /s/a.TAR.gz /s/a%20b.css /s/a.%63ss".split(' ') {
        assert_eq!(select(keys, target).rules.default_ttl_s, Some(9), "{target}");
    }
    let others = "/a.css /S/a.css /s/acss /s/a.gz /s/a?b.css /s/a.css/ /s/me;.css /s/me%3F.css \
                  /s/a.php/b.css /s/..%2Fa.css /s/";
    for target in others.split(' ') {
        assert_eq!(select(keys, target).rules.default_ttl_s, None, "{target}");
    }
}

#[test]
fn extensions_bypass_with_any_reading() {
    let keys = "path = [{ prefix = '/s/', extensions = ['php'], bypass = true }]";
    for target in "/s/a.PHP /S/a.php /s/a.php/b /s/a.php;b /s/a.php. //s/a.php".split(' ') {
        assert!(select(keys, target).bypass, "{target}");
    }
    for target in ["/s", "/s/", "/s/a.phps", "/a.php"] {
        assert!(!select(keys, target).bypass, "{target}");
    }
}

#[test]
fn extensions_hide_only_the_rules_that_they_cover() {
    for (first, second, is_hidden) in [
        ("extensions = ['css']", "prefix = '/a/'", false),
        ("prefix = '/a/', extensions = ['css']", "prefix = '/a/'", false),
        ("extensions = ['css']", "extensions = ['css', 'js']", false),
        ("glob = '/'", "extensions = ['css']", false),
        ("extensions = ['css', 'js']", "prefix = '/a/', extensions = ['JS']", true),
        ("extensions = ['css']", "glob = '/a/*.css'", true),
        ("prefix = '/'", "extensions = ['css']", true),
    ] {
        let config = read_config(&format!("path = [{{ {first} }}, {{ {second} }}]"));
        let found = [lint_site(&config), find_void_patterns(&config)].concat();
        assert_eq!(!found.is_empty(), is_hidden, "{first}, {second}");
    }
}

#[test]
fn a_parameter_bypasses_in_every_spelling_and_outside_the_key() {
    let keys = "key.query = 'none'\nbypass_if.query = ['no_cache', 'action=edit']";
    let queries = "no_cache a=1&NO_CACHE= a=1;no.cache=1 %6Eo_cache[]=1 action=view&action=%45dit";
    for query in queries.split(' ') {
        assert!(select(keys, &format!("/a?{query}")).bypass, "{query}");
    }
    for target in ["/no_cache", "/a?", "/a?b=no_cache", "/a?action=editor", "/a?action"] {
        assert!(!select(keys, target).bypass, "{target}");
    }
}

#[test]
fn a_header_bypasses_in_every_spelling() {
    let site = select("bypass_if.headers = ['X-Preview', 'x-mode=draft*']", "/");
    for lines in ["x-preview: 0", "x_preview: 1", "x-mode: a, Drafts", "x-mode: a | x-mode: draft"]
    {
        assert!(site.bypasses(&headers(lines)), "{lines}");
    }
    assert!(!site.bypasses(&headers("x-previews: 1 | x-mode: live")));
    assert_ne!(site.stamp, select("", "/").stamp);
}

#[test]
fn no_spelling_of_a_path_evades_the_conditions_of_its_rule() {
    let keys = "path = [{ prefix = '/wiki/', bypass_if.query = ['edit'] }]";
    for target in ["/wiki/a?edit", "/WIKI/a?edit", "/b/..%2Fwiki/a?edit"] {
        assert!(select(keys, target).bypass, "{target}");
    }
    assert!(!select(keys, "/wiki/a").bypass && !select(keys, "/b?edit").bypass);
}

#[test]
fn extensions_and_conditions_that_cannot_match_are_refused() {
    for (keys, field) in [
        ("path = [{ prefix = '/', extensions = [] }]", "path"),
        ("path = [{ extensions = ['*.css'] }]", "path"),
        ("path = [{ extensions = ['css|js'] }]", "path"),
        ("path = [{ glob = '/a*', extensions = ['css'] }]", "path"),
        ("bypass_if.query = ['$arg_a']", "bypass_if.query"),
        ("bypass_if.query = ['a=1&b=2']", "bypass_if.query"),
        ("bypass_if.query = ['a=(b|c)']", "bypass_if.query"),
        ("bypass_if.headers = ['x-a:1']", "bypass_if.headers"),
    ] {
        let Err(errors) = Sites::new(vec![read_config(keys)]) else { panic!("{keys}") };
        assert_eq!(errors[0].field, field, "{keys}");
    }
}
