//! PURE. Accepts request targets with characters that clients should encode but some do not: `"`,
//! `<`, `>`, backquotes, and invalid UTF-8. The URI parser refuses them, so such a target is
//! encoded and prefixed with a [`RawTargetMark`] before it is parsed, and decoded afterwards.
//!
//! Invariants: targets without such characters never change. Decoding restores the original bytes,
//! except that invalid UTF-8 stays percent-encoded, which means the same URL (RFC 3986 section
//! 6.2.2). A mark is random and never leaves the process, so clients cannot forge an encoded
//! target.

use std::borrow::Cow;
use std::fmt;
use std::io::{self, BufRead};
use std::sync::Arc;

use percent_encoding::{percent_decode_str, percent_encode_byte};

/// The prefix of encoded targets: a slash and 32 random hexadecimal digits. `None` if no randomness
/// was available; then nothing is encoded, and the parser refuses such targets.
#[derive(Clone, PartialEq, Eq)]
pub struct RawTargetMark(Option<Arc<str>>);

impl fmt::Debug for RawTargetMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mark(..)")
    }
}

/// Whether the URI parser refuses this character in a path, in a query, or in both.
fn is_refused(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`')
}

/// Whether the URI parser would refuse the target.
pub fn is_raw(target: &[u8]) -> bool {
    // No early exit: this way the compiler vectorises the loop.
    let (refused, high) = target.iter().fold((false, false), |(refused, high), byte| {
        (refused | is_refused(*byte), high | !byte.is_ascii())
    });
    refused || (high && std::str::from_utf8(target).is_err())
}

impl RawTargetMark {
    /// Creates a random mark; `random` fills a buffer with random bytes.
    pub fn generate(random: impl FnOnce(&mut [u8]) -> io::Result<()>) -> Self {
        let mut bytes = [0; 16];
        let has_randomness = random(&mut bytes).is_ok();
        Self(has_randomness.then(|| format!("/{:032x}", u128::from_le_bytes(bytes)).into()))
    }

    /// Finds the start of an encoded target in a message.
    pub fn find(&self, message: &[u8]) -> Option<usize> {
        let mark = self.0.as_ref()?.as_bytes();
        let mut rest = message;
        // Skip past the next slash.
        while rest.skip_until(b'/').is_ok_and(|skipped| skipped > 0) {
            let at = message.len() - rest.len() - 1;
            if message[at..].starts_with(mark) {
                return Some(at);
            }
        }
        None
    }

    /// Encodes a target that the URI parser would refuse, without its fragment; `None` for other
    /// targets.
    pub fn encode(&self, target: &[u8]) -> Option<String> {
        let mark = self.0.as_ref()?;
        if !is_raw(target) {
            return None;
        }
        let target = target.split(|byte| *byte == b'#').next().unwrap_or_default();
        let mut encoded = String::with_capacity(mark.len() + target.len() + 16);
        encoded.push_str(mark);
        for byte in target {
            if *byte == b'%' || is_refused(*byte) || !byte.is_ascii() {
                encoded.push_str(percent_encode_byte(*byte));
            } else {
                encoded.push(char::from(*byte));
            }
        }
        Some(encoded)
    }

    /// Restores a target to what the client sent, whether or not it was encoded.
    pub fn decode<'a>(&self, target: &'a str) -> Cow<'a, str> {
        let encoded = self.0.as_ref().and_then(|mark| target.strip_prefix(&**mark));
        let Some(hidden) = encoded else { return Cow::Borrowed(target) };
        let bytes: Vec<u8> = percent_decode_str(hidden).collect();
        let mut target = String::with_capacity(bytes.len());
        for piece in bytes.utf8_chunks() {
            target.push_str(piece.valid());
            piece.invalid().iter().for_each(|byte| target.push_str(percent_encode_byte(*byte)));
        }
        Cow::Owned(target)
    }
}

#[cfg(test)]
mod tests {
    use http::Uri;
    use proptest::prelude::*;

    use super::*;

    fn mark() -> RawTargetMark {
        RawTargetMark::generate(|bytes| {
            bytes.fill(7);
            Ok(())
        })
    }

    #[test]
    fn raw_targets_are_those_that_the_parser_refuses() {
        for byte in 0x21..=0x7e_u8 {
            for target in [format!("/a{}b", char::from(byte)), format!("/a?b{}c", char::from(byte))]
            {
                let refused = target.parse::<Uri>().is_err();
                assert!(is_raw(target.as_bytes()) || !refused, "{target}");
            }
        }
        assert!(is_raw(b"/caf\xe9"));
        for plain in ["/café", "/%3C?a={b}|^\\", "/"] {
            assert_eq!(mark().encode(plain.as_bytes()), None, "{plain}");
        }
    }

    #[test]
    fn invalid_utf8_stays_percent_encoded() {
        let encoded = mark().encode(b"/caf\xe9/\xc3\xa9?%41<").unwrap();
        assert_eq!(mark().decode(&encoded), "/caf%E9/é?%41<");
    }

    #[test]
    fn target_with_another_mark_is_not_decoded() {
        let other = RawTargetMark::generate(|_| Ok(()));
        let theirs = other.encode(b"/a<b").unwrap();
        assert_eq!(mark().decode(&theirs), theirs);
        assert!(!format!("{:?}", mark()).contains("07"), "a mark is a secret");
        let none = RawTargetMark::generate(|_| Err(io::ErrorKind::Other.into()));
        assert_eq!((none.encode(b"/a<b"), none.find(b"/a")), (None, None));
        assert_eq!(none.decode("/a"), "/a");
    }

    #[test]
    fn encoded_target_is_found_in_a_message() {
        let encoded = mark().encode(b"/a<b").unwrap();
        let message = format!("x/ /GET {encoded} HTTP/1.1");
        assert_eq!(mark().find(message.as_bytes()), Some(8));
        for without in ["", "/", "a/b/", &message[..20]] {
            assert_eq!(mark().find(without.as_bytes()), None, "{without}");
        }
    }

    proptest! {
        #[test]
        fn encoded_target_is_a_valid_uri_and_round_trips(target in "/[!-\"$-~é€]{0,40}<") {
            let hidden = mark().encode(target.as_bytes()).unwrap();
            let uri: Uri = hidden.parse().unwrap();
            prop_assert_eq!(uri.path_and_query().unwrap().as_str(), &hidden);
            prop_assert_eq!(mark().decode(&hidden), target);
        }
    }
}
