//! Finds the formats in the value of `--log-format`: nginx's `log_format`, Apache's `LogFormat`, a
//! whole configuration, or a format without its directive.
//!
//! Messages quote only variables, since a format may contain the token of a logging service.

use std::fs::File;
use std::io::Read;
use std::str::FromStr;

use super::template::LineTemplate;
use super::variables::{split_apache, split_nginx};

/// Largest file of `--log-format @FILE`, in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Most formats in one configuration.
const FORMATS_MAX: usize = 64;
/// The format that nginx has without any `log_format`.
const NGINX_COMBINED: &str = r#"$remote_addr - $remote_user [$time_local] "$request" $status $body_bytes_sent "$http_referer" "$http_user_agent""#;

/// The usable formats of `--log-format`; at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFormats(pub(super) Vec<LineTemplate>);

impl FromStr for LogFormats {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(path) = text.strip_prefix('@') else { return Self::parse(text) };
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("{error}; give the file that defines the format"))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!(
                "the file exceeds {FILE_BYTES_MAX} bytes; give only the directive"
            ));
        }
        Self::parse(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}'))
    }
}

impl LogFormats {
    fn parse(text: &str) -> Result<Self, String> {
        let mut found = find_nginx_formats(text);
        found.extend(find_apache_formats(text));
        if found.is_empty() {
            found.push(parse_bare_format(text));
        }
        // Debian's Apache also defines formats such as `referer`, which have no requests.
        let usable: Vec<_> = found.iter().flatten().cloned().collect();
        if usable.len() > FORMATS_MAX {
            return Err(format!("over {FORMATS_MAX} formats; give only those of these logs"));
        }
        match found.swap_remove(0) {
            Err(cause) if usable.is_empty() => Err(cause),
            _ => Ok(Self(usable)),
        }
    }
}

/// The words of each of nginx's directives with this name.
fn find_nginx_directives(text: &str, name: &'static str) -> impl Iterator<Item = Vec<String>> {
    let directives = text.match_indices(name).filter(move |(at, name)| {
        let before = text[..*at].rsplit('\n').next().unwrap_or_default().trim();
        (before.is_empty() || (before.ends_with(['{', ';']) && !before.contains('#')))
            && text[at + name.len()..].starts_with(char::is_whitespace)
    });
    directives.map(move |(at, _)| split_words(&text[at..], true))
}

fn find_nginx_formats(text: &str) -> Vec<Result<LineTemplate, String>> {
    let compile = |words: Vec<String>| match words.as_slice() {
        [_, name, escape, strings @ ..] if escape.starts_with("escape=") => {
            LineTemplate::new(name, split_nginx(&strings.concat(), escape), escape != "escape=none")
        }
        [_, name, strings @ ..] => {
            LineTemplate::new(name, split_nginx(&strings.concat(), ""), true)
        }
        _ => Err("log_format has no arguments; copy the whole directive".to_owned()),
    };
    let uses_combined = find_nginx_directives(text, "access_log").any(|words| match &words[..] {
        [_, path] => path != "off",
        [_, _, name, ..] => name == "combined",
        _ => false,
    });
    let combined =
        uses_combined.then(|| LineTemplate::new("combined", split_nginx(NGINX_COMBINED, ""), true));
    let defined = find_nginx_directives(text, "log_format").take(FORMATS_MAX + 1);
    defined.map(compile).chain(combined).collect()
}

fn find_apache_formats(text: &str) -> Vec<Result<LineTemplate, String>> {
    let joined = text.replace("\\\r\n", "").replace("\\\n", "");
    let compile = |line: &str| {
        let words = split_words(line, false);
        let (format, name) = match words.first()?.to_ascii_lowercase().as_str() {
            "logformat" => (words.get(1)?, words.get(2).map_or("LogFormat", String::as_str)),
            "customlog" => (words.get(2)?, "CustomLog"),
            _ => return None,
        };
        // Both directives also accept the nickname of another format.
        format.contains('%').then(|| LineTemplate::new(name, split_apache(format), true))
    };
    joined.lines().filter_map(compile).take(FORMATS_MAX + 1).collect()
}

/// Parses a format without its directive, or the setting of ingress-nginx, whose lines YAML folds.
fn parse_bare_format(text: &str) -> Result<LineTemplate, String> {
    let setting = text.split_once("log-format-upstream:").map(|(_, value)| value.trim_start());
    let format = match setting {
        Some(value) if value.starts_with(['\'', '"']) => {
            read_quoted(value).0.lines().map(str::trim).collect::<Vec<_>>().join(" ")
        }
        Some(value) => value.lines().next().unwrap_or_default().to_owned(),
        None if text.trim_start().starts_with('\'') => split_words(text, true).concat(),
        None => text.trim().replace("\\\"", "\"").replace("\\t", "\t"),
    };
    let pieces = match (format.contains('$'), format.contains('%')) {
        (true, _) if !format.contains('\n') => split_nginx(&format, ""),
        (_, true) if !format.contains('\n') => split_apache(&format),
        _ => {
            return Err("no format was found; give nginx's log_format or Apache's LogFormat, or \
                 @FILE with the file that has it. Within double quotes, a shell removes variables"
                .to_owned());
        }
    };
    LineTemplate::new("the format", pieces, true)
}

/// The words of one directive, without their quotes. Only nginx has comments and a final semicolon.
fn split_words(mut text: &str, is_nginx: bool) -> Vec<String> {
    let mut words = Vec::new();
    loop {
        text = text.trim_start();
        match text.chars().next() {
            None => return words,
            Some(';') if is_nginx => return words,
            Some('#') if is_nginx => text = text.split_once('\n').map_or("", |it| it.1),
            Some('\'' | '"') => {
                let (word, rest) = read_quoted(text);
                words.push(word);
                text = rest;
            }
            Some(_) => {
                let end = text.find(|c: char| c.is_whitespace() || (is_nginx && c == ';'));
                let (word, rest) = text.split_at(end.unwrap_or(text.len()));
                words.push(word.replace("\\t", "\t"));
                text = rest;
            }
        }
    }
}

/// Splits `text`, which begins with a quote, into the unescaped string and the rest.
fn read_quoted(text: &str) -> (String, &str) {
    let mut chars = text.chars();
    let quote = chars.next();
    let mut word = String::new();
    while let Some(next) = chars.next().filter(|it| Some(*it) != quote) {
        match (next == '\\').then(|| chars.next()).flatten() {
            None => word.push(next),
            Some('t') => word.push('\t'),
            Some('n') => word.push('\n'),
            Some(escaped @ ('"' | '\'' | '\\')) => word.push(escaped),
            Some(other) => word.extend(['\\', other]),
        }
    }
    (word, chars.as_str())
}
