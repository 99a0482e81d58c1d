//! Turns the fields of a line into a request, in the same way for all formats (PURE).

use std::hash::BuildHasher;

use foldhash::quality::FixedState;

use super::extent::{LoggedKind, LoggedResponse};
use super::fields::{FieldValues, LogField};

/// Larger numbers are no sizes of responses: 256 TiB.
const BYTES_MAX: u64 = 1 << 48;

/// One request of a log or a table. Its buffers are reused for all lines.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LoggedRequest {
    pub(crate) at_s: Option<f64>,
    pub(crate) method: String,
    /// In lower case and without a port; empty if the log has none.
    pub(crate) host: String,
    /// Path and query, or the ID in a table.
    pub(crate) target: String,
    /// 0 if the client got no response.
    pub(crate) status: u16,
    pub(crate) response: LoggedResponse,
    /// The response's `Cache-Control`; empty if it is unknown.
    pub(crate) cache_control: String,
    /// Equal for the rotated files of one log.
    pub(crate) series: u16,
}

impl LoggedRequest {
    /// Whether the method is `GET` or `HEAD`.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.method.as_str(), "GET" | "HEAD") && !self.target.is_empty()
    }

    /// Whether the response carries or confirms an object's content.
    pub(crate) fn is_content(&self) -> bool {
        matches!(self.status, 200 | 203 | 206 | 304)
    }

    /// Sets everything except the time; `None` if the fields describe no request.
    pub(super) fn fill(&mut self, values: &FieldValues) -> Option<()> {
        if !has_url(values) || !values.has(LogField::Bytes) {
            return None;
        }
        self.status = match values.text(LogField::Status) {
            _ if !values.has(LogField::Status) => 200,
            "" | "-1" => 0,
            status => strip_zero_fraction(status).parse().ok().filter(|status| *status < 1000)?,
        };
        self.fill_url(values);
        values.text(LogField::CacheControl).clone_into(&mut self.cache_control);
        let (first, total) = parse_range(values.text(LogField::Range));
        let kind = match (self.status, first) {
            _ if self.method == "HEAD" => LoggedKind::Head,
            (304, _) => LoggedKind::NotModified,
            (206, Some(first)) => LoggedKind::Range { first },
            (206, None) => LoggedKind::UnplacedRange { client: hash_client(values) },
            _ => LoggedKind::Whole,
        };
        let bytes = match values.text(LogField::Bytes) {
            "" => 0,
            bytes => parse_bytes(bytes)?,
        };
        let size_bytes = total.or_else(|| parse_bytes(values.text(LogField::Size))).unwrap_or(0);
        self.response = LoggedResponse { kind, bytes, size_bytes };
        Some(())
    }

    fn fill_url(&mut self, values: &FieldValues) {
        let (field, method, url) = find_url(values);
        first_present([values.text(LogField::Method), method, "GET"]).clone_into(&mut self.method);
        let (host, target) = split_url(url);
        target.clone_into(&mut self.target);
        if !host.is_empty() && !target.starts_with('/') {
            self.target.insert(0, '/');
        }
        let query = values.text(LogField::Query).trim_start_matches('?');
        // A request line is complete, and a query beside it may be rewritten.
        if !query.is_empty() && !target.contains('?') && field != LogField::Request {
            self.target.extend(["?", query]);
        }
        if self.target.contains("\\x") {
            self.target = convert_escapes(&self.target);
        }
        let host = find_host(values, (field, host)).map_or("", |(_, host)| host);
        strip_port(host).clone_into(&mut self.host);
        self.host.make_ascii_lowercase();
    }
}

pub(super) fn has_url(values: &FieldValues) -> bool {
    [LogField::Url, LogField::Path, LogField::Request].iter().any(|it| values.has(*it))
}

/// Whether a CDN marks the line as its own request, such as one to a shield or from a Worker.
pub(super) fn is_own_request(values: &FieldValues) -> bool {
    let is_true = |text: &str| text == "1" || text.eq_ignore_ascii_case("true");
    let sender = values.text(LogField::Sender);
    !(matches!(sender, "" | "eyeball") || is_true(sender))
        || is_true(values.text(LogField::Subrequest))
}

