//! Keeps a site's secret out of responses: origins quote requests in errors, redirects and debug
//! pages.
//!
//! Invariants: the body of an error or a redirect is always replaced, because it can quote the
//! secret in any encoding. Headers and other bodies are searched for the secret. Sessions that the
//! origin opens for the site stay here.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION, TRAILER};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, Full, Limited};
use memchr::memmem::Finder;
use percent_encoding::{percent_decode, utf8_percent_encode};
use serde_json::{Value, json};
use shoal_http::site::Site;

use super::s3::{RESERVED, SESSION};
use crate::message::body::{BoxError, ReceivedBody};
use crate::message::response::CheckedResponse;

/// Minimum length in bytes of a token that is searched for on its own. Shorter ones could match by
/// chance.
const IN_HEADER_BYTES_MIN: usize = 6;
const IN_BODY_BYTES_MIN: usize = 8;
/// The minimum for a password without its user name, which may be an ordinary word.
const PASSWORD_BYTES_MIN: usize = 12;
/// Longest error body that is read for its code, in bytes, and the longest wait for it.
const ERROR_BYTES_MAX: usize = 64 * 1024;
const ERROR_WAIT: Duration = Duration::from_secs(2);
/// Longest error code, in bytes.
const CODE_BYTES_MAX: usize = 64;
/// The message in a replaced body.
const MESSAGE: &str =
    "Shoal removed the origin's message, since the request had the site's credentials";

/// Response headers that carry a session or a token, which would work like the secret.
const SESSION_HEADERS: &str = "authentication-info authorization set-cookie set-cookie2 \
                               x-amz-security-token x-auth-token x-subject-token";
/// The headers of an error that clients and caches need. A name that ends in `-` is a prefix.
const ERROR_HEADERS: &str = "accept-ranges access-control- age allow cache-control content-range \
                             date docker-distribution-api-version etag expires last-modified \
                             pragma ratelimit ratelimit- retry-after vary www-authenticate \
                             x-amz-bucket-region x-amz-delete-marker x-amz-id-2 x-amz-request-id \
                             x-amz-version-id x-error-code x-ratelimit- x-repo-commit x-request-id";
/// Headers that describe the bytes of a body.
const BODY_HEADERS: &str =
    "content-digest content-encoding content-md5 content-type digest repr-digest";

