//! Keeps public content available while an origin that authorises each client is down, throttling
//! or hanging.
//!
//! Requests go through [`super::authorized_read`], and [`super::records`] records for all nodes what the
//! origin serves publicly. A record stands in for the origin's permission for `ttl.min_s`, and for
//! `ttl.stale_if_error_s` when the origin fails.
//!
//! Invariant: a record never overrides a refusal. It replaces only a transient failure, a timeout,
//! or a registry's challenge for a token that its token server cannot issue.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::ACCEPT_ENCODING;
use http::{Method, StatusCode};
use shoal_http::caching::{parts, serve};
use shoal_http::message::hop;
use shoal_http::message::resume::is_transient;
use shoal_http::rights::public::{
    PublicRecord, RECORD_BYTES_MAX, fresh_period_ms, is_recordable_document, outage_period_ms,
};
use shoal_http::rights::{Permission, PermissionBasis, ProbeResult};
use shoal_http::upstream;
use shoal_http::uri::resource::ResourceKind;
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::{Freshness, Header, Labels, ObjectHead};

use super::records::{Finding, RecordKeys, RequestArrival};
use crate::clock;
use crate::fetch::Fetcher;
use crate::fetch::request::grant::{Authorization, HeldPermission};
use crate::fetch::request::types::{
    BodyStream, FetchError, FetchRequest, Lookup, OriginResponse, Result, StaleReason,
};
use crate::fetch::response::fetched::{BodySource, Fetched, FetchedObject};
use crate::metrics::ResponseSource;
use crate::origin::OriginError;

impl Fetcher {
    /// The response to a request at a site whose origin authorises each client.
    ///
    /// # Errors
    /// As [`Fetcher::get`].
    pub(crate) async fn get_authorized(&self, request: FetchRequest) -> Result<Fetched> {
        let authorization = Arc::new(Authorization::new(&self.inner, &request));
        if outage_period_ms(&request.site).is_none() || serve::wants_origin(&request.client) {
            return Box::pin(self.get_private(request, authorization)).await;
        }
        if let Some(fetched) = Box::pin(self.read_by_fresh_record(&request)).await {
            return Ok(fetched);
        }
        let arrival = self.inner.note_arrival();
        let fetched = tokio::select! {
            biased;
            from_origin = Box::pin(self.get_private(request.clone(), Arc::clone(&authorization))) => from_origin,
            earlier = Box::pin(self.wait_for_earlier(&request, &authorization)) => {
                // The client's probe is dropped here, so send another; otherwise a slow origin's
                // response would never be seen.
                self.inner.record(&request, arrival, Finding::Timeout).await;
                return Ok(earlier);
            }
        };
        if is_outage(&fetched) {
            let earlier = self.read_earlier(&request, &authorization, StaleReason::OriginError);
            return Box::pin(earlier).await.map_or(fetched, Ok);
        }
        let finding = fetched
            .as_ref()
            .ok()
            .and_then(|it| origin_decision(&request, authorization.grant(), it));
        if let Some(finding) = finding {
            let is_challenge = request.user().is_none()
                && matches!(&fetched, Ok(Fetched::Pass(it)) if it.status == StatusCode::UNAUTHORIZED);
            let is_decided = self.inner.record(&request, arrival, finding).await;
            if !is_decided && is_challenge {
                // The token server is down too, so the client could not answer the challenge.
                let earlier = self.read_earlier(&request, &authorization, StaleReason::OriginError);
                return Box::pin(earlier).await.map_or(fetched, Ok);
            }
        }
        fetched.map(|fetched| self.record_document(request, arrival, fetched))
    }

    /// Records a small document while it passes through to an anonymous client. A model hub's listings
    /// have no strong entity-tag, and a download begins with them. Clients also request optional files,
    /// and continue only after a `404`.
    fn record_document(
        &self,
        request: FetchRequest,
        arrival: RequestArrival,
        fetched: Fetched,
    ) -> Fetched {
        let Fetched::Pass(mut response) = fetched else { return fetched };
        if !is_public_document(&request, &response) {
            return Fetched::Pass(response);
        }
        let has_body = request.method == Method::GET && response.length != Some(0);
        let (inner, status, answer) =
            (Arc::clone(&self.inner), response.status, response.headers.clone());
        let record = move |body: Vec<u8>| {
            if let Some(record) = PublicRecord::with_document(status, &answer, body) {
                drop(inner.begin_recording(&request, arrival, Finding::Content(record)));
            }
        };
        if has_body {
            response.body = collect_while_sent(response.body, response.length, record);
        } else {
            record(Vec::new());
        }
        Fetched::Pass(response)
    }

