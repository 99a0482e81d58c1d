//! PURE. The site settings that the builds of release 0.1 can read. They cannot be queried, so the
//! files beside this one list the settings of their API documents: a path per line, followed by its
//! values if it has a fixed set. These lists never change.

use serde_json::Value;
use shoal_proto::wire::v1;

/// A build of release 0.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Build {
    /// Commit 4948f7e, from before tiers had names.
    First,
    /// Commit 53f7af4, which reads everything that the first one reads.
    Last,
}

impl Build {
    fn settings(self) -> &'static str {
        match self {
            Self::First => include_str!("0.1-4948f7e.txt"),
            Self::Last => include_str!("0.1-53f7af4.txt"),
        }
    }

    /// Returns the first setting of these sites that this build cannot read.
    pub(super) fn find_unreadable(
        self,
        sites: &[v1::SiteDefinition],
    ) -> Option<v1::UnreadableSetting> {
        sites.iter().find_map(|site| {
            let field = self.find_below("", &serde_json::from_slice(&site.definition).ok()?)?;
            Some(v1::UnreadableSetting { site: site.name.clone(), field })
        })
    }

    /// `table` is the path of `value` followed by a dot, or empty for a whole site.
    fn find_below(self, table: &str, value: &Value) -> Option<String> {
        match value {
            Value::Array(items) => items.iter().find_map(|item| self.find_below(table, item)),
            Value::Object(keys) => {
                keys.iter().find_map(|(key, value)| self.find_at(format!("{table}{key}"), value))
            }
            _ => None,
        }
    }

    fn find_at(self, path: String, value: &Value) -> Option<String> {
        let table = format!("{path}.");
        if self.settings().lines().any(|line| line.starts_with(&table)) {
            return self.find_below(&table, value);
        }
        let is_listed = self.settings().lines().any(|line| {
            let (known, choices) = line.split_once(' ').unwrap_or((line, ""));
            let is_choice = || choices.split(' ').any(|choice| value == choice);
            known == path && (choices.is_empty() || is_choice())
        });
        (!is_listed).then_some(path)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_key_and_value_that_a_build_does_not_know_is_found() {
        let rule = json!({ "prefix": "/", "ttl": { "negative_s": { "404": 1 } } });
        for (site, first, last) in [
            (json!({ "hosts": ["a"], "parts": "all", "path": [rule] }), None, None),
            (json!({ "request_headers": { "set": { "any": "name" } } }), None, None),
            (json!({ "access": "origin" }), Some("access"), None),
            (json!({ "rights": { "later": [] } }), Some("rights"), Some("rights.later")),
            (json!({ "parts": "later" }), Some("parts"), Some("parts")),
            (
                json!({ "path": [{}, { "ttl": { "b": 1 } }] }),
                Some("path.ttl.b"),
                Some("path.ttl.b"),
            ),
        ] {
            let definition = site.to_string().into_bytes().into();
            let sites = [v1::SiteDefinition { definition, ..Default::default() }];
            let find = |build: Build| build.find_unreadable(&sites).map(|found| found.field);
            let found = (find(Build::First), find(Build::Last));
            assert_eq!((found.0.as_deref(), found.1.as_deref()), (first, last), "{site}");
        }
    }
}
