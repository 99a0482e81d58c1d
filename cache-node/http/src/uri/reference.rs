//! PURE. Splits and resolves URI references (RFC 3986 section 5), such as the value of `Location`.

use http::uri::Scheme;

use super::address::OriginUrl;

/// Splits a reference (RFC 3986 section 4.2) into scheme, authority, and path with query.
pub(crate) fn split_reference(reference: &str) -> (Option<&str>, Option<&str>, &str) {
    let reference = reference.split('#').next().unwrap_or_default();
    let is_scheme = |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let scheme = reference.split_once("://").map(|(scheme, _)| scheme).filter(is_scheme);
    let rest = scheme.map_or(reference, |scheme| &reference[scheme.len() + 1..]);
    let Some(rest) = rest.strip_prefix("//") else { return (None, None, rest) };
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    (scheme, Some(authority), path)
}

/// Resolves a reference without scheme and authority against the target `base` (RFC 3986 section 5.2).
pub(crate) fn relative(reference: &str, base: &str) -> String {
    if reference.starts_with('/') {
        return reference.to_owned();
    }
    let path = base.split('?').next().unwrap_or(base);
    match reference.chars().next() {
        None => base.to_owned(),
        Some('?') => format!("{path}{reference}"),
        Some(_) => merge(path, reference),
    }
}

/// Removes the default port of `scheme`.
pub(crate) fn without_default_port<'a>(authority: &'a str, scheme: &Scheme) -> &'a str {
    let port = if *scheme == Scheme::HTTPS { ":443" } else { ":80" };
    authority.strip_suffix(port).unwrap_or(authority)
}

/// Resolves a relative path against `base` (RFC 3986 sections 5.2.3 and 5.2.4).
fn merge(base: &str, reference: &str) -> String {
    let (path, query) = match reference.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (reference, None),
    };
    let folder = base.rsplit_once('/').map_or("", |(folder, _)| folder);
    let mut segments: Vec<&str> = folder.split('/').skip(1).collect();
    let mut named = path.split('/').peekable();
    while let Some(segment) = named.next() {
        let last = named.peek().is_none();
        match segment {
            ".." => drop(segments.pop()),
            "." => {}
            _ => segments.push(segment),
        }
        if last && matches!(segment, "." | "..") {
            segments.push("");
        }
    }
    let query = query.map_or(String::new(), |query| format!("?{query}"));
    format!("/{}{query}", segments.join("/"))
}

/// Where a request goes.
#[derive(Clone, PartialEq, Eq)]
pub struct RequestDestination {
    /// The host, unless it is one of the site's own origins.
    pub other_host: Option<OriginUrl>,
    /// Path and query, which may contain a signature.
    pub target: String,
}

impl std::fmt::Debug for RequestDestination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequestDestination")
            .field("other_host", &self.other_host)
            .finish_non_exhaustive()
    }
}
