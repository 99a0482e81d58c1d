//! PURE. The spellings of a target for which release 0.1 used separate cache keys.

use percent_encoding::percent_encode_byte;

use super::target::{TargetByte, pieces, unencoded};

/// Other spellings of a normalised target under which release 0.1 stored requests of common
/// clients: lower-case encodings, characters that curl sends plainly, and encoded tildes. It used a
/// separate key for each spelling.
pub(crate) fn earlier_spellings(normal: &str) -> Vec<String> {
    if !normal.contains(['%', '~']) {
        return Vec::new();
    }
    let mut spellings = vec![with_lower_case_digits(normal), unencoded(normal)];
    spellings.push(normal.replace('~', "%7E"));
    spellings.retain(|spelling| spelling != normal);
    spellings.dedup();
    spellings
}

/// Turns `%C3%A9` into `%c3%a9`.
fn with_lower_case_digits(normal: &str) -> String {
    let spelled = pieces(normal).map(|piece| match piece {
        TargetByte::Plain(byte) => char::from(byte).to_string(),
        TargetByte::Encoded(byte, _) => percent_encode_byte(byte).to_ascii_lowercase(),
    });
    spelled.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_release_0_1_are_known() {
        assert_eq!(earlier_spellings("/a/b-c?d=*"), Vec::<String>::new());
        assert_eq!(earlier_spellings("/~a"), ["/%7Ea"]);
        assert_eq!(earlier_spellings("/a%20b"), Vec::<String>::new());
        assert_eq!(earlier_spellings("/@a%2Fb"), ["/@a%2fb"]);
        assert_eq!(earlier_spellings("/caf%C3%A9%2F"), ["/caf%c3%a9%2f", "/café%2F"]);
        assert_eq!(earlier_spellings("/caf%E9?%7B"), ["/caf%e9?%7b"]);
    }
}
