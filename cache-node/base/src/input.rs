//! Text files that people write: lists, sites, configurations, tokens, certificates. All of them are
//! read here, so that each is accepted as editors, spreadsheets and shells save it.
//!
//! Invariants: the text is UTF-8 without a byte order mark, whatever the file was; a file over its limit
//! is refused, never truncated; errors do not contain the text, which may be secret.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use shoal_proto::units::format_size;

/// The name of standard input on command lines.
pub const STANDARD_INPUT: &str = "-";
/// The start of a path in the user's home directory.
const HOME: &str = "~";
/// The variable with that directory.
const HOME_VARIABLE: &str = "HOME";

const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF16_LE_MARK: &[u8] = b"\xff\xfe";
const UTF16_BE_MARK: &[u8] = b"\xfe\xff";

/// Why a text cannot be read. Its message follows the name of the file and a colon.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The operating system refused.
    #[error("{0}")]
    Unreadable(#[from] io::Error),
    /// The file is longer than this many bytes.
    #[error("longer than {}; split it, or check that it is the right file", format_size(*.0))]
    TooLong(u64),
    /// The file begins like UTF-16 and is damaged.
    #[error("damaged UTF-16; save it as UTF-8")]
    Utf16,
    /// A line is not UTF-8.
    #[error("line {0} is not UTF-8; save the file as UTF-8")]
    Encoding(usize),
    /// The path begins with `~`, and that home directory is unknown.
    #[error("begins with ~, which is another user's home or unknown here; write the whole path")]
    Home,
}

/// Reads the file at `path`, which may begin with `~`, or standard input for `-`. The bytes need
/// not be valid UTF-8: the lines of a list are validated one by one.
///
/// # Errors
/// When it cannot be read, is longer than `bytes_max`, or is damaged UTF-16.
pub fn read_bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, InputError> {
    if path.as_os_str() == STANDARD_INPUT {
        return read_limited(io::stdin(), bytes_max);
    }
    read_limited(File::open(expand_home(path)?)?, bytes_max)
}

/// Reads a text, as [`read_bytes`] does.
///
/// # Errors
/// As [`read_bytes`], and when the text is not UTF-8.
pub fn read_text(path: &Path, bytes_max: u64) -> Result<String, InputError> {
    String::from_utf8(read_bytes(path, bytes_max)?).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        InputError::Encoding(before.iter().filter(|byte| **byte == b'\n').count() + 1)
    })
}

fn read_limited(reader: impl Read, bytes_max: u64) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::new();
    reader.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(InputError::TooLong(bytes_max));
    }
    decode(bytes)
}

/// Removes a byte order mark, converts UTF-16 to UTF-8, and converts classic Mac line endings (CR)
/// to LF.
///
/// # Errors
/// When the bytes are damaged UTF-16.
pub fn decode(mut bytes: Vec<u8>) -> Result<Vec<u8>, InputError> {
    if let Some(is_little) = utf16_order(&bytes) {
        let (units, rest) = bytes.as_chunks::<2>();
        let unit = |pair: &[u8; 2]| {
            if is_little { u16::from_le_bytes(*pair) } else { u16::from_be_bytes(*pair) }
        };
        let text = char::decode_utf16(units.iter().map(unit)).collect::<Result<String, _>>();
        // UTF-32 looks like UTF-16 with zeros.
        let text = text.ok().filter(|text| rest.is_empty() && !text.contains('\0'));
        bytes = text.ok_or(InputError::Utf16)?.into_bytes();
    }
    if bytes.starts_with(UTF8_MARK) {
        bytes.drain(..UTF8_MARK.len());
    }
    if !bytes.contains(&b'\n') {
        bytes.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
    }
    Ok(bytes)
}

/// Whether UTF-16 bytes are little-endian; `None` if they are not UTF-16. Without a byte order
/// mark, the first two characters must be ASCII.
pub fn utf16_order(bytes: &[u8]) -> Option<bool> {
    match bytes {
        _ if bytes.starts_with(UTF16_LE_MARK) => Some(true),
        _ if bytes.starts_with(UTF16_BE_MARK) => Some(false),
        [1..=127, 0, 1..=127, 0, ..] => Some(true),
        [0, 1..=127, 0, 1..=127, ..] => Some(false),
        _ => None,
    }
}

/// Removes white space around a text, including the invisible characters that come with copied text:
/// no-break spaces, zero-width spaces, and byte order marks of files that were joined.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| {
        c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}')
    })
}

