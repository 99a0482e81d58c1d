//! Requests to the user's own site, whose bytes cannot be predicted.
//!
//! A response is verified if it is complete, has the expected status, and has the same body
//! as the first response with its URL, strong `ETag`, coding and range. Redirects are not followed.

use std::collections::HashMap;

use futures::StreamExt;
use http::header::{CONTENT_ENCODING, CONTENT_RANGE, ETAG, IF_NONE_MATCH, RANGE};
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::BodyStream;
use hyper::body::Incoming;

use super::LoadRun;
use super::logged_sizes::LoggedSizes;
use super::request::RequestOutline;
use crate::sample::{FailureKind, RequestFailure, RequestSample};
use crate::scenario::EdgeUrl;
use crate::units::error_chain;
use crate::workload::{RequestSpec, ScheduledRequest, SiteUrl};

/// Most bodies whose hashes are remembered; later ones are not compared.
const BODIES_MAX: usize = 1_000_000;
/// Longest `ETag` that is kept for conditional requests, in bytes.
const TAG_BYTES_MAX: usize = 256;

/// What the site has sent so far.
#[derive(Debug, Default)]
pub(super) struct SeenBodies {
    /// The hash of the first body for each result of [`identify_body`].
    hashes: HashMap<blake3::Hash, blake3::Hash>,
    /// The latest `ETag` of each object.
    tags: HashMap<usize, String>,
    /// The real size of each object whose offsets are guessed.
    sizes: HashMap<usize, u64>,
    logged: LoggedSizes,
}

impl SeenBodies {
    /// Whether `body` equals the first one of its identity; `None` if there is none.
    fn compare(&mut self, identity: blake3::Hash, body: blake3::Hash) -> Option<bool> {
        let is_same = self.hashes.get(&identity).map(|first| *first == body);
        if is_same.is_none() && self.hashes.len() < BODIES_MAX {
            self.hashes.insert(identity, body);
        }
        is_same
    }
}

/// A hash of everything that determines a body; `None` if the response promises no exact bytes.
fn identify_body(url: &SiteUrl, status: StatusCode, headers: &HeaderMap) -> Option<blake3::Hash> {
    let value = |name| headers.get(name).map_or(&[][..], |value| value.as_bytes());
    let is_range = status == StatusCode::PARTIAL_CONTENT && headers.contains_key(CONTENT_RANGE);
    if url.is_head || !(status == StatusCode::OK || is_range) || !value(ETAG).starts_with(b"\"") {
        return None;
    }
    let mut hasher = blake3::Hasher::new();
    let values = [ETAG, CONTENT_ENCODING, CONTENT_RANGE].map(value);
    for part in [url.host.as_bytes(), url.target.as_bytes()].into_iter().chain(values) {
        hasher.update(part).update(b"\n");
    }
    Some(hasher.finalize())
}

/// Compares a status with the log's, which is `Some(None)` for content. Without a log, only errors fail.
fn check_status(status: StatusCode, logged: Option<Option<u16>>) -> Result<(), String> {
    let code = status.as_u16();
    let Some(logged) = logged else {
        return if code < 400 { Ok(()) } else { Err(status.to_string()) };
    };
    match logged {
        // A replay cannot always send the original's range or condition, so these replace each other.
        None if matches!(code, 200 | 203 | 206 | 304) => Ok(()),
        None => Err(format!("{status}, but the log has content")),
        Some(logged) if logged == code || (is_circumstantial(logged) && code < 400) => Ok(()),
        Some(logged) => Err(format!("{status}, but the log has {logged}")),
    }
}

/// Whether a logged status depends on the moment, or on headers that a replay does not send. From 440
/// on, proxies also have their own codes for clients that left.
fn is_circumstantial(status: u16) -> bool {
    matches!(status, ..200 | 400 | 408 | 412 | 416 | 421 | 425 | 429 | 431 | 440..=450 | 452..)
}

/// Moves a range that ends beyond an object into the object, and keeps its length. If the size is
/// given as 0, the range moves to the start.
fn fit_range(spec: RequestSpec, size_bytes: u64) -> RequestSpec {
    match spec {
        RequestSpec::Range { first, last } if last >= size_bytes => {
            let span = last - first;
            let first = (first % size_bytes.max(1)).min(size_bytes.saturating_sub(span + 1));
            RequestSpec::Range { first, last: first + span }
        }
        _ => spec,
    }
}

fn parse_object_size(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_RANGE)?.to_str().ok()?.rsplit_once('/')?.1.parse().ok()
}

