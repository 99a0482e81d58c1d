//! PURE. Finds patterns and names that cannot match what they were written for: regular expressions,
//! the syntax of shells, nginx and web frameworks, and rules that an earlier pattern covers.
//!
//! Invariant: these are refused only when a site is written. Earlier releases accepted them, so
//! stored sites and configuration files with them load, with a warning.
//!
//! Decided: characters that are common in real names are refused only where they look like syntax,
//! so `/wiki/Shoal_(fish)`, `/c++/`, `/$metadata` and `/app.*.js` need no escape.

use super::cache_options::KeyConfig;
use super::deny_rules::split_lists;
use super::errors::SiteError;
use super::header_edits::HeadersConfig;
use super::path_patterns::replace_escapes;
use super::path_rules::read_paths;
use super::site_config::{PathConfig, SiteConfig};
use crate::uri::glob::glob_matches;

/// Parts of a path pattern that are syntax elsewhere: groups, repetition, parameters and lists.
const PATH_SYNTAX: [&str; 14] =
    ["/(", ".(", "(/", "*(", ".+", "/:", " /", ",/", ",*", ", *", " *.", "*;/", "/;/", ";*."];
/// Parts of a name that are syntax elsewhere. Other brackets and dollars are common: `a[0]`, `$top`.
const NAME_SYNTAX: [&str; 11] =
    [".+", "[^", "]+", "0-9]", "a-z]", "A-Z]", "$arg_", "$args", "$cookie_", "$http_", "req.http."];

const WRITE_PATH: &str = "only '*' in a glob is special, and matches any text of the path: write one entry per \
                          alternative, and '/a/*' for '/a/.*'. For the characters themselves, write \
                          '.**' for a dot before '*', a backslash before any of ()[]$+:;,=\\ and \
                          percent-encode others, as %7B for '{'";
const WRITE_UNSIGNED: &str = "write one plain prefix per alternative, not a pattern; percent-encode \
                              special characters, as %7B for '{'";
const WRITE_NAME: &str = "write plain names, one per alternative, not regular expressions or \
                          variables. Only key.ignore has patterns: 'utm_*' for '^utm_.*', and '.**' \
                          for a dot before '*'. Percent-encode special characters of parameters";
const WRITE_HEADER: &str = "write the full name of each header; patterns match none";
const WRITE_COOKIE: &str = "write the names of cookies without slashes; only '*' is special";
const WRITE_ORDER: &str = "an earlier rule applies to all of these paths; put this one before it";

/// Returns an error for each such pattern or name of a site.
pub fn find_void_patterns(config: &SiteConfig) -> Vec<SiteError> {
    let mut errors = Vec::new();
    let mut report = |field, remedy, values: Vec<&String>| {
        errors.extend(values.into_iter().map(|value| SiteError {
            site: config.name.clone(),
            field,
            value: value.clone(),
            remedy,
        }));
    };
    let is_foreign = |pattern: &str, is_prefix| {
        has_foreign_path_syntax(&replace_escapes(pattern, is_prefix, |_| '_'))
    };
    let prefixes = config.path.iter().filter_map(|rule| rule.prefix.as_ref());
    report("path", WRITE_PATH, prefixes.filter(|it| is_foreign(it, true)).collect());
    let globs = config.path.iter().filter_map(|rule| rule.glob.as_ref());
    report("path", WRITE_PATH, globs.filter(|it| is_foreign(it, false)).collect());
    for list in &split_lists(&config.path) {
        report("path", WRITE_ORDER, find_covered_rules(list));
    }
    let paths = config.credentials.paths.iter();
    report("credentials.paths", WRITE_PATH, paths.filter(|it| is_foreign(it, false)).collect());
    let unsigned =
        config.signed_urls.unsigned_prefixes.iter().filter(|it| has_foreign_path_syntax(it));
    report("signed_urls.unsigned_prefixes", WRITE_UNSIGNED, unsigned.collect());
    report("key", WRITE_NAME, find_foreign_names(&config.key));
    let keys: Vec<_> =
        config.path.iter().filter_map(|it| Some(it.key.as_ref()?.to_own())).collect();
    report("path", WRITE_NAME, keys.iter().flat_map(find_foreign_names).collect());
    let rights =
        config.rights.credential_headers.iter().chain(&config.rights.credential_parameters);
    report("rights", WRITE_NAME, rights.filter(|name| has_foreign_name_syntax(name)).collect());

    report("request_headers", WRITE_HEADER, find_header_patterns(&config.request_headers));
    report("response_headers", WRITE_HEADER, find_header_patterns(&config.response_headers));
    let edits = config.path.iter().flat_map(|it| [&it.request_headers, &it.response_headers]);
    report("path", WRITE_HEADER, edits.flatten().flat_map(find_header_patterns).collect());
    let cookies = config.path.iter().filter_map(|it| it.cookies.as_ref());
    let names = cookies.flat_map(|it| it.bypass.iter().chain(&it.drop).flatten());
    let names = names.chain(&config.cookies.bypass).chain(&config.cookies.drop);
    report("cookies", WRITE_COOKIE, names.filter(|name| name.starts_with('/')).collect());
    errors
}

