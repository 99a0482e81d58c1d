//! PURE. Replaces clients' secrets in URLs by `*`, for logs and traces.
//!
//! Invariants: names are recognised in any letter case and percent-encoding. A value that contains
//! a secret anywhere, such as a URL with a token, is replaced as a whole. In doubt a value is
//! replaced: unlike the rules for cache keys, a false match here costs only detail in a log.

use std::borrow::Cow;
use std::sync::LazyLock;

use percent_encoding::percent_decode_str;

use super::glob::glob_matches;

/// How many layers of percent-encoding are removed. A value with more layers counts as a secret.
const DECODINGS_MAX: usize = 4;
/// Shortest segment that counts as the token of a conda channel.
const CHANNEL_TOKEN_BYTES_MIN: usize = 20;

/// A name that contains one of these is secret.
const SECRET_FRAGMENTS: &str = "accessid accesskey apikey assertion authoriz bearer cookie credential \
                            csrf hmac jwt passphrase passw privatekey saml secret sessid session \
                            signature token verifier xsrf";
/// A name with one of these words is secret: `api_key` and `authCode`, but not `keyword`.
const SECRET_WORDS: &str = "appkey auth authcode authkey authz code hdnea hdntl hdnts jwe jws key \
                            nonce otp pass passcode pat pin pw pwd sas sess sid sig sign state ticket totp";
/// Name prefixes of object stores' signature parameters.
const SECRET_PREFIXES: &str = "x-amz- x-goog- x-oss-";
/// Common names that belong to a signature if the query has one: CloudFront's, S3's and Azure's.
const BESIDE_SIGNATURE: &str =
    "expires policy saoid sdd se si sip ske skoid sks skt sktid skv sp spr sr srt ss st sv";

/// [`SECRET_FRAGMENTS`], [`SECRET_WORDS`] and [`SECRET_PREFIXES`] as lists. Splitting them for every
/// name would take longer than the search.
static SECRET_LISTS: LazyLock<[Vec<&str>; 3]> = LazyLock::new(|| {
    [SECRET_FRAGMENTS, SECRET_WORDS, SECRET_PREFIXES].map(|names| names.split(' ').collect())
});

/// Redacts a path with its query. `extra_names` are further secret parameters, in any letter case;
/// `*` in them matches any text.
pub fn redact_target(target: &str, extra_names: &[String]) -> String {
    let names = SecretNames(extra_names);
    let Some((path, query)) = target.split_once('?') else { return names.redact_path(target) };
    let is_named = |pair: &str, names: &str| {
        let name = decode(split_pair(pair).0).unwrap_or_default();
        names
            .as_bytes()
            .split(|byte| *byte == b' ')
            .any(|it| it.eq_ignore_ascii_case(name.as_bytes()))
    };
    let is_signed = query.split('&').any(|pair| is_named(pair, "sig signature"));
    let mut redacted = names.redact_path(path);
    redacted.reserve(query.len() + 1);
    for (index, pair) in query.split('&').enumerate() {
        redacted.push(if index == 0 { '?' } else { '&' });
        redacted += &names.redact_pair(pair, is_signed && is_named(pair, BESIDE_SIGNATURE));
    }
    redacted
}

/// Redacts the path of a target, and leaves the query out.
pub fn redact_path(target: &str, extra_names: &[String]) -> String {
    SecretNames(extra_names).redact_path(target.split('?').next().unwrap_or(target))
}

/// Redacts the user name and password in an authority or in a `Host` header.
pub fn redact_authority(authority: &str) -> Cow<'_, str> {
    match authority.rsplit_once('@') {
        Some((_, host)) => Cow::Owned(format!("*@{host}")),
        None => Cow::Borrowed(authority),
    }
}

/// Redacts the quoted strings of a header value, such as the `key` of another cache in
/// `Cache-Status`.
pub fn redact_quoted(value: &str, extra_names: &[String]) -> String {
    if !value.contains('"') {
        return value.to_owned();
    }
    let pieces = value.split('"').enumerate().map(|(index, piece)| match index % 2 {
        0 => piece.to_owned(),
        _ => redact_target(piece, extra_names),
    });
    pieces.collect::<Vec<_>>().join("\"")
}