    /// Serves the request from a record that is younger than `ttl.min_s`. Content with a digest
    /// needs none, since its permissions are remembered.
    async fn read_by_fresh_record(&self, request: &FetchRequest) -> Option<Fetched> {
        let period_ms = fresh_period_ms(&request.site);
        if period_ms == 0
            || request.policy.digest.is_some()
            || !self.inner.directory.has_session_lease()
        {
            return None;
        }
        let keys = RecordKeys::new(&self.inner, request)?;
        let record = self.inner.find_public(&request.site, &keys, period_ms).await?;
        self.read_record(request, &record).await
    }

    /// Returns previously served content once the origin has not answered the probe for
    /// `ttl.stale_after_ms`. Never returns if that option is unset or there is no such content.
    async fn wait_for_earlier(
        &self,
        request: &FetchRequest,
        authorization: &Authorization,
    ) -> Fetched {
        while let Some(wait_limit) = self.inner.slow_origins.wait_limit(&request.site) {
            tokio::time::sleep(wait_limit).await;
            // A remembered permission that identifies no content still leaves the request waiting
            // for the origin.
            let is_settled = |grant: HeldPermission| {
                grant.basis == PermissionBasis::Current
                    || grant.permission.covers_any(&request.policy)
            };
            if authorization.grant().is_some_and(is_settled) {
                continue;
            }
            self.inner.slow_origins.mark_slow(&request.site);
            match self.read_earlier(request, authorization, StaleReason::OriginSlow).await {
                Some(earlier) => return earlier,
                None => break,
            }
        }
        std::future::pending().await
    }

    /// Serves content that the origin previously served publicly or, if the site allows it, to this
    /// client. Origins that compress on the fly send weak entity-tags, so often only the plain
    /// variant is stored.
    async fn read_earlier(
        &self,
        request: &FetchRequest,
        authorization: &Authorization,
        reason: StaleReason,
    ) -> Option<Fetched> {
        let fetched = Box::pin(self.read_earlier_variant(request, authorization, reason)).await;
        if fetched.is_some() || !request.headers.contains_key(ACCEPT_ENCODING) {
            return fetched;
        }
        let mut plain = request.clone();
        plain.headers.remove(ACCEPT_ENCODING);
        Box::pin(self.read_earlier_variant(&plain, authorization, reason)).await
    }

    async fn read_earlier_variant(
        &self,
        request: &FetchRequest,
        authorization: &Authorization,
        reason: StaleReason,
    ) -> Option<Fetched> {
        let (site, now_ms) = (&request.site, clock::unix_ms());
        let record = match RecordKeys::new(&self.inner, request) {
            Some(keys) => self.inner.find_public(site, &keys, outage_period_ms(site)?).await,
            None => None,
        };
        let fetched = match (record, self.inner.find_earlier_permission(request, authorization)) {
            (Some(record), _) => self.read_record(request, &record).await?,
            (None, Some(permission)) => {
                self.read_by_permission(request, permission, now_ms).await?
            }
            (None, None) => ping_response(request, now_ms)?,
        };
        let Fetched::Object(mut object) = fetched else { return None };
        object.lookup = Lookup::Stale(reason);
        Some(Fetched::Object(object))
    }

    async fn read_record(&self, request: &FetchRequest, record: &PublicRecord) -> Option<Fetched> {
        let Some((headers, body)) = record.document() else {
            return self.read_by_permission(request, record.permission(), record.at_ms).await;
        };
        let status = if record.is_missing { StatusCode::NOT_FOUND } else { StatusCode::OK };
        let bare = bare_head(request, body.len() as u64, record.at_ms);
        let head = ObjectHead { status: status.as_u16(), headers, ..bare };
        Some(with_body(head, Bytes::copy_from_slice(body.as_bytes())))
    }

    /// Serves the content identified by a permission granted at `at_ms`, if the cluster has it.
    async fn read_by_permission(
        &self,
        request: &FetchRequest,
        permission: Arc<Permission>,
        at_ms: u64,
    ) -> Option<Fetched> {
        let length = permission.described_length().filter(|_| request.method == Method::HEAD);
        if let Some(length) = length {
            let head =
                permission.head(&request.policy, &bare_head(request, length, at_ms), Vec::new());
            return Some(without_body(head));
        }
        let key = request.with_locator(&self.inner.secret, permission.locator(&request.policy)).key;
        if !self.is_known(&request.site, key).await {
            return None;
        }
        Box::pin(self.read_with_earlier_permission(request, permission)).await
    }
}

/// Whether a response is a small document for an anonymous client, which a record may contain.
fn is_public_document(request: &FetchRequest, response: &OriginResponse) -> bool {
    let FetchRequest { site, policy, method, headers, .. } = request;
    (policy.resource, &policy.scope) == (ResourceKind::Content, &None)
        && site.identity.is_anonymous(request.own_target(), headers)
        && is_recordable_document(site, method, response.head())
}

