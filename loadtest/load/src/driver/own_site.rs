//! Requests to the user's own site, whose bytes cannot be predicted.
//!
//! A response is verified if it is complete, has no unexpected error status, and has the same body
//! as the first response with its URL, strong `ETag`, coding and range. Redirects are not followed.

use std::collections::HashMap;

use futures::StreamExt;
use http::header::{CONTENT_ENCODING, CONTENT_RANGE, ETAG, IF_NONE_MATCH, RANGE};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyStream;

use super::LoadRun;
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

impl LoadRun {
    /// Requests `url` from `edge`, and checks the response.
    pub(super) async fn exchange_with_site(
        &self,
        due: ScheduledRequest,
        edge: &EdgeUrl,
        url: &SiteUrl,
        sample: &mut RequestSample,
    ) -> Result<(), RequestFailure> {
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
        let (head, body) = self.fetch_head(due, edge, outline, sample).await?.into_parts();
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
        let status = head.status.as_u16();
        if status >= 400 && url.logged_status != Some(status) {
            return Err(RequestFailure::new(FailureKind::Status, head.status.to_string()));
        }
        let identity = identify_body(url, head.status, &head.headers);
        let tag = head.headers.get(ETAG).and_then(|tag| tag.to_str().ok());
        let mut seen = self.seen.lock();
        if let Some(tag) = tag.filter(|tag| tag.len() <= TAG_BYTES_MAX) {
            seen.tags.insert(due.object, tag.to_owned());
        }
        let is_same = identity.and_then(|identity| seen.compare(identity, hasher.finalize()));
        sample.compared = is_same.is_some();
        if is_same == Some(false) {
            let detail = "the body differs from an earlier one with the same strong ETag";
            return Err(RequestFailure::new(FailureKind::Wrong, detail));
        }
        Ok(())
    }
}