/// The built-in names of secret parameters, plus a site's extra names.
#[derive(Clone, Copy)]
struct SecretNames<'a>(&'a [String]);

impl SecretNames<'_> {
    fn redact_path(self, path: &str) -> String {
        if is_plain(path) && !path.contains("/t/") {
            return path.to_owned();
        }
        let mut segments: Vec<String> = Vec::new();
        for segment in path.split('/') {
            if segments.last().is_some_and(|before| before == "t") && is_channel_token(segment) {
                segments.push("*".to_owned());
                continue;
            }
            // The authority of a URL inside the path.
            let is_authority = segments.len() > 1 && segments.last().is_some_and(String::is_empty);
            let segment = if is_authority { redact_authority(segment) } else { segment.into() };
            let pairs: Vec<_> = segment.split(';').map(|it| self.redact_pair(it, false)).collect();
            segments.push(pairs.join(";"));
        }
        segments.join("/")
    }

    fn redact_pair(self, pair: &str, is_secret: bool) -> Cow<'_, str> {
        match split_pair(pair) {
            (name, _) if self.has_embedded_secret(name) => Cow::Borrowed("*"),
            (name, Some(value))
                if is_secret || self.contains(name) || self.has_embedded_secret(value) =>
            {
                Cow::Owned(format!("{name}=*"))
            }
            _ => Cow::Borrowed(pair),
        }
    }

    /// Whether `name` is the name of a secret.
    fn contains(self, name: &str) -> bool {
        let Some(name) = decode(name) else { return true };
        let lower = name.to_ascii_lowercase();
        let letters: String = lower.chars().filter(char::is_ascii_alphabetic).collect();
        let [pieces, words, prefixes] = &*SECRET_LISTS;
        let is_word = |word: &str| words.contains(&word);
        pieces.iter().any(|piece| letters.contains(piece))
            || prefixes.iter().any(|prefix| lower.starts_with(prefix))
            || is_word(&letters)
            || separate_words(&name).split(' ').any(is_word)
            || self.0.iter().any(|extra| glob_matches(&extra.to_ascii_lowercase(), &lower))
    }

    /// Whether `text` contains a URL's password, a JWT, or a secret parameter or JSON member.
    fn has_embedded_secret(self, text: &str) -> bool {
        if is_plain(text) {
            return false;
        }
        let Some(text) = decode(text) else { return true };
        let has_user = text
            .rsplit_once('@')
            .is_some_and(|(before, _)| before.contains(':') || before.contains("//"));
        let has_jwt = text.split_once("eyJ").is_some_and(|(_, it)| it.matches('.').count() >= 2);
        let has_name = |separator: &str| {
            let before = text.rsplit(separator).skip(1);
            let mut names = before.filter_map(|it| it.rsplit(['?', '&', ';', '/', '"']).next());
            names.any(|name| self.contains(name))
        };
        has_user || has_jwt || has_name("=") || has_name("\":")
    }
}

/// Whether `text` lacks what every secret needs: a name with a value, a user, the start of a JWT, or
/// an encoding that could hide these. Most paths do.
fn is_plain(text: &str) -> bool {
    !text.bytes().any(|byte| matches!(byte, b'=' | b'"' | b'@' | b'%')) && !text.contains("eyJ")
}

/// Whether a segment after `/t/` may be the token of a conda channel, rather than a word.
fn is_channel_token(segment: &str) -> bool {
    let is_random = |word: &str| word.len() >= 8 && word.contains(|c: char| c.is_ascii_digit());
    segment.len() >= CHANNEL_TOKEN_BYTES_MIN && segment.split('-').any(is_random)
}

fn split_pair(pair: &str) -> (&str, Option<&str>) {
    pair.split_once('=').map_or((pair, None), |(name, value)| (name, Some(value)))
}

/// Removes all layers of percent-encoding; `None` if there are too many.
fn decode(text: &str) -> Option<Cow<'_, str>> {
    if !text.contains('%') {
        return Some(Cow::Borrowed(text));
    }
    let mut text = text.to_owned();
    for _ in 0..=DECODINGS_MAX {
        let decoded = percent_decode_str(&text).decode_utf8_lossy();
        if decoded == text {
            return Some(Cow::Owned(text));
        }
        text = decoded.into_owned();
    }
    None
}