fn is_outage(fetched: &Result<Fetched>) -> bool {
    match fetched {
        Ok(Fetched::Pass(response)) => is_transient(response.status),
        Ok(Fetched::Object(_)) => false,
        Err(error) => matches!(
            error,
            FetchError::Origin(
                OriginError::Unreachable { .. }
                    | OriginError::Timeout { .. }
                    | OriginError::Limited { .. }
            )
        ),
    }
}

/// Extracts the origin's decision about a request from its response, if there is one.
fn origin_decision(
    request: &FetchRequest,
    grant: Option<HeldPermission>,
    fetched: &Fetched,
) -> Option<Finding> {
    let current =
        grant.filter(|grant| grant.basis == PermissionBasis::Current && !grant.is_personal);
    let current = current.map(|grant| grant.permission);
    let record = match fetched {
        Fetched::Object(FetchedObject { head, .. }) => {
            let permission = current?;
            let length = parts::total(head).or(head.length).or(permission.described_length());
            PublicRecord::new(&hop::from_stored(&head.headers), length, permission.source())
        }
        Fetched::Pass(response) => match response.status {
            StatusCode::OK
                if request.method == Method::HEAD && !request.is_only_audience(response) =>
            {
                PublicRecord::new(&response.headers, response.length, response.source)
            }
            // It may be a login page, which ends a record. It must not replace one.
            StatusCode::OK if request.is_only_audience(response) => return Some(Finding::Personal),
            StatusCode::OK if !is_public_document(request, response) => {
                let passed = PublicRecord::new(&response.headers, response.length, response.source);
                return Some(Finding::Unstored(passed));
            }
            // The first range of an object passes through while its parts are stored.
            StatusCode::PARTIAL_CONTENT => {
                let (_, total) = parts::received_range(&response.headers, response.length)?;
                let headers = parts::whole_headers(&response.headers);
                PublicRecord::new(&headers, Some(total), current?.source())
            }
            StatusCode::PRECONDITION_FAILED => return None,
            status => {
                let is_refused = ProbeResult::from_status(status) == ProbeResult::Refused;
                return is_refused.then_some(Finding::Refusal(status));
            }
        },
    };
    Some(Finding::Content(record))
}

/// The response to a client's connectivity check, if the upstream's protocol has one.
pub(crate) fn ping_response(request: &FetchRequest, now_ms: u64) -> Option<Fetched> {
    let header = |(name, value): &(&str, &'static str)| Header {
        name: (*name).to_owned(),
        value: Bytes::from_static(value.as_bytes()),
    };
    let headers =
        upstream::ping_headers(&request.site, &request.target)?.iter().map(header).collect();
    Some(without_body(ObjectHead { headers, ..bare_head(request, 0, now_ms) }))
}

fn bare_head(request: &FetchRequest, length: u64, at_ms: u64) -> ObjectHead {
    let lifetime_ms = fresh_period_ms(&request.site);
    ObjectHead {
        key: request.key,
        site: request.site.name().to_owned(),
        status: StatusCode::OK.as_u16(),
        headers: Vec::new(),
        length: Some(length),
        chunk_size: chunk_size_for(Some(length)),
        freshness: Freshness { response_time_ms: at_ms, lifetime_ms, ..Freshness::default() },
        fence_position: 0,
        labels: Labels::default(),
    }
}

fn with_body(head: ObjectHead, body: Bytes) -> Fetched {
    let (tier, lookup, body) = (ResponseSource::Memory, Lookup::Hit, BodySource::Whole(body));
    Fetched::Object(FetchedObject { head: head.into(), tier, lookup, body, parts: None })
}

fn without_body(head: ObjectHead) -> Fetched {
    let empty = |_| Box::pin(stream::empty()) as BodyStream;
    Fetched::Object(FetchedObject::new(head.into(), ResponseSource::Memory, Lookup::Hit, empty))
}

/// Passes a body on, and calls `done` with its bytes if it is complete and fits into a record.
fn collect_while_sent(
    body: BodyStream,
    length: Option<u64>,
    done: impl FnOnce(Vec<u8>) + Send + 'static,
) -> BodyStream {
    let mut pending = Some((Vec::new(), done));
    let pieces = body.map(Some).chain(stream::iter([None]));
    Box::pin(pieces.filter_map(move |piece| {
        let is_complete = match (&piece, &mut pending) {
            (Some(Ok(piece)), Some((bytes, _)))
                if bytes.len() + piece.len() <= RECORD_BYTES_MAX =>
            {
                bytes.extend_from_slice(piece);
                // The stream is not polled again after the last byte of a declared length.
                length == Some(bytes.len() as u64)
            }
            (Some(_), pending) => {
                *pending = None;
                false
            }
            (None, _) => true,
        };
        if let Some((bytes, done)) = pending.take_if(|_| is_complete) {
            done(bytes);
        }
        std::future::ready(piece)
    }))
}
