//! HTTP messages as plain values, and the rules for conditions and ranges of RFC 9110.

use bytes::Bytes;

/// Header lines in their order. Names are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeaderLines(pub(crate) Vec<(String, String)>);

impl HeaderLines {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// All lines of a header as one list.
    pub(crate) fn join(&self, name: &str) -> Option<String> {
        let values = self.0.iter().filter(|(own, _)| own == name).map(|(_, value)| value.clone());
        values.reduce(|list, value| format!("{list}, {value}"))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.remove(&[name]);
        self.0.push((name.to_owned(), value.into()));
    }

    /// Adds a member to a header's list, or a cookie to `Cookie`.
    pub(crate) fn append(&mut self, name: &str, member: &str) {
        let separator = if name == "cookie" { "; " } else { ", " };
        match self.0.iter_mut().rfind(|(own, _)| own == name) {
            Some((_, value)) => *value = format!("{value}{separator}{member}"),
            None => self.set(name, member),
        }
    }

    pub(crate) fn remove(&mut self, names: &[&str]) {
        self.0.retain(|(own, _)| !names.contains(&own.as_str()));
    }

    pub(crate) fn to_text(&self) -> String {
        self.0.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect()
    }
}

/// A request without a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WireRequest {
    pub(crate) method: String,
    /// Path and query.
    pub(crate) target: String,
    pub(crate) headers: HeaderLines,
}

pub(crate) const CONDITIONS: [&str; 4] =
    ["if-match", "if-none-match", "if-modified-since", "if-range"];

impl WireRequest {
    pub(crate) fn new(method: &str, target: &str) -> Self {
        let headers = HeaderLines::default();
        Self { method: method.to_owned(), target: target.to_owned(), headers }
    }

    pub(crate) fn path(&self) -> &str {
        path_in(&self.target)
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        parameters_in(&self.target).find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    pub(crate) fn add_parameter(&mut self, pair: &str) {
        self.target.push(if self.target.contains('?') { '&' } else { '?' });
        self.target.push_str(pair);
    }

    /// The target without the parameters whose names are `dropped`.
    pub(crate) fn target_without(&self, dropped: impl Fn(&str) -> bool) -> String {
        let mut kept = Self::new("", self.path());
        for (name, value) in parameters_in(&self.target).filter(|(name, _)| !dropped(name)) {
            kept.add_parameter(&format!("{name}={value}"));
        }
        kept.target
    }

    /// Whether it has neither a range nor a condition.
    pub(crate) fn is_plain(&self) -> bool {
        !self.headers.has("range") && !CONDITIONS.iter().any(|name| self.headers.has(name))
    }

    pub(crate) fn to_text(&self) -> String {
        format!("{} {} HTTP/1.1\r\n{}\r\n", self.method, self.target, self.headers.to_text())
    }
}

pub(crate) fn path_in(target: &str) -> &str {
    target.split_once('?').map_or(target, |(path, _)| path)
}

pub(crate) fn parameters_in(target: &str) -> impl Iterator<Item = (&str, &str)> {
    let query = target.split_once('?').map(|(_, query)| query);
    let pairs = query.into_iter().flat_map(|query| query.split('&'));
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// The authority of a URL, which is empty for a relative one, and its target.
pub(crate) fn split_url(url: &str) -> (&str, &str) {
    let Some(rest) = url.strip_prefix("http://") else { return ("", url) };
    rest.split_at(rest.find('/').unwrap_or(rest.len()))
}

/// The status of a connection that was closed without a response.
pub(crate) const NO_RESPONSE: u16 = 0;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WireResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderLines,
    pub(crate) body: Bytes,
    /// The body was truncated.
    pub(crate) truncated: bool,
}

impl WireResponse {
    pub(crate) fn new(status: u16, body: impl Into<Bytes>) -> Self {
        Self { status, body: body.into(), ..Self::default() }
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.set(name, value);
        self
    }

    /// The open and the closed range for the rest of a truncated body, if that ends after its file's first byte.
    pub(crate) fn list_resuming_ranges(&self) -> Option<[String; 2]> {
        let start: usize = match self.status {
            200 => 0,
            206 => self.headers.get("content-range")?.split([' ', '-']).nth(1)?.parse().ok()?,
            _ => return None,
        };
        let offset = start + self.body.len();
        let length = self.headers.get("content-length").and_then(|it| it.parse::<usize>().ok());
        let last = length.and_then(|length| (start + length).checked_sub(1));
        let last = last.map(|last| last.to_string()).unwrap_or_default();
        (self.truncated && offset > 0)
            .then(|| [format!("bytes={offset}-"), format!("bytes={offset}-{last}")])
    }

    pub(crate) fn is_redirect(&self) -> bool {
        matches!(self.status, 301 | 302 | 303 | 307 | 308)
    }

    /// Whether Shoal's `Cache-Status` contains that text.
    pub(crate) fn reports(&self, text: &str) -> bool {
        self.headers.get("cache-status").is_some_and(|status| status.contains(text))
    }

    /// Whether Shoal forwarded the origin's response without storing it.
    pub(crate) fn is_passed(&self) -> bool {
        self.reports("detail=pass") || self.reports("cacheable by GET")
    }

    /// Turns a 200 into a 412 or a 304 if the request's conditions demand it (RFC 9110, 13.2.2).
    pub(crate) fn apply_conditions(mut self, request: &HeaderLines) -> Self {
        let etag = self.headers.get("etag");
        if self.status != 200 {
            return self;
        }
        if request.get("if-match").is_some_and(|wanted| !matches_strongly(wanted, etag)) {
            return Self::new(412, "the origin's 412\n");
        }
        let unchanged = match (request.get("if-none-match"), request.get("if-modified-since")) {
            (Some(known), _) => {
                known.split(", ").any(|it| etag.map(opaque_tag) == Some(opaque_tag(it)))
            }
            // The dates of the world differ only in their seconds, so they sort as text.
            (None, Some(since)) => self.headers.get("last-modified").is_some_and(|at| at <= since),
            (None, None) => false,
        };
        if unchanged {
            self.status = 304;
            self.body = Bytes::new();
        }
        self
    }

    /// Turns a 200 into a 206 or a 416 if the request has a single range that applies.
    pub(crate) fn apply_range(mut self, request: &HeaderLines) -> Self {
        let bounds = request.get("range").and_then(|it| it.strip_prefix("bytes=")?.split_once('-'));
        let same_version = request.get("if-range").is_none_or(|known| {
            matches_strongly(known, self.headers.get("etag"))
                || Some(known) == self.headers.get("last-modified")
        });
        let (Some((first, last)), 200, true) = (bounds, self.status, same_version) else {
            return self;
        };
        let length = self.body.len();
        let (start, end) = match (first.parse::<usize>(), last.parse::<usize>()) {
            (Ok(first), Ok(last)) => (first, length.min(last.saturating_add(1))),
            (Ok(first), Err(_)) if last.is_empty() => (first, length),
            (Err(_), Ok(suffix)) => (length.saturating_sub(suffix), length),
            _ => return self,
        };
        if start >= end {
            return Self::new(416, "").with("content-range", format!("bytes */{length}"));
        }
        self.status = 206;
        self.body = self.body.slice(start..end);
        self.with("content-range", format!("bytes {start}-{}/{length}", end - 1))
    }
}

fn opaque_tag(etag: &str) -> &str {
    etag.trim_start_matches("W/")
}

fn matches_strongly(wanted: &str, etag: Option<&str>) -> bool {
    !wanted.starts_with("W/") && Some(wanted) == etag
}
