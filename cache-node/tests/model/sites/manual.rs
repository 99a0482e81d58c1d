//! What an operator who has read the manual expects of a site for a page's plain path.
//!
//! This module ignores unusual spellings, and does not decide what may be shared.

use serde_json::Value;

use super::plan::Login;
use crate::oracle::{SiteRules, matches_glob, strings};

/// A site as the cluster reports it, and the plain path of one page.
#[derive(Clone, Copy)]
pub(super) struct PageSettings<'a> {
    pub(super) site: &'a Value,
    pub(super) path: &'a str,
}

impl<'a> PageSettings<'a> {
    /// The path that selects the rule; empty if none applies. Some origins end a path at an encoded
    /// `?` or `#`, so a rule for `*.css` must not apply to `/account%23.css`. The rule of its
    /// folder still does, or any client could escape that rule.
    fn select_path(self) -> &'a str {
        let ends = ["%3F", "%23", "%EF%BC%9F"].into_iter().filter_map(|it| self.path.find(it));
        let truncated = &self.path[..ends.min().unwrap_or(self.path.len())];
        let site = SiteRules(self.site);
        let is_suffix = |rule: &Value| {
            rule["glob"].as_str().is_some_and(|it| !it.ends_with('*'))
                || strings(&rule["extensions"]).next().is_some()
        };
        match site.find_rule(self.path) {
            rule if rule == site.find_rule(truncated) => self.path,
            Some(rule) if is_suffix(rule) => truncated,
            _ => "",
        }
    }

    fn rule(self) -> &'a Value {
        SiteRules(self.site).find_rule(self.select_path()).unwrap_or(&Value::Null)
    }

    /// The rule's value of a key, or else the site's.
    pub(super) fn get(self, key: &str) -> &'a Value {
        SiteRules(self.site).for_path(self.select_path(), key)
    }

    /// Like [`Self::get`], for a key that a rule with its own origin does not inherit.
    fn get_for_origin(self, key: &str) -> &'a Value {
        if self.has_own_origin() { &self.rule()[key] } else { self.get(key) }
    }

    pub(super) fn has_own_origin(self) -> bool {
        self.rule()["origin"].is_string()
    }

    /// The path that the origin must receive.
    pub(super) fn map_path(self) -> String {
        let stripped =
            if self.rule()["strip_prefix"] == true { self.rule()["prefix"].as_str() } else { None };
        let rest = &self.path[stripped.map_or(0, |prefix| prefix.len() - 1)..];
        format!("{}{rest}", self.get_for_origin("origin_path").as_str().unwrap_or_default())
    }

    /// The `Host` that the origin must receive; `None` for its own address.
    pub(super) fn map_host(self, client_host: &'a str) -> Option<&'a str> {
        let rule = self.rule();
        let is_by_rule = rule["host_header"].is_string() || rule["origin_host"].is_string();
        let (choice, fixed) = if is_by_rule {
            (&rule["host_header"], &rule["origin_host"])
        } else {
            (&self.site["host_header"], self.get_for_origin("origin_host"))
        };
        if choice == "client" { Some(client_host) } else { fixed.as_str() }
    }

    /// The value that `request_headers` or `response_headers` gives to a header.
    pub(super) fn find_added_header(self, table: &str, name: &str) -> Option<&'a str> {
        let is_inherited = table == "response_headers" || !self.has_own_origin();
        let inherited = if is_inherited { self.site[table]["set"][name].as_str() } else { None };
        self.rule()[table]["set"][name].as_str().or(inherited)
    }

    pub(super) fn removes_header(self, table: &str, name: &str) -> bool {
        let lists = [self.site, self.rule()].map(|it| &it[table]["remove"]);
        lists.into_iter().flat_map(strings).any(|listed| listed == name)
    }

    pub(super) fn bypasses(self) -> bool {
        self.get("bypass") == true
    }

    /// A list that protects something: the rule's entries, and the site's unless the rule's list is empty.
    fn list_protections(self, table: &str, list: &str) -> [Vec<&'a str>; 2] {
        let own = &self.rule()[table][list];
        // Release 0.4 reports every key of a rule's `key`, also those that were not written.
        let is_complete = self.rule()[table].as_object().is_some_and(|it| it.len() >= 6);
        let is_dropped = !is_complete && own.as_array().is_some_and(Vec::is_empty);
        let inherited = strings(&self.site[table][list]).filter(|_| !is_dropped);
        [strings(own).collect(), inherited.collect()]
    }

    pub(super) fn lists_cookie(self, list: &str, name: &str) -> bool {
        let is_match = |glob: &str| {
            matches_glob(glob, name)
                || [("@analytics", "_ga"), ("@sessions", "session")].contains(&(glob, name))
        };
        let rule = &self.rule()["cookies"];
        let is_in = |table: &Value, list: &str| strings(&table[list]).any(is_match);
        if rule.is_null() {
            return is_in(&self.site["cookies"], list);
        }
        let is_named = |entry: &str| {
            strings(&rule["harmless"])
                .chain(strings(&self.rule()["key"]["cookies"]))
                .any(|it| it == entry)
        };
        let [_, inherited] = self.list_protections("cookies", list);
        let is_inherited = inherited.iter().any(|entry| is_match(entry) && !is_named(entry));
        let is_removed = is_in(rule, "drop") || (rule["keep"].is_array() && !is_in(rule, "keep"));
        is_in(rule, list)
            || match list {
                "bypass" => is_inherited && !is_removed,
                "drop" => is_inherited && !is_in(rule, "keep"),
                "keep" => rule["keep"].is_null() && (is_inherited || is_named(name)),
                _ => false,
            }
    }

    /// Whether the origin receives that cookie with a `GET` that has no other.
    pub(super) fn sends_cookie(self, name: &str) -> bool {
        let has_list = [self.site, self.rule()].iter().any(|it| it["cookies"]["keep"].is_array());
        let is_kept = self.bypasses() || !has_list || self.lists_cookie("keep", name);
        self.lists_cookie("bypass", name) || (is_kept && !self.lists_cookie("drop", name))
    }

    /// Whether the list `headers` or `cookies` of the cache key has that name.
    pub(super) fn has_in_key(self, list: &str, name: &str) -> bool {
        self.list_protections("key", list).concat().iter().any(|it| it.eq_ignore_ascii_case(name))
    }

    pub(super) fn has_parameter_in_key(self, name: &str) -> bool {
        let query = &self.get("key")["query"];
        let is_listed = query.is_null() || query == "all" || strings(query).any(|it| it == name);
        is_listed && !strings(&self.get("key")["ignore"]).any(|glob| matches_glob(glob, name))
    }

    /// Whether requests with that login bypass the cache.
    pub(super) fn bypasses_for(self, login: Login) -> bool {
        let is_listed = |list: &str, name: &str| {
            // The generated conditions on a value accept every token.
            let conditions = self.list_protections("bypass_if", list).concat();
            let mut names = conditions.into_iter().filter_map(|it| it.split('=').next());
            names.any(|glob| matches_glob(&glob.to_lowercase(), name))
        };
        self.bypasses()
            || match login {
                Login::Cookie => self.lists_cookie("bypass", "session"),
                Login::Header(name) => is_listed("headers", name),
                Login::Parameter(name) => is_listed("query", name),
                Login::Bearer | Login::Connection(_) => false,
            }
    }

    /// Whether the origin receives that login with a `GET`.
    pub(super) fn sends_login(self, login: Login) -> bool {
        match login {
            Login::Cookie => self.sends_cookie("session"),
            Login::Parameter(name) if self.get("key")["strip"] == true => {
                self.has_parameter_in_key(name) || self.bypasses_for(login)
            }
            _ => true,
        }
    }

    /// Whether the site has a setting that keeps the pages of users with that login apart.
    pub(super) fn separates_users(self, login: Login) -> bool {
        self.bypasses_for(login)
            || match login {
                Login::Cookie => self.has_in_key("cookies", "session"),
                Login::Header(name) => self.has_in_key("headers", name),
                Login::Parameter(name) => self.has_parameter_in_key(name),
                Login::Bearer | Login::Connection(_) => false,
            }
    }

    /// Whether `everyone_may_read` covers the page.
    pub(super) fn is_open_to_everyone(self) -> bool {
        let site = SiteRules(self.site);
        site.everyone_may_read() && site.opens_path(self.path) && !self.has_own_origin()
    }

    /// A key of `ttl`; 0 if it is not set.
    pub(super) fn read_ttl(self, key: &str) -> u64 {
        SiteRules(self.site).ttl(self.select_path())[key].as_u64().unwrap_or(0)
    }

    /// Whether `files` names the path. A page there gets no default lifetime.
    pub(super) fn is_file_path(self) -> bool {
        let files = self.get("files");
        let path = self.path.to_lowercase();
        strings(&files["extensions"]).any(|it| path.ends_with(&format!(".{it}")))
            || strings(&files["paths"]).any(|glob| matches_glob(glob, self.path))
    }

    pub(super) fn needs_signature(self) -> bool {
        let mut unsigned = strings(&self.site["signed_urls"]["unsigned_prefixes"]);
        is_signed(self.site) && !unsigned.any(|prefix| self.path.starts_with(prefix))
    }
}

pub(super) fn is_signed(site: &Value) -> bool {
    strings(&site["signed_urls"]["keys"]).next().is_some()
}

pub(super) fn trusts_proxies(site: &Value) -> bool {
    strings(&site["forwarded"]["trust"]).next().is_some()
}

pub(super) fn sends_forwarding_headers(site: &Value) -> bool {
    site["forwarded"]["send"].as_str().is_some_and(|send| send != "none")
}

pub(super) fn has_account(site: &Value) -> bool {
    site["credentials"]["secret"].as_str().is_some_and(|secret| !secret.is_empty())
}
