//! PURE. Removes the tokens of URLs from names and messages that pins and prefetches show.
//!
//! Invariant: a redacted name or message does not change when it is redacted again.

use crate::uri::redact::redact_target;

/// How names with a URL begin, in lower case. Other names cannot have a token.
const URL_PREFIXES: [&str; 4] = ["http:", "https:", "hls:", "sitemap:"];

/// Redacts a name or URL. `extra_names` are its site's `rights.credential_parameters`.
pub fn redact_name(name: &str, extra_names: &[String]) -> String {
    let lower = name.to_ascii_lowercase();
    if URL_PREFIXES.iter().any(|prefix| lower.starts_with(prefix)) {
        redact_target(name, extra_names)
    } else {
        name.to_owned()
    }
}

/// Redacts the URLs and paths in a message. Their site may be unknown, so the values of all
/// parameters are replaced.
pub fn redact_message(message: &str) -> String {
    let all = ["*".to_owned()];
    let redact_word = |word: &str| {
        let url = word.trim_start_matches('"').trim_end().trim_end_matches(['"', ':', ';', ',']);
        let has_path = url.contains("://") || url.starts_with('/') || url.contains(['?', ';', '&']);
        if has_path { word.replacen(url, &redact_target(url, &all), 1) } else { word.to_owned() }
    };
    message.split_inclusive(char::is_whitespace).map(redact_word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_url_are_redacted() {
        for (name, shown) in [
            ("HTTP://h:80/a?v=1&token=x&md5=y", "HTTP://h:80/a?v=1&token=*&md5=*"),
            ("hls:https://h/a;sid=x/b#access_token=y", "hls:https://h/a;sid=*/b#access_token=*"),
            ("image:h/a:1@sha256:00", "image:h/a:1@sha256:00"),
            ("s3://b/key=1/", "s3://b/key=1/"),
        ] {
            for name in [name, shown] {
                assert_eq!(redact_name(name, &["md5".to_owned()]), shown);
            }
        }
    }

    #[test]
    fn messages_lose_only_the_values_in_urls() {
        for (message, shown) in [
            ("hls:http://h/a?x=1: /b;s=2: it fails", "hls:http://h/a?x=*: /b;s=*: it fails"),
            ("\"http://u:p@h/a b?x=1\" is wrong;\n", "\"http://*@h/a b?x=*\" is wrong;\n"),
            ("image:h/a:1@sha256:00 has a=b; why?", "image:h/a:1@sha256:00 has a=b; why?"),
        ] {
            assert_eq!([message, shown].map(redact_message), [shown; 2]);
        }
    }
}
