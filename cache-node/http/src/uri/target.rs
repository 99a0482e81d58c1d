//! PURE. Normalises request targets (path and query), so that all spellings that are equivalent by
//! RFC 3986 section 6.2.2 become equal. Keys, labels, path rules and purges use normalised targets;
//! origins receive what the client sent.
//!
//! Normalisation changes the case of percent-encodings, decodes unreserved characters, and encodes
//! characters that no URL may contain, as UTF-8. Everything else is kept, since an origin may treat
//! it as different: `%2F` is not `/`, `+` is not `%20`, and dot segments and incomplete encodings
//! stay.
//!
//! Invariants: normalisation is idempotent, and neither adds nor removes `/`, `?` and `&`, so that
//! a normalised part is a part of the normalised whole.

use std::borrow::Cow;

use percent_encoding::{percent_decode, percent_encode_byte};

use crate::byte_set::ByteSet;

/// Characters that URLs may only contain encoded, but that some clients send unencoded. The
/// backslash is excluded, since some servers treat it as a slash.
const NEVER_PLAIN: &[u8] = b"\"<>^`{|}";
/// A target without these bytes is normalised.
static MAY_CHANGE: ByteSet = ByteSet::new(b"%\"<>^`{|}").with_non_graphic();

/// Normalises a target or a part of one. Does not allocate if it is normalised already.
pub fn normalize(target: &str) -> Cow<'_, str> {
    let is_normal = |piece: TargetByte| match piece {
        TargetByte::Plain(byte) => !must_be_encoded(byte),
        TargetByte::Encoded(byte, digits) => {
            !is_unreserved(byte) && !digits.iter().any(u8::is_ascii_lowercase)
        }
    };
    if !MAY_CHANGE.has_any(target.as_bytes()) || pieces(target).all(is_normal) {
        return Cow::Borrowed(target);
    }
    let mut normal = String::with_capacity(target.len() + 16);
    for piece in pieces(target) {
        match piece {
            TargetByte::Plain(byte) if !must_be_encoded(byte) => normal.push(char::from(byte)),
            TargetByte::Encoded(byte, _)
                if is_unreserved(byte) && !completes_an_encoding(&normal, byte) =>
            {
                normal.push(char::from(byte));
            }
            TargetByte::Plain(byte) | TargetByte::Encoded(byte, _) => {
                normal.push_str(percent_encode_byte(byte));
            }
        }
    }
    Cow::Owned(normal)
}

/// The normalised path of a target, without the query.
pub fn normalize_path(target: &str) -> Cow<'_, str> {
    normalize(target.split('?').next().unwrap_or(target))
}

/// Adds the slash that the path of a request begins with.
pub(crate) fn with_slash<'a>(target: impl Into<Cow<'a, str>>) -> Cow<'a, str> {
    let target = target.into();
    if target.starts_with('/') { target } else { Cow::Owned(format!("/{target}")) }
}

/// A path with these query parameters.
pub(crate) fn with_parameters<'a>(path: &'a str, parameters: &[&str]) -> Cow<'a, str> {
    if parameters.is_empty() {
        Cow::Borrowed(path)
    } else {
        Cow::Owned(format!("{path}?{}", parameters.join("&")))
    }
}

/// Whether an origin may respond differently to this spelling than to the usual one, because it
/// matches routes before decoding. Then only a success is valid for all spellings.
pub fn is_unusual(target: &str) -> bool {
    pieces(target).any(|piece| match piece {
        TargetByte::Plain(byte) => !byte.is_ascii(),
        TargetByte::Encoded(byte, _) => is_unreserved(byte),
    })
}

/// The target's path, if it encodes a letter, a digit, `-`, `.` or `_`. Origins that match routes
/// before they decode, such as Express, have other content there than at the usual spelling.
pub(crate) fn find_needlessly_encoded_path(target: &str) -> Option<&str> {
    let path = target.as_bytes().contains(&b'%').then(|| target.split('?').next())??;
    let is_needless = |piece| matches!(piece, TargetByte::Encoded(byte, _) if is_unreserved(byte) && byte != b'~');
    pieces(path).any(is_needless).then_some(path)
}

/// All spellings of a target's path that a configuration may contain. A token that is limited to
/// one of them is valid for all.
pub fn path_spellings(target: &str) -> Vec<String> {
    let path = normalize_path(target);
    let mut spellings = vec![unencoded(&path), path.into_owned()];
    spellings.extend(target.split('?').next().map(str::to_owned));
    spellings.sort_unstable();
    spellings.dedup();
    spellings
}

/// Decodes a normalised target to what curl sends: `%C3%A9` becomes `é`, and `%7B` becomes `{`.
pub fn unencoded(normal: &str) -> String {
    let mut spelling = Vec::with_capacity(normal.len());
    for piece in pieces(normal) {
        match piece {
            TargetByte::Encoded(byte, digits) if !must_be_encoded(byte) => {
                spelling.extend([b'%', digits[0], digits[1]]);
            }
            TargetByte::Plain(byte) | TargetByte::Encoded(byte, _) => spelling.push(byte),
        }
    }
    // Invalid UTF-8 has always been accepted in encoded form only.
    String::from_utf8(spelling).unwrap_or_else(|_| normal.to_owned())
}

