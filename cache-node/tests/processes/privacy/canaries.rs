//! Canary strings that represent a client's secrets, and a search for them in every encoding.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The canaries, by where a client puts them. Each is unique. Path and query contain a
/// percent-encoded letter, so that they are searched for both as sent and decoded.
pub(super) const PATH: &str = "/o/5000/cnry%50ath7f3a";
pub(super) const QUERY: &str = "who=cnry%51uery91bd";
pub(super) const COOKIE: &str = "cnryCookie55e2";
pub(super) const TOKEN: &str = "cnryToken4c1e";
pub(super) const AGENT: &str = "cnryAgent0c77";
pub(super) const FORWARDED: &str = "203.0.113.77";
/// The client's own address: all of 127/8 is this machine.
pub(super) const CLIENT: &str = "127.77.13.9";
pub(super) const CLIENT_BYTES: [u8; 4] = [127, 77, 13, 9];

const WORDS: [&str; 9] = [
    "cnry%50ath7f3a",
    "cnryPath7f3a",
    "cnry%51uery91bd",
    "cnryQuery91bd",
    COOKIE,
    TOKEN,
    AGENT,
    FORWARDED,
    CLIENT,
];

/// The byte patterns to search for, each with a description of its canary.
pub(super) struct CanarySearch {
    forms: Vec<(Vec<u8>, String)>,
    /// Whether any pattern begins with two given bytes. An array is fast even in unoptimised
    /// builds.
    begins: Box<[bool; 1 << 16]>,
}

impl CanarySearch {
    pub(super) fn new() -> Self {
        let mut forms = Vec::new();
        for word in WORDS {
            forms.push((word.as_bytes().to_vec(), format!("{word} as it is")));
            forms.push((word.to_lowercase().into_bytes(), format!("{word} in lower case")));
            let hex: String = word.bytes().map(|byte| format!("{byte:02x}")).collect();
            forms.push((hex.to_uppercase().into_bytes(), format!("{word} in hexadecimal")));
            forms.push((hex.into_bytes(), format!("{word} in hexadecimal")));
            for alphabet in ["+/", "-_"] {
                let inner = (0..3).map(|shift| base64_inside(word.as_bytes(), shift, alphabet));
                forms.extend(inner.map(|form| (form, format!("{word} in base64"))));
            }
        }
        forms.push((CLIENT_BYTES.to_vec(), format!("{CLIENT} in four bytes")));
        let mut begins = Box::new([false; 1 << 16]);
        for (form, _) in &forms {
            begins[pair(form[0], form[1])] = true;
        }
        Self { forms, begins }
    }

    /// Returns the canaries in `bytes`, in one pass for all patterns.
    pub(super) fn find(&self, bytes: &[u8]) -> Vec<&str> {
        let mut found = BTreeSet::new();
        let mut at = 0;
        while at + 1 < bytes.len() {
            if self.begins[pair(bytes[at], bytes[at + 1])] {
                let matching = self.forms.iter().filter(|(form, _)| bytes[at..].starts_with(form));
                found.extend(matching.map(|(_, name)| name.as_str()));
            }
            at += 1;
        }
        found.into_iter().collect()
    }

    /// Asserts that no file below `folder` contains a canary. Returns the number of bytes read.
    pub(super) fn check_files(&self, folder: &Path) -> u64 {
        let mut read = 0;
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            // A running store deletes files.
            let Ok(meta) = fs::symlink_metadata(&path) else { continue };
            if meta.is_dir() {
                read += self.check_files(&path);
            } else if let Ok(bytes) = fs::read(&path) {
                let found = self.find(&bytes);
                assert!(found.is_empty(), "{}: {found:?}", path.display());
                read += bytes.len() as u64;
            }
        }
        read
    }
}

fn pair(first: u8, second: u8) -> usize {
    usize::from(first) << 8 | usize::from(second)
}

/// The base64 characters that depend only on `word`, at that offset within a longer text.
fn base64_inside(word: &[u8], shift: usize, last: &str) -> Vec<u8> {
    let letters: Vec<u8> =
        (b'A'..=b'Z').chain(b'a'..=b'z').chain(b'0'..=b'9').chain(last.bytes()).collect();
    let text: Vec<u8> = std::iter::repeat_n(0, shift).chain(word.iter().copied()).collect();
    let bit = |at: usize| text.get(at / 8).map(|byte| byte >> (7 - at % 8) & 1);
    let sextets = text.len() * 8 / 6;
    let first = (shift * 8).div_ceil(6);
    let sextet = |n: usize| {
        let bits = (n * 6..n * 6 + 6).map(|at| bit(at).unwrap());
        bits.fold(0usize, |value, bit| value << 1 | usize::from(bit))
    };
    (first..sextets).map(|n| letters[sextet(n)]).collect()
}

#[test]
fn the_search_finds_every_form() {
    let search = CanarySearch::new();
    assert!(search.find(b"GET /o/5000/nothing HTTP/1.1").is_empty());
    assert!(!search.find(b"cookie: session=cnryCookie55e2; a=b").is_empty());
    assert!(!search.find(b"..\x7f\x4d\x0d\x09..").is_empty());
    assert!(!search.find(b"636E7279546F6B656E34633165").is_empty());
    // "user:cnryToken4c1e" and two variants at other offsets, encoded as for HTTP Basic
    // authentication.
    for text in
        [&b"dXNlcjpjbnJ5VG9rZW40YzFl"[..], b"dXNlMTpjbnJ5VG9rZW40YzFlOg==", b"dTpjbnJ5VG9rZW40YzFl"]
    {
        assert!(!search.find(text).is_empty(), "{}", String::from_utf8_lossy(text));
    }
}