/// The field that has the URL, the method of a request line, and the URL.
pub(super) fn find_url(values: &FieldValues) -> (LogField, &str, &str) {
    let (method, requested) = split_request_line(values.text(LogField::Request));
    let is_requested = requested.starts_with('/') || !split_url(requested).0.is_empty();
    let field = match (values.text(LogField::Url), values.text(LogField::Path)) {
        ("", "") if values.has(LogField::Request) => return (LogField::Request, method, requested),
        ("", _) if is_requested => return (LogField::Request, method, requested),
        ("", _) if values.has(LogField::Path) => LogField::Path,
        _ => LogField::Url,
    };
    let url = values.text(field);
    let is_line = !url.starts_with('/') && url.contains(" /");
    let (method, url) = if is_line { split_request_line(url) } else { (method, url) };
    (field, method, url)
}

/// The host and its field. `authority` is that of the URL, with the URL's field.
pub(super) fn find_host<'a>(
    values: &'a FieldValues,
    authority: (LogField, &'a str),
) -> Option<(LogField, &'a str)> {
    let candidates = [
        (LogField::Host, values.text(LogField::Host)),
        (LogField::Prefix, find_virtual_host(values.text(LogField::Prefix))),
        authority,
        (LogField::Path, split_url(values.text(LogField::Path)).0),
    ];
    candidates.into_iter().find(|(_, host)| !host.is_empty())
}

/// The method and the URL. Some of Fastly's formats have only the method under `request`.
fn split_request_line(line: &str) -> (&str, &str) {
    match line.split_once(' ') {
        Some((method, rest)) => (method, rest.rsplit_once(' ').map_or(rest, |it| it.0)),
        None if line.contains('/') => ("", line),
        None => (line, ""),
    }
}

/// Converts `\xC3`, which nginx and Apache log for a raw byte, to `%C3`.
fn convert_escapes(target: &str) -> String {
    let mut pieces = target.split("\\x");
    let mut converted = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_at_checked(2) {
            Some((digits, rest)) if digits.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                converted.extend(["%", digits.to_ascii_uppercase().as_str(), rest]);
            }
            _ => converted.extend(["\\x", piece]),
        }
    }
    converted
}

fn first_present(texts: [&str; 3]) -> &str {
    texts.into_iter().find(|text| !text.is_empty()).unwrap_or_default()
}

/// Data frames export whole numbers as `200.0` if their column has a gap.
fn strip_zero_fraction(text: &str) -> &str {
    text.strip_suffix(".0").unwrap_or(text)
}

fn parse_bytes(text: &str) -> Option<u64> {
    strip_zero_fraction(text).parse().ok().filter(|bytes| *bytes <= BYTES_MAX)
}

/// Splits a URL into its authority, without a login, and the rest. A path has an empty authority.
pub(crate) fn split_url(url: &str) -> (&str, &str) {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let Some(rest) = rest else { return ("", url) };
    let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    (authority.rsplit('@').next().unwrap_or(authority), target)
}

pub(super) fn strip_port(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((host, port))
            if port.parse::<u16>().is_ok() && (host.ends_with(']') || !host.contains(':')) =>
        {
            host
        }
        _ => address,
    }
}

/// The host in `HOST[:PORT] CLIENT - USER`; empty if there is none. A proxy's address, a syslog
/// prefix or a one-letter tag may appear in the same position.
fn find_virtual_host(prefix: &str) -> &str {
    let host = strip_port(prefix.split_ascii_whitespace().nth_back(3).unwrap_or_default());
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        && host.bytes().any(|byte| byte.is_ascii_alphabetic());
    if is_name && host.len() > 1 { host } else { "" }
}

fn hash_client(values: &FieldValues) -> u64 {
    let in_prefix = values.text(LogField::Prefix).split_ascii_whitespace().nth_back(2);
    let first_hop = values.text(LogField::Client).split(',').next().unwrap_or_default();
    let client = in_prefix.or(first_hop.rsplit(' ').next()).unwrap_or_default();
    FixedState::default().hash_one(strip_port(client))
}

/// The first offset and the object's size in `bytes 5-9/100`, `bytes=5-9` or `5`.
fn parse_range(text: &str) -> (Option<u64>, Option<u64>) {
    let text = text.strip_prefix("bytes").unwrap_or(text).trim_start_matches([' ', '=']);
    let total = text.split_once('/').and_then(|(_, total)| parse_bytes(total));
    (text.split('-').next().and_then(parse_bytes), total)
}