fn has_foreign_path_syntax(pattern: &str) -> bool {
    pattern.contains(['{', '}', '|', '^', '\\', '[', '<', '>'])
        || pattern.ends_with(['$', ';', ','])
        || pattern.ends_with(char::is_whitespace)
        || pattern.ends_with("/...")
        // In other glob dialects, this also matches zero folders.
        || pattern.contains("/**/")
        // Patterns do not see the query.
        || (pattern.contains('=') && !pattern.contains('/'))
        || PATH_SYNTAX.iter().any(|syntax| pattern.contains(syntax))
        || has_dot_star(pattern)
}

/// Whether `.*` stands for any text. It is treated as a literal dot if an extension follows, or if
/// another asterisk shows that the pattern is a glob, except at the start of a segment.
fn has_dot_star(pattern: &str) -> bool {
    let pattern = pattern.replace(".**", "_");
    let is_glob = pattern.matches('*').count() > pattern.matches(".*").count();
    pattern.starts_with(".*")
        || pattern.contains("/.*")
        || (!is_glob && pattern.replace(".*.", "_").contains(".*"))
}

fn find_foreign_names(key: &KeyConfig) -> Vec<&String> {
    let names = [key.query.names(), &key.ignore, &key.headers, &key.cookies].into_iter().flatten();
    names.filter(|name| has_foreign_name_syntax(name)).collect()
}

fn find_header_patterns(edits: &HeadersConfig) -> Vec<&String> {
    edits.remove.iter().filter(|name| name.contains('*') || has_foreign_name_syntax(name)).collect()
}

fn has_foreign_name_syntax(name: &str) -> bool {
    name.starts_with(['~', '('])
        || name.ends_with('$')
        || name.contains(['{', '}', '|', '^', '\\', '?'])
        || NAME_SYNTAX.iter().any(|syntax| name.contains(syntax))
        || has_dot_star(name)
}

