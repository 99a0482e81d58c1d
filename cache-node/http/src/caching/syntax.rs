//! PURE. The numbers and quoted lists that the caching headers share.

/// Parses `delta-seconds`: digits only, saturating.
pub(crate) fn delta_seconds(text: &[u8]) -> Option<u64> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let add = |sum: u64, digit: &u8| sum.saturating_mul(10).saturating_add(u64::from(digit - b'0'));
    Some(text.iter().fold(0, add))
}

/// Splits a text at a separator outside quotes. Also yields whether all quotes of a piece were closed.
pub fn split_unquoted(text: &[u8], separator: u8) -> impl Iterator<Item = (&[u8], bool)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let text = Some(rest).filter(|rest| !rest.is_empty())?;
        let mut quoted = false;
        let mut escaped = false;
        let end = text.iter().position(|byte| {
            let ends = *byte == separator && !quoted;
            (quoted, escaped) = match byte {
                _ if escaped => (quoted, false),
                b'\\' if quoted => (quoted, true),
                b'"' => (!quoted, false),
                _ => (quoted, false),
            };
            ends
        });
        rest = end.map_or(&[], |end| &text[end + 1..]);
        Some((&text[..end.unwrap_or(text.len())], end.is_some() || !quoted))
    })
}
