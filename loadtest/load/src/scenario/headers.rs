//! The request headers of `--header`. Their values may be secrets, so messages, reports and `--sums`
//! files never contain them.

use std::path::Path;

use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_base::input;

use super::UsageError;

/// Largest file of headers, in bytes.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// Headers that would give a request a body, another method or another protocol.
const REFUSED: &str = "content-length transfer-encoding upgrade x-http-method \
                       x-http-method-override x-method-override";

/// Reads the values of `--header`: `NAME: VALUE`, or `@FILE` with one such line per header.
pub(crate) fn read_headers(flags: &[String]) -> Result<HeaderMap, UsageError> {
    let mut headers = HeaderMap::new();
    for (flag, number) in flags.iter().zip(1_usize..) {
        let refuse = |why: String| UsageError::new(format!("--header number {number}: {why}"));
        let text = match flag.strip_prefix('@') {
            Some(path) => input::read_text(Path::new(path), FILE_BYTES_MAX)
                .map_err(|error| refuse(format!("{error}; give a file with a header per line")))?,
            None => flag.clone(),
        };
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (name, value) = parse_header(line).map_err(refuse)?;
            headers.append(name, value);
        }
    }
    Ok(headers)
}

fn parse_header(line: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parsed = line.split_once(':').and_then(|(name, value)| {
        name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value.trim().as_bytes()).ok())
    });
    let (name, mut value) = parsed.ok_or("it is invalid; write 'NAME: VALUE' or @FILE")?;
    if name == http::header::HOST {
        return Err("use --host NAME for the header Host".to_owned());
    }
    if REFUSED.split(' ').any(|refused| name == refused) {
        return Err(format!("remove {name}, since a run sends only plain GET and HEAD requests"));
    }
    value.set_sensitive(true);
    Ok((name, value))
}

/// The arguments of this process, with `*` for the value of each header. A log's format is masked too,
/// since it may contain the token of a logging service.
pub(crate) fn redacted_args() -> impl Iterator<Item = String> {
    let mut follows_flag = false;
    let mut follows_format = false;
    std::env::args_os().map(move |word| {
        let word = word.to_string_lossy().into_owned();
        let is_format = std::mem::replace(&mut follows_format, word == "--log-format");
        // `play --set header=...` sets the flag too.
        let is_header = std::mem::replace(&mut follows_flag, word == "--header");
        match (word.split_once("log-format="), word.split_once(':')) {
            (Some((start @ ("" | "--" | "--set="), format)), _) if !format.starts_with('@') => {
                format!("{start}log-format=*")
            }
            _ if is_format && !word.starts_with('@') => "*".to_owned(),
            (_, Some((name, _))) if is_header || name.contains("header=") => format!("{name}: *"),
            _ => word,
        }
    })
}