/// The forms in which an origin may quote the secret of one request.
pub(super) struct SentSecret(Vec<Finder<'static>>);

impl SentSecret {
    /// Collects the secrets in a request's headers; `None` if it has none.
    pub(super) fn find(sent: &HeaderMap) -> Option<Self> {
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let authorization = text(sent.get(AUTHORIZATION)?);
        let mut secrets: Vec<String> = sent.get(SESSION).map(text).into_iter().collect();
        match authorization.split_once(' ').unwrap_or_default() {
            ("Basic", encoded) => {
                let login = BASE64.decode(encoded.as_bytes()).unwrap_or_default();
                let login = String::from_utf8_lossy(&login).into_owned();
                let password = login.split_once(':').map(|(_, password)| password.to_owned());
                secrets.extend(password.filter(|it| it.len() >= PASSWORD_BYTES_MIN));
                secrets.extend([encoded.trim_end_matches('=').to_owned(), login]);
            }
            ("Bearer", token) => secrets.push(token.trim_end_matches('=').to_owned()),
            (_, signed) => secrets.extend(signed.rsplit('=').next().map(str::to_owned)),
        }
        secrets.retain(|secret| secret.len() >= IN_HEADER_BYTES_MIN);
        if !secrets.iter().any(|it| it.len() >= IN_BODY_BYTES_MIN && authorization.contains(it)) {
            secrets.push(authorization);
        }
        let forms = secrets.into_iter().flat_map(|secret| {
            [utf8_percent_encode(&secret, RESERVED).to_string(), secret.replace('/', "\\/"), secret]
        });
        let mut forms: Vec<String> = forms.collect();
        forms.sort_unstable();
        forms.dedup();
        Some(Self(forms.iter().map(|form| Finder::new(form).into_owned()).collect()))
    }

    fn is_in(&self, bytes: &[u8]) -> bool {
        self.0.iter().any(|form| form.find(bytes).is_some())
    }

    /// Whether a header value contains the secret, even percent-encoded twice, as in a URL nested
    /// in another URL.
    fn is_in_header(&self, value: &HeaderValue) -> bool {
        let once: Vec<u8> = percent_decode(value.as_bytes()).collect();
        let twice: Vec<u8> = percent_decode(&once).collect();
        [value.as_bytes(), &once, &twice].iter().any(|bytes| self.is_in(bytes))
    }

    /// The position from which the end of `bytes` could be the beginning of the secret.
    fn partial_match_start(&self, bytes: &[u8]) -> usize {
        let starts = self.0.iter().map(Finder::needle).filter_map(|form| {
            let from = bytes.len().saturating_sub(form.len());
            let candidates = memchr::memchr_iter(*form.first()?, &bytes[from..]);
            candidates.map(|at| from + at).find(|at| form.starts_with(&bytes[*at..]))
        });
        starts.min().unwrap_or(bytes.len())
    }

    /// Removes the secret from the response to the request that carried it.
    ///
    /// # Errors
    /// When the response redirects to a URL that contains the secret.
    pub(super) async fn remove_from(
        mut self,
        mut response: CheckedResponse,
        site: &Site,
        method: &Method,
    ) -> Result<CheckedResponse, &'static str> {
        let status = response.parts.status;
        let headers = &mut response.parts.headers;
        let leaks =
            |name: &HeaderName| headers.get_all(name).iter().any(|it| self.is_in_header(it));
        if status.is_redirection() && leaks(&LOCATION) {
            return Err("the origin redirects to a URL that contains the site's secret");
        }
        let is_content = status.is_success() || status == StatusCode::NOT_MODIFIED;
        let is_needed = |name: &HeaderName| {
            if status.is_redirection() {
                !is_listed(BODY_HEADERS, name)
            } else {
                is_listed(ERROR_HEADERS, name)
                    || site.rules.targeted.contains(name)
                    || site.rules.tags.contains(name)
            }
        };
        let removed = headers.keys().filter(|name| {
            let is_session = is_listed(SESSION_HEADERS, name);
            is_session || *name == TRAILER || leaks(name) || !(is_content || is_needed(name))
        });
        for name in removed.cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
        if is_content {
            self.0.retain(|form| form.needle().len() >= IN_BODY_BYTES_MIN);
            let search = |body| SearchedBody { body: Some(body), secret: self, held: Bytes::new() };
            return Ok(response.map_body(|body| search(body).boxed_unsync()));
        }
        let original = response.replace_body(full_body(Bytes::new()), None);
        if *method == Method::HEAD {
            return Ok(response);
        }
        let read = tokio::time::timeout(ERROR_WAIT, read_error(original)).await;
        let (kind, text) = self.rewrite_error(status, &read.unwrap_or_default());
        response.parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        let length = text.len() as u64;
        response.replace_body(full_body(text.into()), Some(length));
        Ok(response)
    }

    /// The media type and text that replace an error body. Clients of object stores and registries
    /// act on the error's code, so it is kept, in the same format.
    fn rewrite_error(&self, status: StatusCode, body: &[u8]) -> (&'static str, String) {
        let is_code = |code: &&str| {
            (1..=CODE_BYTES_MAX).contains(&code.len())
                && code.bytes().all(|byte| byte.is_ascii_alphabetic() || b"_.".contains(&byte))
                && !self.is_in(code.as_bytes())
        };
        let document: Value = serde_json::from_slice(body).unwrap_or_default();
        if let Some(code) = document["errors"][0]["code"].as_str().filter(is_code) {
            let errors = json!({ "errors": [{ "code": code, "message": MESSAGE }] });
            return ("application/json", errors.to_string());
        }
        let text = String::from_utf8_lossy(body);
        let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
        match code.map(|(code, _)| code).filter(is_code) {
            Some(code) => (
                "application/xml",
                format!(
                    "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
                     <Error><Code>{code}</Code><Message>{MESSAGE}</Message></Error>"
                ),
            ),
            None => ("text/plain; charset=utf-8", format!("{status}\n{MESSAGE}.\n")),
        }
    }
}

fn is_listed(list: &str, name: &HeaderName) -> bool {
    let name = name.as_str();
    list.split(' ').any(|known| known == name || (known.ends_with('-') && name.starts_with(known)))
}

fn full_body(bytes: Bytes) -> ReceivedBody {
    Full::new(bytes).map_err(BoxError::from).boxed_unsync()
}

