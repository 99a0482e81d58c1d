//! PURE. AWS signature version 4 of requests without a body.
//!
//! Servers compute the signature from the path and query that they decode and encode again. Targets
//! are therefore sent in that encoding ([`canonical`]), so that what is signed is what is sent.

use data_encoding::HEXLOWER;
use http::header::{AUTHORIZATION, HOST, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use ring::{digest, hmac};

use crate::policy::date;

/// The SHA-256 of an empty body.
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const CONTENT_HASH: HeaderName = HeaderName::from_static("x-amz-content-sha256");
const DATE: HeaderName = HeaderName::from_static("x-amz-date");
pub(super) const SESSION: HeaderName = HeaderName::from_static("x-amz-security-token");
const MONTHS: &str = "JanFebMarAprMayJunJulAugSepOctNovDec";

/// All bytes except the unreserved ones of RFC 3986.
pub(super) const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATHS: &AsciiSet = &RESERVED.remove(b'/');

/// An access key.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::origin) struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
    /// The session token of temporary keys.
    pub(super) session: Option<String>,
}

/// Region and service.
pub(super) type Scope<'a> = (&'a str, &'a str);

/// The target in the encoding that signatures are computed from, with sorted parameters.
pub(super) fn canonical(target: &str) -> String {
    let encode = |text: &str, set| {
        percent_encode(&percent_decode_str(text).collect::<Vec<u8>>(), set).to_string()
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let path = encode(path, RESERVED_IN_PATHS);
    // Servers also read `+` in queries as a space.
    let query = query.replace('+', " ");
    let parameters = query.split('&').filter(|parameter| !parameter.is_empty());
    let mut parameters: Vec<(String, String)> = parameters
        .map(|parameter| match parameter.split_once('=') {
            Some((name, value)) => {
                (encode(name, RESERVED), format!("={}", encode(value, RESERVED)))
            }
            None => (encode(parameter, RESERVED), String::new()),
        })
        .collect();
    parameters.sort();
    let parameters: Vec<_> = parameters.into_iter().map(|(name, value)| name + &value).collect();
    if parameters.is_empty() { path } else { format!("{path}?{}", parameters.join("&")) }
}

/// Signs a request whose target is [`canonical`]. Its signature covers `Host`, `Range` and all
/// `x-amz-*` headers.
pub(super) fn sign(head: &mut Request<()>, key: &AccessKey, scope: Scope<'_>, now_ms: u64) {
    let (region, service) = scope;
    let time = timestamp(now_ms);
    let day = &time[..8];
    let headers = head.headers_mut();
    headers.insert(CONTENT_HASH, HeaderValue::from_static(EMPTY));
    insert(headers, DATE, &time);
    match &key.session {
        Some(session) => insert(headers, SESSION, session),
        None => drop(headers.remove(SESSION)),
    }
    // Servers disagree about bytes outside ASCII, and `Range` may stay unsigned.
    let signs_range = headers.get_all(RANGE).iter().all(|range| range.as_bytes().is_ascii());
    let is_signed = |name: &&HeaderName| {
        *name == HOST || (*name == RANGE && signs_range) || name.as_str().starts_with("x-amz-")
    };
    let mut names: Vec<HeaderName> = headers.keys().filter(is_signed).cloned().collect();
    names.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
    let lines: Vec<u8> = names.iter().flat_map(|name| normalise_header(headers, name)).collect();
    let signed = names.iter().map(HeaderName::as_str).collect::<Vec<_>>().join(";");
    let (method, path) = (head.method(), head.uri().path());
    let query = head.uri().query().unwrap_or_default().split('&');
    let query: Vec<String> = query
        .filter(|parameter| !parameter.is_empty())
        .map(|it| if it.contains('=') { it.to_owned() } else { format!("{it}=") })
        .collect();
    let query = query.join("&");
    let (before, after) = (format!("{method}\n{path}\n{query}\n"), format!("\n{signed}\n{EMPTY}"));
    let request = [before.as_bytes(), &lines, after.as_bytes()].concat();
    let request = HEXLOWER.encode(digest::digest(&digest::SHA256, &request).as_ref());
    let scope = format!("{day}/{region}/{service}/aws4_request");
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{request}");
    let secret = format!("AWS4{}", key.secret).into_bytes();
    let steps = [day, region, service, "aws4_request", &text];
    let signature = HEXLOWER.encode(&steps.iter().fold(secret, |key, step| mac(&key, step)));
    let id = &key.id;
    let value = format!(
        "{ALGORITHM} Credential={id}/{scope}, SignedHeaders={signed}, Signature={signature}"
    );
    insert(head.headers_mut(), AUTHORIZATION, &value);
}

/// Rewrites a header as one line with single spaces, which every server signs in the same way.
/// Returns its line in the canonical request.
fn normalise_header(headers: &mut HeaderMap, name: &HeaderName) -> Vec<u8> {
    let values = headers.get_all(name).iter().map(|value| {
        let words = value.as_bytes().split(u8::is_ascii_whitespace);
        words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(&b' ')
    });
    let value = values.collect::<Vec<_>>().join(&b',');
    if let Ok(mut normal) = HeaderValue::from_bytes(&value) {
        normal.set_sensitive(headers.get(name).is_some_and(HeaderValue::is_sensitive));
        headers.insert(name, normal);
    }
    [name.as_str().as_bytes(), b":", &value, b"\n"].concat()
}

fn insert(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(mut value) = HeaderValue::from_str(value) {
        value.set_sensitive(name != DATE);
        headers.insert(name, value);
    }
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

/// `20130524T000000Z`.
fn timestamp(unix_ms: u64) -> String {
    // `Fri, 24 May 2013 00:00:00 GMT`
    let text = date::format(unix_ms);
    let words: Vec<&str> = text.split(' ').collect();
    let [_, day, month, year, time, _] = words[..] else { return String::from("19700101T000000Z") };
    let month = 1 + MONTHS.find(month).unwrap_or_default() / 3;
    format!("{year}{month:02}{day}T{}Z", time.replace(':', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2013-05-24T00:00:00Z, the time of AWS's examples.
    const EXAMPLE_MS: u64 = 1_369_353_600_000;

    fn signature(host: &str, target: &str, headers: &[(&'static str, &str)]) -> String {
        let key = AccessKey {
            id: "AKIAIOSFODNN7EXAMPLE".into(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
            session: None,
        };
        let mut head =
            Request::builder().uri(canonical(target)).header(HOST, host).body(()).unwrap();
        for (name, value) in headers {
            head.headers_mut().append(*name, value.parse().unwrap());
        }
        sign(&mut head, &key, ("us-east-1", "s3"), EXAMPLE_MS);
        let value = head.headers()[AUTHORIZATION].to_str().unwrap();
        value.rsplit("Signature=").next().unwrap().to_owned()
    }

    /// The examples of AWS's documentation, "Signature Calculations for the Authorization Header".
    #[test]
    fn signatures_are_those_that_aws_publishes() {
        let host = "examplebucket.s3.amazonaws.com";
        for (target, headers, expected) in [
            (
                "/test.txt",
                &[("range", "bytes=0-9")][..],
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
            (
                "/?lifecycle",
                &[],
                "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
            ),
            (
                "/?prefix=J&max-keys=2",
                &[],
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ] {
            assert_eq!(signature(host, target, headers), expected, "{target}");
        }
    }

    /// However a client spells a key, it is sent and signed in one way.
    #[test]
    fn targets_are_sent_as_they_are_signed() {
        for (target, sent) in [
            ("/b/a+b (1).txt", "/b/a%2Bb%20%281%29.txt"),
            ("/b/a%2bb%20%281%29.txt", "/b/a%2Bb%20%281%29.txt"),
            ("/b/br[1]%5b2%5D", "/b/br%5B1%5D%5B2%5D"),
            ("/b/caf\u{e9}/%C3%A9", "/b/caf%C3%A9/%C3%A9"),
            ("/b//x/../y/.", "/b//x/../y/."),
            ("/b/100%/%zz", "/b/100%25/%25zz"),
            ("/b/~%7E*'", "/b/~~%2A%27"),
            ("/b?prefix=a+b&list-type=2&delimiter=/", "/b?delimiter=%2F&list-type=2&prefix=a%20b"),
            ("/b?uploads&&a=", "/b?a=&uploads"),
            ("/b?x=a=b%26c", "/b?x=a%3Db%26c"),
            ("/b?", "/b"),
        ] {
            assert_eq!(canonical(target), sent);
            assert_eq!(canonical(sent), sent);
        }
    }

    #[test]
    fn headers_are_sent_as_they_are_signed() {
        let name = HeaderName::from_static("x-amz-meta-a");
        let mut headers = HeaderMap::new();
        for value in [&b" a \t b"[..], b"\xe9"] {
            headers.append(&name, HeaderValue::from_bytes(value).unwrap());
        }
        assert_eq!(normalise_header(&mut headers, &name), b"x-amz-meta-a:a b,\xe9\n");
        assert_eq!((headers.len(), headers[&name].as_bytes()), (1, &b"a b,\xe9"[..]));
        assert_eq!(signature("h", "/a", &[("range", "\u{e9}")]), signature("h", "/a", &[]));
    }

    #[test]
    fn a_clients_own_headers_do_not_get_into_the_signature_unsigned() {
        let plain = signature("h", "/a", &[]);
        assert_eq!(
            signature("h", "/a", &[("accept", "x"), ("x-amz-date", "20010101T000000Z")]),
            plain
        );
        assert_eq!(signature("h", "/a", &[("x-amz-security-token", "theirs")]), plain);
        assert_ne!(signature("h", "/a", &[("x-amz-request-payer", "requester")]), plain);
    }
}
