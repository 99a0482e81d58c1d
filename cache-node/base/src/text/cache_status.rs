//! PURE. Reads `Cache-Status` (RFC 9211): the caches that handled a request, the one nearest to the
//! client last. Malformed members are skipped.

use schemars::JsonSchema;
use serde::Serialize;

/// Most list members, and most parameters of each.
const MEMBERS_MAX: usize = 32;
const PARAMETERS_MAX: usize = 32;

/// One cache's entry in the header.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "CacheStatus")]
pub struct CacheStatusEntry {
    /// The cache's name.
    pub cache: String,
    /// The cache served a stored response.
    pub hit: bool,
    /// Why the request was forwarded, such as `uri-miss`; null when it was not.
    pub fwd: Option<String>,
    /// The status of the response to the forwarded request.
    pub fwd_status: Option<u16>,
    /// Seconds of freshness left; negative when stale.
    pub ttl: Option<i64>,
    /// The cache stored the response to the forwarded request.
    pub stored: bool,
    /// The request waited for a fetch that another request had started.
    pub collapsed: bool,
    /// Shoal: the source (`memory`, `disk`, `peer`, `origin`, `pass`), or why Shoal generated the
    /// response.
    pub detail: Option<String>,
}

/// Parses the field's value, with several lines joined.
pub fn read(text: &str) -> Vec<CacheStatusEntry> {
    let mut rest = Some(text);
    let members = std::iter::from_fn(|| {
        let text = rest?;
        let first = split(text, ',').next()?;
        let entry = parse_member(first);
        // The quotes of a malformed member may be open, so it ends at its first comma.
        let end = if entry.is_some() { Some(first.len()) } else { text.find(',') };
        rest = end.and_then(|end| text.get(end + 1..));
        Some(entry)
    });
    members.take(MEMBERS_MAX).flatten().collect()
}

/// Splits a text at `separator`, except within quotes.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut quoted = false;
    let mut escaped = false;
    text.split(move |c: char| {
        let ends = c == separator && !quoted;
        quoted ^= c == '"' && !escaped;
        escaped = c == '\\' && quoted && !escaped;
        ends
    })
}

fn parse_member(text: &str) -> Option<CacheStatusEntry> {
    let mut parameters = split(text, ';').map(str::trim);
    let mut entry =
        CacheStatusEntry { cache: parse_value(parameters.next()?)?, ..CacheStatusEntry::default() };
    for parameter in parameters.take(PARAMETERS_MAX) {
        match parameter.split_once('=') {
            Some((name, value)) => entry.set(name, Some(parse_value(value)?)),
            None => entry.set(parameter, None),
        }
    }
    Some(entry)
}

impl CacheStatusEntry {
    fn set(&mut self, name: &str, value: Option<String>) {
        let flag = || value.as_deref().is_none_or(|value| value == "?1");
        let number = || value.as_deref().and_then(|value| value.parse().ok());
        match name {
            "hit" => self.hit = flag(),
            "stored" => self.stored = flag(),
            "collapsed" => self.collapsed = flag(),
            "ttl" => self.ttl = number(),
            "fwd-status" => self.fwd_status = number().and_then(|n| u16::try_from(n).ok()),
            "fwd" => self.fwd = value,
            "detail" => self.detail = value,
            _ => {}
        }
    }
}

/// Parses a token, number, boolean, byte sequence or string; `None` if it is malformed.
fn parse_value(text: &str) -> Option<String> {
    let Some(quoted) = text.strip_prefix('"') else {
        let plain = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~:/?@".contains(c);
        let is_valid = |c: char| plain(c) || (c == '=' && text.starts_with(':'));
        return (!text.is_empty() && text.chars().all(is_valid)).then(|| text.to_owned());
    };
    let mut read = String::new();
    let mut escaped = false;
    for c in quoted.strip_suffix('"')?.chars() {
        match c {
            '\\' if !escaped => escaped = true,
            '"' if !escaped => return None,
            _ => {
                read.push(c);
                escaped = false;
            }
        }
    }
    (!escaped).then_some(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_read_in_order() {
        let text = "\"CDN, one\"; hit; ttl=-3, shoal; fwd=uri-miss; fwd-status=200; stored; \
                    collapsed=?1;detail=\"no \\\"use\\\"\"";
        let all = read(text);
        assert_eq!((all[0].cache.as_str(), all[0].hit, all[0].ttl), ("CDN, one", true, Some(-3)));
        let shoal = &all[1];
        assert_eq!((shoal.fwd.as_deref(), shoal.fwd_status), (Some("uri-miss"), Some(200)));
        assert!(shoal.stored && shoal.collapsed && !shoal.hit);
        assert_eq!(shoal.detail.as_deref(), Some("no \"use\""));
    }

    #[test]
    fn malformed_members_are_skipped() {
        for text in ["", ",", "=", "\"open", ";hit"] {
            assert_eq!(read(text), [], "{text}");
        }
        assert_eq!(read("a; hit, \"open").len(), 1);
        let all = read("a; key=:YQ==:, HIT from b, shoal; hit");
        assert_eq!(all.iter().map(|it| it.cache.as_str()).collect::<Vec<_>>(), ["a", "shoal"]);
        for own in ["shoal; hit", "shoal; detail=\"a, b\""] {
            assert_eq!(read(&format!("a; detail=\"open, {own}")), read(own));
        }
        assert_eq!(read("a; ttl=x; fwd-status=99999")[0].ttl, None);
        assert_eq!(read(&"a,".repeat(1_000)).len(), MEMBERS_MAX);
    }
}
