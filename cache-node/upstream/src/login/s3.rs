//! Prepares requests for AWS signature version 4, which `reqsign` computes.
//!
//! Servers compute the signature from the path and query that they decode and encode again. Targets
//! are therefore sent in that encoding ([`canonical`]), so that what is signed is what is sent.

use aws_lc_rs::{digest, hmac};
use data_encoding::HEXLOWER;
use http::header::{CONTENT_TYPE, HOST, RANGE};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use reqsign_aws_v4::{Credential, RequestSigner};
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Context, SignRequest};
use shoal_http::message::hop;

const CONTENT_HASH: HeaderName = HeaderName::from_static("x-amz-content-sha256");
const DATE: HeaderName = HeaderName::from_static("x-amz-date");
pub(super) const SESSION: HeaderName = HeaderName::from_static("x-amz-security-token");

/// All bytes except the unreserved ones of RFC 3986.
pub(super) const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATHS: &AsciiSet = &RESERVED.remove(b'/');

/// An access key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct AccessKey {
    pub(super) id: String,
    pub(super) secret: String,
    /// The session token of temporary keys.
    pub(super) session: Option<String>,
}

/// The target in the encoding that signatures are computed from, with parameters sorted by name.
/// The values of a repeated parameter keep their order, which can change the response.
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
    parameters.sort_by(|one, other| one.0.cmp(&other.0));
    let parameters: Vec<_> = parameters.into_iter().map(|(name, value)| name + &value).collect();
    if parameters.is_empty() { path } else { format!("{path}?{}", parameters.join("&")) }
}

/// Signs a request whose target is [`canonical`]. The signature covers `body`, `Host`, `Range`,
/// `Content-Type` and all `x-amz-*` headers, but no header that a proxy may change.
pub(super) async fn sign(
    head: &mut Request<()>,
    key: &AccessKey,
    region: &str,
    service: &str,
    body: &[u8],
) -> Result<(), String> {
    let (mut signed, ()) = Request::new(()).into_parts();
    signed.method = head.method().clone();
    signed.uri = head.uri().clone();
    let headers = head.headers_mut();
    headers.remove(DATE);
    headers.remove(SESSION);
    hop::set(
        headers,
        CONTENT_HASH,
        HEXLOWER.encode(digest::digest(&digest::SHA256, body).as_ref()),
    );
    let is_signed = |name: &&HeaderName| {
        [HOST, RANGE, CONTENT_TYPE].contains(name) || name.as_str().starts_with("x-amz-")
    };
    for name in headers.keys().filter(is_signed) {
        signed.headers.extend(normalise_header(headers, name).map(|value| (name.clone(), value)));
    }
    let credential = Credential {
        access_key_id: key.id.clone(),
        secret_access_key: key.secret.clone(),
        session_token: key.session.clone(),
        expires_in: None,
    };
    let signer = RequestSigner::new(service, region).with_standard_session_token();
    let context = Context::new().with_crypto(RingCrypto);
    let result = signer.sign_request(&context, &mut signed, Some(&credential), None).await;
    result.map_err(|error| format!("the request cannot be signed: {error}"))?;
    head.headers_mut().extend(signed.headers);
    Ok(())
}

/// A header as one line with single spaces, which every server signs in the same way. `None` for a value
/// outside ASCII: servers disagree about those, so it stays unsigned.
fn normalise_header(headers: &HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    let values = headers.get_all(name).iter().map(|value| {
        Some(value.to_str().ok()?.split_ascii_whitespace().collect::<Vec<_>>().join(" "))
    });
    HeaderValue::from_str(&values.collect::<Option<Vec<_>>>()?.join(",")).ok()
}

/// The cryptography that `reqsign` needs. This signature version uses no SHA-1.
#[derive(Debug)]
struct RingCrypto;

impl CryptoProvider for RingCrypto {
    fn sha256(&self, input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        copy_digest(digest::digest(&digest::SHA256, input).as_ref())
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        copy_digest(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input).as_ref())
    }

    fn sha1(&self, _: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        Err(reqsign_core::Error::config_invalid("SHA-1 is not allowed"))
    }

    fn hmac_sha1(&self, _: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        self.sha1(input)
    }
}

fn copy_digest(bytes: &[u8]) -> reqsign_core::Result<[u8; 32]> {
    bytes.try_into().map_err(|_| reqsign_core::Error::unexpected("the digest has another length"))
}

#[cfg(test)]
mod tests {
    use http::header::AUTHORIZATION;

    use super::*;

    /// The headers of a signed request, and the names that its signature covers.
    async fn sign_headers(headers: &[(&'static str, &str)]) -> (HeaderMap, String) {
        let key = AccessKey { id: "id".into(), secret: "secret".into(), session: None };
        let mut head = Request::get("http://o.test/a").header(HOST, "h").body(()).unwrap();
        for (name, value) in headers {
            head.headers_mut().append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        sign(&mut head, &key, "us-east-1", "s3", &[]).await.unwrap();
        let value = head.headers()[AUTHORIZATION].to_str().unwrap();
        let names = value.split(", ").find_map(|field| field.strip_prefix("SignedHeaders="));
        (head.headers().clone(), names.unwrap().to_owned())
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
            ("/b?v=2&a&v=1", "/b?a&v=2&v=1"),
            ("/b?", "/b"),
        ] {
            assert_eq!(canonical(target), sent);
            assert_eq!(canonical(sent), sent);
        }
    }

    #[tokio::test]
    async fn headers_are_sent_as_they_are_signed() {
        let headers = [("x-amz-meta-a", " a \t b"), ("x-amz-meta-a", "c"), ("range", "bytes=0-9")];
        let (sent, names) = sign_headers(&headers).await;
        assert_eq!(sent.get_all("x-amz-meta-a").iter().collect::<Vec<_>>(), ["a b,c"]);
        assert_eq!(names, "host;range;x-amz-content-sha256;x-amz-date;x-amz-meta-a");
        let (sent, names) = sign_headers(&[("range", "\u{e9}")]).await;
        assert!(sent.contains_key(RANGE) && !names.contains("range"), "{names}");
    }

    #[tokio::test]
    async fn a_client_cannot_choose_the_time_or_the_session_of_a_signature() {
        let date = "20010101T000000Z";
        let headers = [("accept", "x"), ("x-amz-date", date), ("x-amz-security-token", "theirs")];
        let (sent, names) = sign_headers(&headers).await;
        assert_eq!(names, "host;x-amz-content-sha256;x-amz-date");
        assert!(sent[DATE] != date && !sent.contains_key(SESSION));
    }
}
