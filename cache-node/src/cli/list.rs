//! Lists of URLs from arguments, a file or standard input. Comments and blank lines are accepted.
//!
//! Invariants: the whole list is read and checked, here and by the called member, before any entry
//! is acted on; every error names its file, line and text; no message shows a password or
//! the token of a URL.

use std::io::{self, IsTerminal};
use std::path::Path;

use http::{Method, Uri};
use serde::Deserialize;
use serde_json::Value;
use shoal_base::input::{self, STANDARD_INPUT};
use shoal_http::names::redact_message;

use super::control::{ControlArgs, refusal_error};
use super::exit::CliError;
use crate::admin::ControlError;

/// Longest list that is read, in bytes.
const LIST_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Most errors that are printed; further ones are only counted.
const FAULTS_MAX: usize = 1_000;
/// Most bytes of entries per call: half of the limit for a call's body.
pub(super) const CALL_BYTES_MAX: usize = 512 * 1024;

/// A URL, and where it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UrlEntry {
    pub(super) url: String,
    /// Its line in the list, from 1; none for an argument.
    pub(super) line: Option<usize>,
}

/// URLs to act on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct UrlList {
    /// The file's name, or "standard input".
    pub(super) source_name: String,
    pub(super) entries: Vec<UrlEntry>,
}

/// The answer of a call that only checks.
#[derive(Deserialize)]
struct CheckResponse {
    faults: Vec<EntryError>,
}

#[derive(Deserialize)]
struct EntryError {
    /// Which entry of the call, from 0.
    index: usize,
    error: ControlError,
}

impl UrlList {
    /// Reads the URLs from the arguments, then from `file`; `-` is standard input. Without a file,
    /// piped input is read if `takes_input` is set.
    ///
    /// # Errors
    /// When the file cannot be read, or is too long.
    pub(super) fn read(
        urls: &[String],
        file: Option<&str>,
        takes_input: bool,
    ) -> Result<Self, CliError> {
        let is_piped = takes_input && !io::stdin().is_terminal();
        let entry = |url: &String| UrlEntry { url: url.clone(), line: None };
        let mut list =
            Self { source_name: String::new(), entries: urls.iter().map(entry).collect() };
        let Some(file) = file.or(is_piped.then_some(STANDARD_INPUT)) else { return Ok(list) };
        let place = if file == STANDARD_INPUT { "standard input" } else { file };
        place.clone_into(&mut list.source_name);
        let text = input::read_bytes(Path::new(file), LIST_BYTES_MAX)
            .map_err(|error| CliError::usage(format!("--file {file}: {error}")))?;
        for (at, line) in text.split(|byte| *byte == b'\n').enumerate() {
            let line = String::from_utf8_lossy(line);
            let url = unquote(input::trim(&line));
            if !url.is_empty() && !url.starts_with('#') {
                list.entries.push(UrlEntry { url: url.to_owned(), line: Some(at + 1) });
            }
        }
        Ok(list)
    }

    /// Checks every entry.
    ///
    /// # Errors
    /// Names every entry in which `find_fault` finds a fault.
    pub(super) fn check(
        &self,
        find_fault: impl Fn(&str) -> Option<String>,
    ) -> Result<(), CliError> {
        let faults = self
            .entries
            .iter()
            .map(|entry| Some((entry.line, redact_message(&find_fault(&entry.url)?))));
        self.fail_on_faults(faults.flatten())
    }

    /// Asks a member to check the entries of all `calls` (each a body and its entries' line
    /// numbers) in advance, so that an error in a later call stops the whole list. A single call
    /// with URLs from arguments is only checked when it is made.
    ///
    /// # Errors
    /// Lists every entry that the member would refuse.
    pub(super) async fn check_calls(
        &self,
        control: &ControlArgs,
        path: &str,
        calls: impl ExactSizeIterator<Item = (Value, Vec<Option<usize>>)>,
    ) -> Result<(), CliError> {
        if calls.len() <= 1 && self.source_name.is_empty() {
            return Ok(());
        }
        let mut faults = Vec::new();
        for (body, lines) in calls {
            match control.try_call::<CheckResponse>(Method::POST, path, body).await? {
                Ok(checked) => faults.extend(checked.faults.into_iter().map(|fault| {
                    (lines.get(fault.index).copied().flatten(), fault.error.to_string())
                })),
                // A node of release 0.1 checks each call only when it is made.
                Err(error) if ["not-found", "method"].contains(&error.code.as_str()) => break,
                Err(error) => return Err(refusal_error(&error)),
            }
        }
        self.fail_on_faults(faults)
    }

    /// # Errors
    /// When there are any `faults`, each with its line.
    pub(super) fn fail_on_faults(
        &self,
        faults: impl IntoIterator<Item = (Option<usize>, String)>,
    ) -> Result<(), CliError> {
        let mut text = String::new();
        let mut count = 0_usize;
        for (line, fault) in faults {
            count += 1;
            if count <= FAULTS_MAX {
                let place = line.map(|line| format!("{} line {line}: ", self.source_name));
                text.push_str(&format!("{}{fault}\n", place.unwrap_or_default()));
            }
        }
        if count > FAULTS_MAX {
            text.push_str(&format!("and {} more\n", count - FAULTS_MAX));
        }
        if count == 0 { Ok(()) } else { Err(CliError::run(text + "Nothing was done.")) }
    }
}

/// A line without the quotes that spreadsheets, `jq` and shells put around it.
fn unquote(line: &str) -> &str {
    let within = |quote: char| line.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or_else(|| within('\'')).unwrap_or(line)
}

