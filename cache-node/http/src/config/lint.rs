//! PURE. Finds settings that are valid but have no effect, or not the intended one. They are
//! refused in new input; sites that are already stored keep working.

use http::HeaderName;

use super::access::Access;
use super::cache_options::KeyConfig;
use super::client_credentials::IdentityRules;
use super::deny_rules::split_lists;
use super::errors::SiteError;
use super::path_rules::read_paths;
use super::site_config::{PathConfig, SiteConfig};
use crate::uri::pattern::PathPattern;

/// What is wrong with a value, and what to write instead.
type Lint = (String, &'static str);

/// Returns an error for each ineffective setting of a site.
pub fn lint_site(config: &SiteConfig) -> Vec<SiteError> {
    let error = |field, (value, remedy): Lint| SiteError {
        site: config.name.clone(),
        field,
        value,
        remedy,
    };
    let own = key_faults(&config.key).into_iter().map(|fault| error("key", fault));
    let keys = config.path.iter().filter_map(|rule| rule.key.as_ref());
    let keys = keys.flat_map(|key| key_faults(&key.to_own()));
    let hidden = split_lists(&config.path).into_iter().flat_map(|list| hidden_rules(&list));
    let rules = config.path.iter().filter_map(prefix_fault).chain(hidden);
    own.chain(keys.chain(rules).map(|fault| error("path", fault))).collect()
}

/// The warnings about settings that are often mistakes, but that a site may also have on purpose.
pub fn list_site_warnings(config: &SiteConfig) -> Vec<String> {
    warn_of_missing_address(config).into_iter().chain(warn_of_probes(config)).collect()
}

/// The reasons for which `ttl.min_s` saves fewer probes than it seems to.
pub fn warn_of_probes(config: &SiteConfig) -> Vec<String> {
    const PER_VISITOR: &str = "despite ttl.min_s, each new client address or Referer that the origin \
        gets costs a probe, since the origin may refuse it. If it never does, list those headers, as in \
        rights.harmless_headers = [\"referer\", \"x-forwarded-for\", \"cf-*\"]";
    let of_rules = config.path.iter().filter_map(|rule| rule.ttl.as_ref()?.min_s);
    let min_s = of_rules.chain(config.ttl.min_s).max().unwrap_or(0);
    let remember_s = config.rights.remember_s;
    let mut warnings = Vec::new();
    // `remember_s = 0` asks for a probe with every request.
    if config.access != Access::Origin || min_s == 0 || remember_s == 0 {
        return warnings;
    }
    if min_s > remember_s {
        warnings.push(format!(
            "ttl.min_s = {min_s} saves probes for only {remember_s} s: raise rights.remember_s if \
             revoked access may keep working for longer, or lower ttl.min_s"
        ));
    }
    let rules = IdentityRules::read(&config.rights).unwrap_or_default();
    let is_undecided = |name: &HeaderName| rules.is_identity(name) && !rules.is_login(name);
    let usual = ["referer", "x-forwarded-for"].map(HeaderName::from_static);
    if config.preset.is_none() && usual.iter().any(is_undecided) {
        warnings.push(PER_VISITOR.to_owned());
    }
    warnings.iter().map(|warning| format!("site {:?}: {warning}", config.name)).collect()
}

/// A warning if the site's origin takes visitors for the node.
fn warn_of_missing_address(config: &SiteConfig) -> Option<String> {
    if config.bypass || config.access == Access::Origin {
        return None;
    }
    Some(format!("site {:?}: {}", config.name, config.forwarded.find_missing_address()?))
}

fn key_faults(key: &KeyConfig) -> Vec<Lint> {
    const LIST: &str = "write each name in quotes of its own: [\"v\", \"lang\"]";
    const NAMES: &str = "write whole names; only `ignore` has patterns with '*'";
    const REGEX: &str = "write whole names of cookies, not regular expressions: [\"a\", \"b\"]";
    const MARK: &str = "write the name without '?'";
    let query = key.query.names();
    let all = [query, &key.ignore, &key.headers, &key.cookies].into_iter().flatten();
    let lists = all.filter(|name| name.contains(',')).map(|name| (name, LIST));
    let exact = [query, &key.headers, &key.cookies].into_iter().flatten();
    let patterns = exact.filter(|name| name.contains('*')).map(|name| (name, NAMES));
    let parameters = query.iter().chain(&key.ignore);
    let marks = parameters.filter(|name| name.starts_with('?')).map(|name| (name, MARK));
    let is_regex =
        |name: &&String| name.starts_with('^') || name.ends_with('$') || name.contains(['|', '\\']);
    let regexes = key.cookies.iter().filter(is_regex).map(|name| (name, REGEX));
    let found = lists.chain(patterns).chain(marks).chain(regexes);
    found.map(|(name, remedy)| (name.clone(), remedy)).collect()
}

/// A prefix with an asterisk matches only paths that contain one.
fn prefix_fault(rule: &PathConfig) -> Option<Lint> {
    let prefix = rule.prefix.as_ref().filter(|prefix| prefix.replace("\\*", "").contains('*'))?;
    Some((
        prefix.clone(),
        "write the prefix without '*', `glob` for a pattern, or '\\*' for an asterisk",
    ))
}

/// Finds rules that never apply, because the first matching rule wins and an earlier rule covers
/// their paths.
fn hidden_rules(rules: &[PathConfig]) -> Vec<Lint> {
    const REMEDY: &str = "an earlier rule applies to all of these paths; put this one before it";
    let mut earlier: Vec<PathPattern> = Vec::with_capacity(rules.len());
    let mut hidden = Vec::new();
    // Rules with other faults are reported elsewhere.
    for paths in rules.iter().filter_map(|rule| read_paths(rule).ok()) {
        if earlier.iter().any(|before| before.covers(&paths)) {
            hidden.push((paths.pattern().to_owned(), REMEDY));
        }
        earlier.push(paths);
    }
    hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(more: &str) -> Vec<(&'static str, String)> {
        let text = format!("name = \"a\"\nhosts = [\"a\"]\norigin = \"http://o\"\n{more}");
        let found = lint_site(&toml::from_str(&text).unwrap());
        assert!(found.iter().all(|fault| fault.site == "a" && !fault.remedy.is_empty()));
        found.into_iter().map(|fault| (fault.field, fault.value)).collect()
    }

    #[test]
    fn ineffective_settings_are_reported() {
        for (more, field, value) in [
            ("key = { query = [\"v,lang\"] }", "key", "v,lang"),
            ("key = { query = [\"v\", \"utm_*\"] }", "key", "utm_*"),
            ("key = { query = [\"?v\"] }", "key", "?v"),
            ("key = { ignore = [\"utm_*,fbclid\"] }", "key", "utm_*,fbclid"),
            ("key = { headers = [\"x-*\"] }", "key", "x-*"),
            ("key = { cookies = [\"a, b\"] }", "key", "a, b"),
            ("key = { cookies = [\"a|b\"] }", "key", "a|b"),
            ("path = [{ prefix = \"/a\", key = { query = [\"v,w\"] } }]", "path", "v,w"),
            ("path = [{ prefix = \"/o/1*\" }]", "path", "/o/1*"),
            ("path = [{ prefix = \"/\" }, { prefix = \"/private/\" }]", "path", "/private/"),
            ("path = [{ glob = \"*\" }, { glob = \"*.iso\" }]", "path", "*.iso"),
            ("path = [{ glob = \"/a*\" }, { prefix = \"/ab\" }]", "path", "/ab"),
            ("path = [{ prefix = \"/a\" }, { prefix = \"/%61b\" }]", "path", "/ab"),
        ] {
            assert_eq!(faults(more), [(field, value.to_owned())], "{more}");
        }
    }

    #[test]
    fn effective_settings_are_accepted() {
        for more in [
            "",
            "key = { query = [\"v\", \"lang\"], ignore = [\"utm_*\"], cookies = [\"a\"] }",
            "path = [{ prefix = \"/private/\" }, { prefix = \"/\" }]",
            "path = [{ glob = \"/a*.js\" }, { prefix = \"/ab\" }, { glob = \"/a*\" }]",
            "path = [{ glob = \"/a\" }, { prefix = \"/a\" }]",
        ] {
            assert_eq!(faults(more), [], "{more}");
        }
    }
}