/// Turns `user[apiKey]` into lower-case words with spaces between them.
fn separate_words(name: &str) -> String {
    let mut words = String::with_capacity(name.len() + 4);
    let mut after_lower = false;
    for c in name.chars() {
        if after_lower && c.is_ascii_uppercase() {
            words.push(' ');
        }
        words.push(if c.is_ascii_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
        after_lower = c.is_ascii_lowercase();
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_parameters_are_replaced() {
        let names = "jwt refresh_token id_token client_secret password passwd code key api-key \
                     apiKey JSESSIONID PHPSESSID sid session_id user[password] %6Awt %256Awt KEY \
                     X-Amz-Credential AWSAccessKeyId Key-Pair-Id SAMLResponse code_verifier \
                     client_assertion ticket auth Authorization __token__ hdnts authCode authz";
        for name in names.split(' ') {
            let redacted = redact_target(&format!("/a?v=1&{name}=hunter2;x&w=2"), &[]);
            assert_eq!(redacted, format!("/a?v=1&{name}=*&w=2"));
        }
    }

    #[test]
    fn secrets_inside_values_and_paths_are_replaced() {
        for (target, expected) in [
            ("/a?next=https://me:hunter2@h/", "/a?next=*"),
            ("/a?next=https%3A%2F%2Fhunter2%40h", "/a?next=*"),
            ("/a?next=%2Fb%3Fx%3D1%26jwt%3Dhunter2", "/a?next=*"),
            ("/a?next=%252Fb%253Fcode%253Dhunter2", "/a?next=*"),
            ("/a?x=1;password=hunter2", "/a?x=*"),
            ("/a?q={\"password\":\"hunter2\"}", "/a?q=*"),
            ("/a?t=eyJhbGc.eyJzdWI.hunter2", "/a?t=*"),
            ("/a?eyJhbGc.eyJzdWI.hunter2", "/a?*"),
            ("/a?token%3Dhunter2", "/a?*"),
            ("/a?sv=1&se=2&sig=x%3D&v=3", "/a?sv=*&se=*&sig=*&v=3"),
            ("/t/ab-01234567-89ab-cdef-hunter2/main/noarch", "/t/*/main/noarch"),
            ("/a;jsessionid=hunter2/b", "/a;jsessionid=*/b"),
            ("/get/https://me:hunter2@h/b", "/get/https://*@h/b"),
            ("/get/https%3A%2F%2Fme%3Ahunter2%40h/b", "/get/*/b"),
            ("/exp=1~hmac=hunter2/b", "/exp=*/b"),
            ("/dl/eyJhbGc.eyJzdWI.hunter2/b", "/dl/*/b"),
        ] {
            assert_eq!(redact_target(target, &[]), expected);
        }
        assert_eq!(redact_path("/a;sid=1?b=2", &[]), "/a;sid=*");
        assert_eq!(redact_authority("me:hun@ter2@h:80"), "*@h:80");
        let status = "cdn; key=\"/a?jwt=1\", shoal; detail=\"unknown host\"";
        assert_eq!(redact_quoted(status, &[]), status.replace('1', "*"));
    }

    #[test]
    fn targets_without_secrets_are_unchanged() {
        for target in [
            "",
            "/a?",
            "/token/key/password",
            "/t/release-notes-for-version-2/12",
            "/v2/a/blobs/sha256:00?ns=docker.io",
            "/@scope%2fname/-/a.tgz",
            "/golang.org/x/text/@v/list",
            "/b/year=2026/a?list-type=2&max-keys=5&versionId=7&expires=2",
            "/a?author=me&keyword=key&mail=me@h&next=https://h/b?c=1",
        ] {
            assert_eq!(redact_target(target, &[]), target);
        }
    }

    #[test]
    fn extra_names_of_a_site_are_redacted() {
        let extra = ["MD5".to_owned(), "cdn-*".to_owned()];
        let redacted = redact_target("/a?md5=1&CDN-x=2&v=3&u=%2F%3Fmd5%3D4", &extra);
        assert_eq!(redacted, "/a?md5=*&CDN-x=*&v=3&u=*");
    }
}