/// Splits `items` into batches that fit into one call: at most `count_max` items and
/// [`CALL_BYTES_MAX`] bytes. A longer item gets a batch of its own.
pub(super) fn split<T>(items: &[T], count_max: usize, bytes_of: impl Fn(&T) -> usize) -> Vec<&[T]> {
    let mut batches = Vec::new();
    let mut rest = items;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |item: &&T| {
            bytes += bytes_of(item);
            bytes <= CALL_BYTES_MAX
        };
        let count = rest.iter().take(count_max).take_while(fits).count().max(1);
        let (batch, after) = rest.split_at(count);
        batches.push(batch);
        rest = after;
    }
    batches
}

/// What is wrong with a URL, as far as that can be checked without the cluster.
pub(super) fn find_url_fault(url: &str) -> Option<String> {
    let shown = without_password(url);
    let has_user = shown != url;
    let wrong = |what: &str| Some(format!("{shown:?} {what}"));
    const WRITE: &str = "write it as clients do: http://HOST/PATH";
    if url.contains('\u{fffd}') {
        return wrong("is not UTF-8; encode its bytes, as %E9");
    }
    if url.contains(char::is_whitespace) {
        return wrong("contains white space; write one URL per line, and a space in it as %20");
    }
    if url.starts_with(['"', '\'', '<', '\u{201c}', '\u{2018}']) {
        return wrong("is quoted; remove the quotes, and write one URL per line");
    }
    if url.starts_with('/') {
        return wrong(&format!("has no host; {WRITE}"));
    }
    // Nodes treat these characters as if they were percent-encoded.
    let url = &url.replace(['"', '<', '>', '`', '^', '|', '{', '}'], "_");
    let is_scheme = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let scheme = url.split_once("://").map(|(scheme, _)| scheme).filter(|text| is_scheme(text));
    if scheme.is_none()
        && let Ok(uri) = format!("http://{url}").parse::<Uri>()
    {
        // The parser accepts any port, such as the tag in `nginx:1.27`.
        let has_valid_port =
            uri.port().is_some() || uri.authority().map(http::uri::Authority::as_str) == uri.host();
        return if has_valid_port {
            wrong(&format!("has no scheme; write http://{shown}"))
        } else {
            wrong(&format!("is not a URL; {WRITE}"))
        };
    }
    let Ok(uri) = url.parse::<Uri>() else { return wrong(&format!("is not a URL; {WRITE}")) };
    let has_host = uri.authority().is_some_and(|authority| !authority.host().is_empty());
    match uri.scheme_str() {
        Some("http" | "https") if !has_host => wrong(&format!("has no host; {WRITE}")),
        Some("http" | "https") if has_user => wrong("has a user name; remove it"),
        Some("http" | "https") => None,
        _ => wrong(&format!("is not an HTTP URL; {WRITE}")),
    }
}

/// Masks the user name and password in a URL.
fn without_password(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").map_or(("", url), |(scheme, rest)| (scheme, rest));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    let Some((_, host)) = authority.rsplit_once('@') else { return url.to_owned() };
    let separator = if scheme.is_empty() { "" } else { "://" };
    format!("{scheme}{separator}***@{host}{}", &rest[authority.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &[u8]) -> Result<UrlList, CliError> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("urls.txt");
        std::fs::write(&file, text).unwrap();
        UrlList::read(&["http://d/0".to_owned()], file.to_str(), false)
    }

    #[test]
    fn lists_may_have_bom_comments_crlf_and_utf16() {
        let text = "\u{feff}http://d/a\r\n# a comment\r\n\r\n  http://d/b#c \r\nhttp://d/\u{e9}";
        let list = read(text.as_bytes()).unwrap();
        let found: Vec<_> = list.entries.iter().map(|e| (e.url.as_str(), e.line)).collect();
        let expected = [
            ("http://d/0", None),
            ("http://d/a", Some(1)),
            ("http://d/b#c", Some(4)),
            ("http://d/é", Some(5)),
        ];
        assert_eq!(found, expected);
        assert!(list.check(find_url_fault).is_ok());
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&wide).unwrap().entries, list.entries, "UTF-16");
        let missing = UrlList::read(&[], Some("/no/such/list"), false).unwrap_err();
        assert!(missing.text().contains("--file /no/such/list"), "{}", missing.text());
    }

    #[test]
    fn a_scheme_is_suggested_only_if_it_makes_a_url() {
        assert!(find_url_fault("d:8080/a").unwrap().ends_with("write http://d:8080/a"));
        assert!(find_url_fault("nginx:1.27").unwrap().contains("is not a URL"));
    }

    #[test]
    fn every_invalid_line_is_reported() {
        let list = read(b"http://d/a\nhtp://d/b\nd.example/c\nhttp://d/caf\xe9\n/e\n").unwrap();
        let message = list.check(find_url_fault).unwrap_err().text();
        for expected in [
            "urls.txt line 2: \"htp://d/b\" is not an HTTP URL",
            "urls.txt line 3: \"d.example/c\" has no scheme; write http://d.example/c",
            "urls.txt line 4: ",
            "urls.txt line 5: \"/e\" has no host",
            "Nothing was done.",
        ] {
            assert!(message.contains(expected), "{expected}: {message}");
        }
        assert!(!message.contains("line 1"), "{message}");
    }

    #[test]
    fn no_message_shows_a_password() {
        for url in
            ["http://u:s3cret@d/a", "htp://s3cret@d/a", "u:s3cret@d/a", "http://u:s3cret@d/a b"]
        {
            let message = find_url_fault(url).unwrap();
            assert!(!message.contains("s3cret") && message.contains("***@d/a"), "{message}");
        }
        assert_eq!(find_url_fault("http://d/a@b"), None);
        assert_eq!(find_url_fault("http://d/a?q={\"b\":<c>}"), None);
    }
}
