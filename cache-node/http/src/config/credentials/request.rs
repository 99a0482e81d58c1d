//! PURE. Detects requests that override their method or name another user. They must not carry the
//! site's secret.

use http::HeaderMap;
use percent_encoding::percent_decode_str;

/// Headers that replace the method. Requests whose response may be stored never have them, so they
/// cannot cause an anonymous response to be stored.
const OVERRIDE_HEADERS: [&str; 3] =
    ["x-http-method", "x-http-method-override", "x-method-override"];
/// Methods that do more than read.
const WRITING_METHODS: [&str; 11] = [
    "copy",
    "delete",
    "lock",
    "merge",
    "mkcol",
    "move",
    "patch",
    "post",
    "proppatch",
    "purge",
    "put",
];

/// Whether a header or a parameter asks the origin to treat the request as another method.
pub(super) fn overrides_method(target: &str, headers: &HeaderMap) -> bool {
    let overrides = |pair: &str| {
        let pair = percent_decode_str(pair).decode_utf8_lossy().to_ascii_lowercase();
        let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
        let writes = WRITING_METHODS.contains(&value.trim_matches([' ', '+']));
        // `method=fit` and `payment_method=card` are ordinary parameters.
        (name != "method" && is_override_name(name)) || (name.contains("method") && writes)
    };
    OVERRIDE_HEADERS.iter().any(|name| headers.contains_key(*name))
        || target.split(['?', '&', ';']).skip(1).any(overrides)
}

/// Whether a parameter asks the origin to act as another user, as GitLab's and Gitea's `sudo` does.
pub(super) fn impersonates(target: &str) -> bool {
    target.split(['?', '&', ';']).skip(1).any(|pair| {
        let pair = percent_decode_str(pair).decode_utf8_lossy().to_ascii_lowercase();
        let name = pair.split(['=', '[']).next().unwrap_or_default().trim_matches([' ', '+']);
        name == "sudo" || name.starts_with("impersonate")
    })
}

/// Compares letters only: PHP reads `.method` as `_method`, and CGI reads `_` as `-`.
pub(crate) fn is_override_name(name: &str) -> bool {
    let name = name.split('[').next().unwrap_or(name);
    let letters: String = name.chars().filter(char::is_ascii_alphabetic).collect();
    let letters = letters.strip_prefix('x').unwrap_or(&letters);
    let letters = letters.strip_prefix("http").unwrap_or(letters);
    matches!(letters, "method" | "methodoverride")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::message::hop;

    #[test]
    fn method_overrides_are_found_in_every_spelling() {
        let none = HeaderMap::new();
        for target in [
            "/a?_method=DELETE",
            "/a?x=1&%5FMethod=anything",
            "/a?x=1;_method=PUT",
            "/a;_method=PUT",
            "/a?.method=PUT",
            "/a?_method[]=PUT",
            "/a?$httpMethod=PUT",
            "/a?X-HTTP-Method-Override=PUT",
            "/a?method=delete",
            "/a?request_method=%50OST",
        ] {
            assert!(overrides_method(target, &none), "{target}");
        }
        for target in ["/_method", "/a?method=fit", "/a?payment_method=card", "/a?q=_method"] {
            assert!(!overrides_method(target, &none), "{target}");
        }
        for name in OVERRIDE_HEADERS {
            let client = headers(&format!("{name}: DELETE"));
            assert!(overrides_method("/a", &client), "{name}");
            assert!(hop::fill_headers(&client).is_empty(), "{name}");
        }
    }

    #[test]
    fn parameters_that_name_another_user_are_found() {
        for target in ["/a?sudo=root", "/a?x=1&%53udo[]=1", "/a?impersonate_user=root"] {
            assert!(impersonates(target), "{target}");
        }
        assert!(!impersonates("/sudo?package=sudo&sudoku=1"));
    }
}