/// Reads an error body; empty if it breaks off or is too long.
fn read_error(body: ReceivedBody) -> BoxFuture<'static, Bytes> {
    let read = Limited::new(body, ERROR_BYTES_MAX).collect();
    read.map(|read| read.map(|read| read.to_bytes()).unwrap_or_default()).boxed()
}

/// A body that fails just before the first byte of the secret, if it contains the secret. It has no
/// trailers.
struct SearchedBody {
    /// `None` after its end.
    body: Option<ReceivedBody>,
    secret: SentSecret,
    /// Received bytes that may be the beginning of the secret.
    held: Bytes,
}

impl Body for SearchedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        while let Some(body) = &mut this.body {
            let Some(frame) = ready!(Pin::new(body).poll_frame(cx)) else {
                this.body = None;
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.held)))));
            };
            let Ok(mut bytes) = frame?.into_data() else { continue };
            if !this.held.is_empty() {
                bytes = [&this.held[..], &bytes[..]].concat().into();
            }
            if this.secret.is_in(&bytes) {
                this.body = None;
                return Poll::Ready(Some(Err("the response contains the site's secret".into())));
            }
            this.held = bytes.split_off(this.secret.partial_match_start(&bytes));
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        Poll::Ready(None)
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http_body_util::{BodyStream, StreamBody};

    use super::*;

    fn secret(authorization: &'static str) -> SentSecret {
        let sent = HeaderMap::from_iter([(AUTHORIZATION, HeaderValue::from_static(authorization))]);
        SentSecret::find(&sent).unwrap()
    }

    #[test]
    fn secrets_are_found_as_origins_quote_them() {
        // me:open/Sesame+4711
        let basic = secret("Basic bWU6b3Blbi9TZXNhbWUrNDcxMQ==");
        for quoted in [
            "/login?was=Basic+bWU6b3Blbi9TZXNhbWUrNDcxMQ%3D%3D",
            "https://me:open%2fSesame%2b4711@o.test/",
            "/a?next=%2Fb%3Fp%3Dopen%252fSesame%252b4711",
            "{\"password\":\"open\\/Sesame+4711\"}",
        ] {
            assert!(basic.is_in_header(&HeaderValue::from_static(quoted)), "{quoted}");
        }
        assert!(!basic.is_in(b"Basic realm=me"));
        assert!(secret("Bearer t1").is_in(b"got Bearer t1") && !secret("Bearer t1").is_in(b"t1"));
    }

    #[test]
    fn errors_keep_their_code_and_nothing_else() {
        let secret = secret("Bearer lettersonly");
        for (body, kind, phrase) in [
            ("<Error><Code>NoSuchKey</Code>lettersonly", "xml", "<Code>NoSuchKey</Code>"),
            (
                "{\"errors\":[{\"code\":\"MANIFEST_UNKNOWN\",\"detail\":\"lettersonly\"}]}",
                "json",
                "\"code\":\"MANIFEST_UNKNOWN\"",
            ),
            ("<Code>lettersonly</Code>", "plain", "404 Not Found"),
            ("[\"lettersonly\"]", "plain", "404 Not Found"),
        ] {
            let (media_type, text) = secret.rewrite_error(StatusCode::NOT_FOUND, body.as_bytes());
            assert!(media_type.contains(kind) && text.contains(phrase), "{text}");
            assert!(!text.contains("lettersonly"), "{text}");
        }
    }

    #[tokio::test]
    async fn a_body_ends_before_the_secret_wherever_it_is_split() {
        for (text, is_whole) in [("..hf_4711token..", false), ("hf_4711toke.hf_47", true)] {
            for size in 1..=text.len() {
                let pieces = text.as_bytes().chunks(size).map(Bytes::from_static);
                let frames = stream::iter(pieces.map(|piece| Ok(Frame::data(piece))));
                let body = Some(BodyExt::boxed_unsync(StreamBody::new(frames)));
                let secret = secret("Bearer hf_4711token");
                let body = BodyStream::new(SearchedBody { body, secret, held: Bytes::new() });
                let frames: Vec<_> = StreamExt::collect(body).await;
                assert_eq!(frames.iter().all(Result::is_ok), is_whole, "{text} by {size}");
                let data = frames.into_iter().flatten().flat_map(|it| it.into_data().unwrap());
                let got = String::from_utf8(data.collect()).unwrap();
                assert!(if is_whole { got == text } else { "..".starts_with(&got) }, "{got}");
            }
        }
    }
}