/// Finds the patterns of rules that never apply, because an earlier glob matches all their paths.
fn find_covered_rules(rules: &[PathConfig]) -> Vec<&String> {
    let mut earlier = Vec::<String>::new();
    let mut covered = Vec::new();
    for rule in rules {
        let Ok(paths) = read_paths(rule) else { continue };
        let glob = if rule.glob.is_none() {
            format!("{}*", paths.pattern().replace('*', "%2A"))
        } else {
            paths.pattern().to_owned()
        };
        // Every path begins with a slash, which a leading asterisk may stand for.
        let rooted = if glob.starts_with('*') { format!("/{glob}") } else { glob.clone() };
        // Only an asterisk of the earlier glob can match an asterisk of this one.
        let covers = |before: &String| {
            glob_matches(before, &glob)
                || (!glob.starts_with("*/") && glob_matches(before, &rooted))
        };
        if earlier.iter().any(covers) {
            let extensions = rule.extensions.iter().flatten();
            covered.extend(rule.prefix.iter().chain(&rule.glob).chain(extensions).take(1));
        }
        match paths.suffixes() {
            [] => earlier.push(glob),
            suffixes => earlier.extend(suffixes.iter().map(|suffix| format!("{glob}{suffix}"))),
        }
    }
    covered
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::lint::lint_site;
    use crate::site::Sites;

    fn read_site(more: &str) -> SiteConfig {
        let text = format!("name = \"a\"\nhosts = [\"a\"]\norigin = \"http://o\"\n{more}");
        toml::from_str(&text).unwrap()
    }

    fn find_fields(more: &str) -> Vec<&'static str> {
        find_void_patterns(&read_site(more)).iter().map(|error| error.field).collect()
    }

    #[test]
    fn foreign_syntax_is_found_in_every_list_of_paths() {
        let patterns = r"/(admin|account)/* /{a,b}/* /admin/.* /admin.* /.*.php /*/a/.* /a/.+ /a$
            /[Aa]dmin/ /a/\d+ *\.php /(admin)/ /a(/b) /users/:id/ /users/<id>/ /a/; /a/*,/b/* /^a
            /a/*;/b/* /a/;/b/ *.php;*.do /a/... /**/admin/* *preview=true*";
        for pattern in patterns.split_whitespace().chain(["/a/ /b/", "*.css, *.js", "/a/ "]) {
            for (setting, field) in [
                ("path = [{ glob = '_' }]", "path"),
                ("path = [{ prefix = '_' }]", "path"),
                ("credentials.paths = ['_']", "credentials.paths"),
                ("signed_urls.unsigned_prefixes = ['_']", "signed_urls.unsigned_prefixes"),
            ] {
                let more = setting.replace("'_'", &format!("'{pattern}'"));
                assert_eq!(find_fields(&more), [field], "{more}");
            }
        }
    }

    #[test]
    fn foreign_syntax_is_found_in_every_list_of_names() {
        for name in
            "^utm_ utm_.* a|b (a) a.+ id[0-9] a$ ~a $http_x $arg_v s?id {a} req.http.a".split(' ')
        {
            for list in ["query", "ignore", "headers", "cookies"] {
                let key = format!("key.{list} = ['{name}']");
                assert_eq!(find_fields(&key), ["key"], "{key}");
                assert_eq!(find_fields(&format!("[[path]]\nprefix = '/'\n{key}")), ["path"]);
            }
            let rights = format!("rights.credential_parameters = ['{name}']");
            assert_eq!(find_fields(&rights), ["rights"], "{rights}");
        }
        let plain = "key.ignore = ['utm_*', 'filter[*]', '$top', 'a.b', 'pk.**', 'a%7Cb']";
        assert_eq!(find_fields(plain), [""; 0]);
    }

    #[test]
    fn patterns_for_headers_and_slashes_around_cookies_are_found() {
        for (setting, field) in [
            ("request_headers.remove = ['X-Internal-*']", "request_headers"),
            ("response_headers.remove = ['^x-amz-']", "response_headers"),
            ("path = [{ prefix = '/', response_headers.remove = ['x-amz-*'] }]", "path"),
            ("cookies.bypass = ['/session/']", "cookies"),
        ] {
            assert_eq!(find_fields(setting), [field], "{setting}");
        }
    }

    #[test]
    fn every_character_can_be_written() {
        for (rule, path) in [
            ("glob = '*.*.*/download'", "/a/1.2.3/download"),
            ("glob = '/app.*.js'", "/app.1f.js"),
            ("glob = '*.tar.*'", "/a.tar.gz"),
            ("glob = '/.**'", "/.env"),
            ("glob = '/wiki/Shoal_(fish)*'", "/wiki/Shoal_(fish)"),
            ("prefix = '/c++/$metadata'", "/c++/$metadata"),
            ("prefix = '/%7Ba%7Cb%7D%5E'", "/{a|b}^"),
            (r"glob = '/\(shop\)/\[id\]/\:a.\+\$'", "/(shop)/[id]/:a.+$"),
            (r"prefix = '/a\*b'", "/a*b/c"),
        ] {
            let config = read_site(&format!("[[path]]\nbypass = true\n{rule}"));
            assert_eq!([find_void_patterns(&config), lint_site(&config)].concat(), [], "{rule}");
            let site = Sites::new(vec![config]).unwrap().get("a").unwrap();
            assert!(
                site.clone().for_target(path).bypass && !site.for_target("/other").bypass,
                "{rule}"
            );
        }
    }

    #[test]
    fn rules_that_an_earlier_glob_covers_are_found() {
        for (first, second, is_covered) in [
            ("glob = '*.php'", "glob = '/admin/*.php'", true),
            ("glob = '/*/admin/*'", "prefix = '/shop/admin/'", true),
            ("prefix = '/'", "glob = '*.php'", true),
            ("glob = '/admin/*.php'", "glob = '*.php'", false),
            ("glob = '*.php'", "prefix = '/a.php'", false),
            ("glob = '/*/a'", "glob = '*/a'", false),
        ] {
            let found = find_fields(&format!("path = [{{ {first} }}, {{ {second} }}]"));
            assert_eq!(found.len(), usize::from(is_covered), "{first}, {second}");
        }
    }
}
