//! Builds replies for objects: the head from the request, the object and the knobs, and a streamed
//! body.

use std::time::{Duration, SystemTime};

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use shoal_base::clock;

use super::OriginServerState;
use super::body::{BodyScript, ObjectBody};
use super::knobs::Knobs;
use super::pages::{self, DemoOriginReply};
use super::select::{ObjectSelection, Validators, select};
use super::stats::RequestTally;
use crate::content::ObjectName;

/// Last-Modified of every object without a version: 14 November 2023, 22:13:20 GMT.
pub const LAST_MODIFIED_UNIX_S: u64 = 1_700_000_000;

/// Each version has its own date, within the year after [`LAST_MODIFIED_UNIX_S`].
const VERSION_SPREAD_S: u32 = 365 * 24 * 3600;

/// Echoes the value of the request header that `Vary` names.
const VARIED_ON: HeaderName = HeaderName::from_static("x-varied-on");

/// The content type of all objects.
const OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Answers GET and HEAD of an object.
pub fn reply(
    state: &OriginServerState,
    object: &ObjectName,
    knobs: &Knobs,
    head: &Parts,
    tally: RequestTally,
) -> DemoOriginReply {
    let size = object.size_bytes();
    let validators = (!knobs.no_validators).then(|| Validators {
        etag: state.content.etag_of(object),
        last_modified: last_modified(object),
    });
    let selection = match knobs.status {
        Some(_) => ObjectSelection::Whole,
        None => select(&head.method, &head.headers, validators.as_ref(), size),
    };
    let (status, range) = match selection {
        ObjectSelection::Whole => (knobs.status.unwrap_or(StatusCode::OK), None),
        ObjectSelection::Slice { first, last } => {
            (StatusCode::PARTIAL_CONTENT, Some(format!("bytes {first}-{last}/{size}")))
        }
        ObjectSelection::NotModified => (StatusCode::NOT_MODIFIED, None),
        ObjectSelection::Unsatisfiable => {
            (StatusCode::RANGE_NOT_SATISFIABLE, Some(format!("bytes */{size}")))
        }
    };
    let (first, length) = match selection {
        ObjectSelection::Slice { first, last } => (first, last + 1 - first),
        _ => (0, size),
    };
    if selection == ObjectSelection::NotModified {
        tally.not_modified();
    }
    let is_empty = selection == ObjectSelection::Unsatisfiable
        || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let mut reply = pages::empty(status);
    let range = range.and_then(|range| HeaderValue::try_from(range).ok());
    let fields = [
        (header::ACCEPT_RANGES, (!is_empty).then_some(HeaderValue::from_static("bytes"))),
        (header::CONTENT_TYPE, (!is_empty).then_some(OCTET_STREAM)),
        (header::CONTENT_RANGE, range),
        (header::CONTENT_LENGTH, (!is_empty && !knobs.no_length).then(|| length.into())),
    ];
    let fields =
        metadata(state, knobs, &head.headers, validators.as_ref()).into_iter().chain(fields);
    reply.headers_mut().extend(fields.filter_map(|(name, value)| Some((name, value?))));
    if !is_empty && head.method != Method::HEAD {
        let stall = knobs.stall_at_bytes.map(|at| (at, knobs.stall));
        let script = BodyScript { length_bytes: length, cut_bytes: knobs.cut_bytes, stall };
        let reader = state.content.open(object, first);
        let pacer = state.pacer.clone();
        *reply.body_mut() = ObjectBody { reader, script, pacer, tally }.into_body();
    }
    reply
}

/// Headers that a 304 carries as well.
fn metadata(
    state: &OriginServerState,
    knobs: &Knobs,
    headers: &HeaderMap,
    validators: Option<&Validators>,
) -> [(HeaderName, Option<HeaderValue>); 8] {
    let date = |time| HeaderValue::try_from(httpdate::fmt_http_date(time)).ok();
    let cache_control = match (&knobs.cache_control, knobs.expires_s) {
        (None, None) => Some(state.cache_control.clone()),
        (given, _) => given.clone().filter(|value| !value.is_empty()),
    };
    let cookie = HeaderValue::from_static("session=loadtest; Path=/");
    [
        (header::ETAG, validators.and_then(|it| HeaderValue::from_str(&it.etag).ok())),
        (header::LAST_MODIFIED, validators.and_then(|it| date(it.last_modified))),
        (header::CACHE_CONTROL, cache_control),
        (header::EXPIRES, knobs.expires_s.and_then(|seconds| date(from_now(seconds)))),
        (header::AGE, knobs.age.clone()),
        (header::VARY, knobs.vary.clone().map(HeaderValue::from)),
        (VARIED_ON, knobs.vary.as_ref().and_then(|name| headers.get(name)).cloned()),
        (header::SET_COOKIE, knobs.set_cookie.then_some(cookie)),
    ]
}

fn last_modified(object: &ObjectName) -> SystemTime {
    let base = SystemTime::UNIX_EPOCH + Duration::from_secs(LAST_MODIFIED_UNIX_S);
    if object.version().is_empty() {
        return base;
    }
    let hash = blake3::hash(object.version());
    let [a, b, c, d, ..] = *hash.as_bytes();
    let spread = u32::from_le_bytes([a, b, c, d]) % VERSION_SPREAD_S;
    base + Duration::from_secs(1 + u64::from(spread))
}

fn from_now(seconds: i64) -> SystemTime {
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(clock::unix_ms());
    let distance = Duration::from_secs(seconds.unsigned_abs());
    if seconds < 0 { now - distance } else { now + distance }
}
