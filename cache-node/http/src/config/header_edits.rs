//! PURE. The headers that a site sets or removes in requests and responses.
//!
//! Invariant: changes that could break a message are refused.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::errors::InvalidSetting;
use super::lists::{LIST_MAX, header_name};
use crate::message::hop::may_change;

/// Headers to set and to remove.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct HeadersConfig {
    /// Headers to set, replacing existing ones.
    pub set: BTreeMap<String, String>,
    /// Headers to remove.
    pub remove: Vec<String>,
}

/// Validated header changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderEdits {
    pub(crate) set: Vec<(HeaderName, HeaderValue)>,
    pub(crate) remove: Vec<HeaderName>,
    /// Lines that are added beside those of the same name.
    pub(crate) append: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderEdits {
    /// Applies the changes.
    pub fn apply(&self, headers: &mut HeaderMap) {
        self.apply_selected(headers, |_, _| true);
    }

    /// Applies the changes to a response. An error gets no lifetime that is meant for content.
    pub fn apply_to_response(&self, status: StatusCode, headers: &mut HeaderMap) {
        let is_error = status.is_client_error() || status.is_server_error();
        self.apply_selected(headers, |name, value| !(is_error && grants_lifetime(name, value)));
    }

    /// Whether the changes give a response a lifetime in browsers or other caches.
    pub fn set_lifetime(&self) -> bool {
        self.set.iter().any(|(name, value)| grants_lifetime(name, value))
    }

    fn apply_selected(
        &self,
        headers: &mut HeaderMap,
        is_set: impl Fn(&HeaderName, &HeaderValue) -> bool,
    ) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in self.set.iter().filter(|(name, value)| is_set(name, value)) {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.append {
            headers.append(name, value.clone());
        }
    }

    /// Whether a header is set that `other` does not set to the same value.
    pub(crate) fn sets_more_than(&self, other: &Self) -> bool {
        self.set.iter().any(|line| !other.set.contains(line))
    }

    /// The headers that are set or removed.
    pub(crate) fn names(&self) -> impl Iterator<Item = &HeaderName> {
        self.set.iter().map(|(name, _)| name).chain(&self.remove)
    }

    /// Whether the header is set or removed, so that its original value is never sent.
    pub(crate) fn changes(&self, name: &HeaderName) -> bool {
        self.names().any(|changed| changed == name)
    }

    /// The headers that are set or removed, unless `other` changes them in the same way.
    pub(crate) fn list_differences(&self, other: &Self) -> impl Iterator<Item = &HeaderName> {
        let is_same = |name| other.changes(name) && other.find_value(name) == self.find_value(name);
        self.names().filter(move |name| !is_same(name))
    }

    fn find_value(&self, name: &HeaderName) -> Option<&HeaderValue> {
        self.set.iter().find(|(set, _)| set == name).map(|(_, value)| value)
    }

    /// Removes a header, overriding any edit that sets it.
    pub(crate) fn add_removal(&mut self, name: &HeaderName) {
        self.set.retain(|(set, _)| set != name);
        if !self.changes(name) {
            self.remove.push(name.clone());
        }
    }
}

/// Whether a response header lets browsers or other caches keep the response.
fn grants_lifetime(name: &HeaderName, value: &HeaderValue) -> bool {
    let name = name.as_str();
    let value = value.to_str().unwrap_or_default().to_ascii_lowercase();
    let is_for_caches = name.ends_with("cache-control")
        || matches!(name, "edge-control" | "expires" | "surrogate-control" | "x-accel-expires");
    is_for_caches
        && !value.contains("no-store")
        && (value.contains(|it| matches!(it, '1'..='9'))
            || value.contains("immutable")
            || value.contains("public"))
}

pub(crate) fn read_edits(config: &HeadersConfig) -> Result<HeaderEdits, InvalidSetting> {
    const WRITE: &str = "write names of headers that neither frame messages, nor belong to one \
                         connection, nor say which range or version is meant, at most 64";
    const WRITE_HOST: &str =
        "to choose the Host that the origin gets, write origin_host, or host_header = \"client\"";
    const WRITE_VALUE: &str =
        "write the value of this header without line breaks or other control characters";
    let name = |text: &String| {
        let name = header_name(text).filter(may_change);
        let is_host = text.eq_ignore_ascii_case("host");
        name.ok_or_else(|| (text.clone(), if is_host { WRITE_HOST } else { WRITE }))
    };
    if config.set.len() + config.remove.len() > LIST_MAX {
        return Err((format!("{} headers", config.set.len() + config.remove.len()), WRITE));
    }
    let mut edits = HeaderEdits::default();
    for (text, value) in &config.set {
        // The value itself may be a credential for the origin.
        let invalid = |_| (format!("set.{text} = (not shown)"), WRITE_VALUE);
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(invalid)?;
        edits.set.push((name(text)?, value));
    }
    edits.remove = config.remove.iter().map(name).collect::<Result<_, _>>()?;
    Ok(edits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_edits_that_break_a_message_are_refused() {
        let set = |name: &str, value: &str| HeadersConfig {
            set: [(name.to_owned(), value.to_owned())].into(),
            remove: vec![],
        };
        assert!(read_edits(&set("X-A", "b c")).is_ok());
        assert!(read_edits(&set("X-A", "Zürich")).is_ok());
        for (name, value) in [
            ("Content-Length", "1"),
            ("transfer-encoding", "x"),
            ("Range", "bytes=0-1"),
            ("If-None-Match", "*"),
            ("a b", "x"),
            ("x", "a\r\nb: c"),
        ] {
            assert!(read_edits(&set(name, value)).is_err(), "{name}: {value:?}");
        }
        let mut headers = HeaderMap::new();
        headers.insert("x-a", HeaderValue::from_static("old"));
        headers.insert("server", HeaderValue::from_static("old"));
        let mut config = set("X-A", "new");
        config.remove.push("Server".to_owned());
        read_edits(&config).unwrap().apply(&mut headers);
        assert_eq!((&headers["x-a"], headers.len()), (&HeaderValue::from_static("new"), 1));
    }
}