#[derive(Clone, Copy)]
pub(super) enum TargetByte {
    /// An unencoded byte.
    Plain(u8),
    /// An encoded byte with its two hexadecimal digits.
    Encoded(u8, [u8; 2]),
}

pub(super) fn pieces(target: &str) -> impl Iterator<Item = TargetByte> {
    let mut rest = target.as_bytes();
    std::iter::from_fn(move || {
        let (&byte, after) = rest.split_first()?;
        rest = after;
        let digits = if byte == b'%' { after.first_chunk::<2>() } else { None };
        let encoded =
            digits.and_then(|digits| Some(TargetByte::Encoded(decode_hex(digits)?, *digits)));
        if encoded.is_some() {
            rest = after.get(2..).unwrap_or_default();
        }
        Some(encoded.unwrap_or(TargetByte::Plain(byte)))
    })
}

/// Decodes two hexadecimal digits.
fn decode_hex([high, low]: &[u8; 2]) -> Option<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

/// Whether appending `byte` would complete an incomplete percent-encoding.
fn completes_an_encoding(before: &str, byte: u8) -> bool {
    let open = match before.as_bytes() {
        [.., b'%'] => true,
        [.., b'%', digit] => digit.is_ascii_hexdigit(),
        _ => false,
    };
    open && byte.is_ascii_hexdigit()
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

fn must_be_encoded(byte: u8) -> bool {
    !byte.is_ascii() || NEVER_PLAIN.contains(&byte)
}

/// Removes one layer of percent-encoding. Each proxy of a chain may do that.
pub(super) fn decode_once(path: &[u8]) -> Option<Vec<u8>> {
    match Cow::from(percent_decode(path)) {
        Cow::Owned(decoded) => Some(decoded),
        Cow::Borrowed(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::uri::earlier_releases::earlier_spellings;

    #[test]
    fn equivalent_spellings_normalise_to_the_same_target() {
        for (spelling, expected) in [
            ("/café?q=é", "/caf%C3%A9?q=%C3%A9"),
            ("/caf%c3%a9", "/caf%C3%A9"),
            ("/@scope%2fname", "/@scope%2Fname"),
            ("/%7Eme/%7eme", "/~me/~me"),
            ("/%61%2D%2e%5F?%71=%31", "/a-._?q=1"),
            ("/a?q={\"b\":<1>}|`^", "/a?q=%7B%22b%22:%3C1%3E%7D%7C%60%5E"),
            ("/日本", "/%E6%97%A5%E6%9C%AC"),
        ] {
            assert_eq!(normalize(spelling), expected, "{spelling}");
        }
    }

    #[test]
    fn distinguishable_targets_stay_distinct() {
        let pairs = [
            ("/a%2Fb", "/a/b"),
            ("/a+b", "/a%20b"),
            ("/a+b", "/a%2Bb"),
            ("/a", "/A"),
            ("/a/../b", "/b"),
            ("/a/./b", "/a/b"),
            ("/a//b", "/a/b"),
            ("/a/", "/a"),
            ("/a?", "/a"),
            ("/a%3Fb", "/a?b"),
            ("/a?b%26c", "/a?b&c"),
            ("/a?b%3Dc", "/a?b=c"),
            ("/a%25", "/a%"),
            ("/%2561", "/%61"),
            ("/%%361", "/%61"),
            ("/%5C", "/\\"),
            ("/a%2A", "/a*"),
            ("/a%40b", "/a@b"),
            ("/caf%E9", "/caf%C3%A9"),
            ("/e\u{301}", "/é"),
        ];
        for (one, other) in pairs {
            assert_ne!(normalize(one), normalize(other), "{one} {other}");
        }
    }

    #[test]
    fn normal_targets_are_borrowed() {
        for target in ["/", "/a/b-c_d.e~f?g=1&h=%2F", "/100%", "/%zz", "/%2F+%20@:!$&'()*,;=[]"] {
            assert!(matches!(normalize(target), Cow::Borrowed(same) if same == target), "{target}");
        }
        assert_eq!(normalize_path("/%7Ea?b=%7E"), "/~a");
    }

    proptest! {
        #[test]
        fn normalisation_is_idempotent_and_works_per_segment(
            one in "[/?&a-cA-C%0-9é{]{0,12}", other in "[a-cA-C%0-9é{]{0,12}",
        ) {
            let normalized = normalize(&one).into_owned();
            prop_assert_eq!(normalize(&normalized), normalized.as_str());
            let joined = format!("{one}/{other}");
            prop_assert_eq!(normalize(&joined), format!("{normalized}/{}", normalize(&other)));
            for spelling in earlier_spellings(&normalized) {
                prop_assert_eq!(normalize(&spelling), normalized.as_str());
            }
        }
    }
}
