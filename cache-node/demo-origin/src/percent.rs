//! Percent-decoding and query strings (PURE), following RFC 3986 section 2.1: `+` is not a space.

use percent_encoding::percent_decode_str;

/// Decodes `%XX`; anything that is not two hexadecimal digits after a `%` stays as it is.
pub fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

/// The `name=value` pairs of a query, names and values still encoded; a bare name has value "".
pub fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let parameters = query.split('&').filter(|parameter| !parameter.is_empty());
    parameters.map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_escapes_and_leaves_the_rest() {
        assert_eq!(decode("public%2C%20max-age%3d5"), b"public, max-age=5");
        assert_eq!(decode("a+b"), b"a+b");
        assert_eq!(decode("100%"), b"100%");
        assert_eq!(decode("%zz%4"), b"%zz%4");
        assert_eq!(decode("%25%34"), b"%4");
    }

    #[test]
    fn splits_a_query() {
        let found: Vec<_> = pairs("a=1&b&&c=x=y").collect();
        assert_eq!(found, [("a", "1"), ("b", ""), ("c", "x=y")]);
        assert_eq!(pairs("").count(), 0);
    }
}