impl LoadRun {
    /// Requests a range whose offset is guessed. Until a response has stated the object's size, the
    /// guess may get a 416; the range is then requested from the start.
    async fn fetch_guessed_range(
        &self,
        mut due: ScheduledRequest,
        edge: &EdgeUrl,
        url: &SiteUrl,
        sample: &mut RequestSample,
    ) -> Result<Response<Incoming>, RequestFailure> {
        let known_bytes = self.seen.lock().sizes.get(&due.object).copied();
        due.spec = fit_range(due.spec, known_bytes.unwrap_or(u64::MAX));
        let mut response = self.fetch_site_head(due, edge, url, sample).await?;
        if response.status() == StatusCode::RANGE_NOT_SATISFIABLE {
            due.spec = fit_range(due.spec, 0);
            response = self.fetch_site_head(due, edge, url, sample).await?;
        }
        if let Some(size_bytes) = parse_object_size(response.headers()) {
            self.seen.lock().sizes.insert(due.object, size_bytes);
        }
        Ok(response)
    }

    async fn fetch_site_head(
        &self,
        due: ScheduledRequest,
        edge: &EdgeUrl,
        url: &SiteUrl,
        sample: &mut RequestSample,
    ) -> Result<Response<Incoming>, RequestFailure> {
        let condition = match due.spec {
            RequestSpec::Whole => None,
            RequestSpec::Range { first, last } => Some((RANGE, format!("bytes={first}-{last}"))),
            RequestSpec::IfChanged => {
                self.seen.lock().tags.get(&due.object).map(|tag| (IF_NONE_MATCH, tag.clone()))
            }
            RequestSpec::IfOther => Some((IF_NONE_MATCH, "\"shoal-loadtest\"".to_owned())),
        };
        let method = if url.is_head { Method::HEAD } else { Method::GET };
        let outline = RequestOutline { method, host: &url.host, target: &url.target, condition };
        self.fetch_head(due, edge, outline, sample).await
    }

    /// Requests `url` from `edge`, and checks the response.
    pub(super) async fn exchange_with_site(
        &self,
        due: ScheduledRequest,
        edge: &EdgeUrl,
        url: &SiteUrl,
        sample: &mut RequestSample,
    ) -> Result<(), RequestFailure> {
        let response = if url.has_guessed_offsets && matches!(due.spec, RequestSpec::Range { .. }) {
            self.fetch_guessed_range(due, edge, url, sample).await?
        } else {
            self.fetch_site_head(due, edge, url, sample).await?
        };
        let (head, body) = response.into_parts();
        let mut hasher = blake3::Hasher::new();
        let mut frames = BodyStream::new(body);
        while let Some(frame) = frames.next().await {
            let frame = frame.map_err(|error| {
                RequestFailure::new(FailureKind::Truncated, error_chain(&error))
            })?;
            let Ok(data) = frame.into_data() else { continue };
            sample.first_byte.get_or_insert_with(|| self.clock.now());
            sample.received_bytes += data.len() as u64;
            hasher.update(&data);
        }
        sample.first_byte.get_or_insert_with(|| self.clock.now());
        let logged = self.scenario.load.real_paths.then_some(url.logged_status);
        check_status(head.status, logged)
            .map_err(|detail| RequestFailure::new(FailureKind::Status, detail))?;
        let identity = identify_body(url, head.status, &head.headers);
        let tag = head.headers.get(ETAG).and_then(|tag| tag.to_str().ok());
        let mut seen = self.seen.lock();
        if let Some(tag) = tag.filter(|tag| tag.len() <= TAG_BYTES_MAX) {
            seen.tags.insert(due.object, tag.to_owned());
        }
        sample.is_as_logged = seen.logged.compare(url, due.spec, &head, sample.received_bytes);
        let is_same = identity.and_then(|identity| seen.compare(identity, hasher.finalize()));
        sample.compared = is_same.is_some();
        if is_same == Some(false) {
            let detail = "the body differs from an earlier one with the same strong ETag";
            return Err(RequestFailure::new(FailureKind::Wrong, detail));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_needs_the_logged_status_unless_that_was_circumstantial() {
        let list_accepted = |logged| {
            let is_accepted =
                |code: &u16| check_status(StatusCode::from_u16(*code).unwrap(), logged).is_ok();
            [200, 204, 304, 301, 302, 404, 503].into_iter().filter(is_accepted).collect::<Vec<_>>()
        };
        assert_eq!(list_accepted(None), [200, 204, 304, 301, 302]);
        assert_eq!(list_accepted(Some(None)), [200, 304]);
        for logged in [204, 301, 404] {
            assert_eq!(list_accepted(Some(Some(logged))), [logged]);
        }
        assert_eq!(list_accepted(Some(Some(499))), [200, 204, 304, 301, 302]);
        assert_eq!(list_accepted(Some(Some(503))), [200, 204, 304, 301, 302, 503]);
    }

    #[test]
    fn a_guessed_range_moves_into_the_object() {
        let range = |first: u64| RequestSpec::Range { first, last: first + 9 };
        let fitted = [60, 55, 30, 5, 0].map(|size_bytes| fit_range(range(50), size_bytes));
        assert_eq!(fitted, [50, 45, 20, 0, 0].map(range));
    }
}