/// Replaces a leading `~` by the user's home directory. Shells do so only at the start of a word: not in
/// `--data-dir=~/shoal`, and not in files.
///
/// # Errors
/// When the directory is unknown, or another user's.
pub fn expand_home(path: &Path) -> Result<PathBuf, InputError> {
    expand_home_to(path, std::env::var_os(HOME_VARIABLE).map(PathBuf::from))
}

fn expand_home_to(path: &Path, home: Option<PathBuf>) -> Result<PathBuf, InputError> {
    if !path.as_os_str().as_encoded_bytes().starts_with(HOME.as_bytes()) {
        return Ok(path.to_owned());
    }
    let home = home.filter(|home| home.is_absolute());
    match (path.strip_prefix(HOME), home) {
        (Ok(rest), Some(home)) if rest.as_os_str().is_empty() => Ok(home),
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        _ => Err(InputError::Home),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn all_encodings_decode_to_the_same_text() {
        let text = "größe = 1\r\nb = \"𝄞\"\r\n";
        let marked = format!("\u{feff}{text}");
        for (form, bytes) in [
            ("UTF-8", text.as_bytes().to_vec()),
            ("UTF-8 with a mark", marked.clone().into_bytes()),
            ("UTF-16LE with a mark", utf16(&marked, u16::to_le_bytes)),
            ("UTF-16BE with a mark", utf16(&marked, u16::to_be_bytes)),
        ] {
            assert_eq!(decode(bytes).unwrap(), text.as_bytes(), "{form}");
        }
        assert_eq!(decode(utf16("ab\n", u16::to_le_bytes)).unwrap(), b"ab\n", "no mark");
        assert_eq!(decode(utf16("ab\n", u16::to_be_bytes)).unwrap(), b"ab\n", "no mark");
        assert_eq!(decode(b"a\rb\r".to_vec()).unwrap(), b"a\nb\n");
        assert_eq!(decode(b"a\r\nb\rc".to_vec()).unwrap(), b"a\r\nb\rc");
        for damaged in [&b"\xff\xfea"[..], b"\xff\xfe\0\xd8a\0", b"\xff\xfe\0\0a\0\0\0"] {
            assert!(matches!(decode(damaged.to_vec()), Err(InputError::Utf16)), "{damaged:?}");
        }
        assert_eq!(decode(b"\x30\x82\0\x01".to_vec()).unwrap(), b"\x30\x82\0\x01", "binary");
    }

    #[test]
    fn a_file_over_its_limit_is_refused_and_never_truncated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("list");
        std::fs::write(&path, "12345").unwrap();
        assert_eq!(read_text(&path, 5).unwrap(), "12345");
        let refused = read_text(&path, 4).unwrap_err().to_string();
        assert!(refused.contains("longer than 4 B"), "{refused}");
        std::fs::write(&path, b"a\nb\xe9").unwrap();
        let refused = read_text(&path, 9).unwrap_err().to_string();
        assert!(refused.contains("line 2 is not UTF-8"), "{refused}");
        assert!(read_bytes(&path, 9).is_ok());
        assert!(read_bytes(&folder.path().join("none"), 9).is_err());
    }

    #[test]
    fn invisible_characters_around_a_text_are_removed() {
        for text in ["a b", " a b\t\r", "\u{feff}a b\u{a0}", "\u{200b}a b\u{200b}\n", "\u{3000}a b"]
        {
            assert_eq!(trim(text), "a b", "{text:?}");
        }
    }

    #[test]
    fn a_tilde_is_the_home_directory() {
        let at = |path: &str, home: Option<&str>| {
            expand_home_to(Path::new(path), home.map(PathBuf::from)).ok()
        };
        for (path, expanded) in [
            ("~/shoal", "/users/a/shoal"),
            ("~", "/users/a"),
            ("~/", "/users/a"),
            ("./~/shoal", "./~/shoal"),
            ("/srv/~/shoal", "/srv/~/shoal"),
            ("shoal~", "shoal~"),
            ("", ""),
        ] {
            assert_eq!(at(path, Some("/users/a")), Some(expanded.into()), "{path}");
        }
        assert_eq!(at("~other/shoal", Some("/users/a")), None);
        for home in [None, Some(""), Some("here")] {
            assert_eq!(at("~/shoal", home), None, "{home:?}");
            assert_eq!(at("shoal", home), Some("shoal".into()));
        }
    }
}
