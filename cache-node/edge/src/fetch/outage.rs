//! Keeps public content available at sites whose origin authorises each client, while that origin is
//! down, throttles or hangs.
//!
//! A request takes the path of [`super::private`], and what the origin shows to everybody is recorded
//! for all nodes by [`super::records`]. A record replaces the origin's permission for `ttl.min_s`, and
//! for `ttl.stale_if_error_s` when the origin fails.
//!
//! Invariant: a refusal is never replaced. Only a temporary failure or silence is, and a registry's
//! request for a token that its token server cannot issue.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Method, StatusCode};
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::{Freshness, Header, Labels, ObjectHead};

use super::Fetcher;
use super::authorization::{Authorization, Grant};
use super::records::{Arrival, Finding, RecordKeys};
use super::types::{
    BodyStream, FetchError, FetchRequest, Fetched, FetchedObject, Lookup, Result, Source,
    StaleReason,
};
use crate::clock;
use crate::metrics::Tier;
use crate::origin::OriginError;
use crate::policy::resume::is_transient;
use crate::policy::rights::public::{
    PublicRecord, RECORD_BYTES_MAX, fresh_period_ms, is_recordable_document, outage_period_ms,
};
use crate::policy::rights::{Basis, Permission, ProbeResult};
use crate::policy::upstream::Resource;
use crate::policy::{hop, parts, serve, upstream};

impl Fetcher {
    /// The response to a request at a site whose origin authorises each client.
    ///
    /// # Errors
    /// As [`Fetcher::get`].
    pub(super) async fn get_authorized(&self, request: FetchRequest) -> Result<Fetched> {
        let authorization = Arc::new(Authorization::new(&self.inner, &request));
        if outage_period_ms(&request.site).is_none() || serve::wants_origin(&request.client) {
            return Box::pin(self.get_private(request, authorization)).await;
        }
        if let Some(fetched) = Box::pin(self.read_recently_shown(&request)).await {
            return Ok(fetched);
        }
        let arrival = self.inner.note_arrival();
        let fetched = tokio::select! {
            biased;
            own = Box::pin(self.get_private(request.clone(), Arc::clone(&authorization))) => own,
            earlier = Box::pin(self.wait_for_earlier(&request, &authorization)) => {
                // The probe is dropped here. Without another, a slow origin would never be heard.
                self.inner.record(&request, arrival, Finding::Silence).await;
                return Ok(earlier);
            }
        };
        if is_outage(&fetched) {
            let earlier = self.read_earlier(&request, &authorization, StaleReason::OriginError);
            return Box::pin(earlier).await.map_or(fetched, Ok);
        }
        let finding =
            fetched.as_ref().ok().and_then(|it| find(&request, authorization.grant(), it));
        if let Some(finding) = finding {
            let is_challenge = request.user().is_none()
                && matches!(&fetched, Ok(Fetched::Pass(it)) if it.status == StatusCode::UNAUTHORIZED);
            let is_decided = self.inner.record(&request, arrival, finding).await;
            if !is_decided && is_challenge {
                // The client would get no token either.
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
        arrival: Arrival,
        fetched: Fetched,
    ) -> Fetched {
        let Fetched::Pass(mut response) = fetched else { return fetched };
        let FetchRequest { site, policy, method, headers, .. } = &request;
        let is_recordable = (policy.resource, &policy.scope) == (Resource::Content, &None)
            && site.identity.is_anonymous(request.own_target(), headers)
            && is_recordable_document(site, method, response.head());
        if !is_recordable {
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

    /// Answers by a record that is younger than `ttl.min_s`. Content with a digest needs none, since its
    /// permissions are remembered.
    async fn read_recently_shown(&self, request: &FetchRequest) -> Option<Fetched> {
        let period_ms = fresh_period_ms(&request.site);
        if period_ms == 0
            || request.policy.digest.is_some()
            || !self.inner.directory.session_holds()
        {
            return None;
        }
        let keys = RecordKeys::new(&self.inner, request)?;
        let record = self.inner.find_public(&request.site, &keys, period_ms).await?;
        self.read_record(request, &record).await
    }

    /// Returns what the origin has shown earlier, once it has not answered the probe for
    /// `ttl.stale_after_ms`. Never returns if there is no such setting or content.
    async fn wait_for_earlier(
        &self,
        request: &FetchRequest,
        authorization: &Authorization,
    ) -> Fetched {
        while let Some(patience) = self.inner.slow_origins.patience(&request.site) {
            tokio::time::sleep(patience).await;
            // A remembered permission that names no bytes leaves the request to the origin.
            let is_settled = |grant: Grant| {
                grant.basis == Basis::Current || grant.permission.names_any(&request.policy)
            };
            if authorization.grant().is_some_and(is_settled) {
                continue;
            }
            self.inner.slow_origins.note(&request.site);
            match self.read_earlier(request, authorization, StaleReason::OriginSlow).await {
                Some(earlier) => return earlier,
                None => break,
            }
        }
        std::future::pending().await
    }

    /// Answers with what the origin has shown to everybody, or to this client if the site allows that.
    async fn read_earlier(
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
            (None, Some(permission)) => self.read_shown(request, permission, now_ms).await?,
            (None, None) => greet(request, now_ms)?,
        };
        let Fetched::Object(mut object) = fetched else { return None };
        object.lookup = Lookup::Stale(reason);
        Some(Fetched::Object(object))
    }

    async fn read_record(&self, request: &FetchRequest, record: &PublicRecord) -> Option<Fetched> {
        let Some((headers, body)) = record.document() else {
            return self.read_shown(request, record.permission(), record.at_ms).await;
        };
        let status = if record.is_missing { StatusCode::NOT_FOUND } else { StatusCode::OK };
        let bare = bare_head(request, body.len() as u64, record.at_ms);
        let head = ObjectHead { status: status.as_u16(), headers, ..bare };
        Some(with_body(head, Bytes::copy_from_slice(body.as_bytes())))
    }

    /// Answers with what a permission of `at_ms` names, if the cluster has it.
    async fn read_shown(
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
        let key = request.at_place(&self.inner.secret, permission.place(&request.policy)).key;
        if !self.is_known(&request.site, key).await {
            return None;
        }
        Box::pin(self.read_with_earlier_permission(request, permission)).await
    }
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

/// What the origin has just decided about a request, if anything.
fn find(request: &FetchRequest, grant: Option<Grant>, fetched: &Fetched) -> Option<Finding> {
    let current = grant.filter(|grant| grant.basis == Basis::Current).map(|grant| grant.permission);
    let record = match fetched {
        Fetched::Object(FetchedObject { head, .. }) => {
            let permission = current?;
            let length = parts::total(head).or(head.length).or(permission.described_length());
            PublicRecord::new(&hop::from_stored(&head.headers), length, permission.source())
        }
        Fetched::Pass(response) => match response.status {
            StatusCode::OK if request.method == Method::HEAD => {
                PublicRecord::new(&response.headers, response.length, response.source)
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

/// The success by which a client tests its connection, if the upstream's protocol has one.
fn greet(request: &FetchRequest, now_ms: u64) -> Option<Fetched> {
    let header = |(name, value): &(&str, &'static str)| Header {
        name: (*name).to_owned(),
        value: Bytes::from_static(value.as_bytes()),
    };
    let headers = upstream::greeting(&request.site, &request.target)?.iter().map(header).collect();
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
    let (tier, lookup, body) = (Tier::Memory, Lookup::Hit, Source::Whole(body));
    Fetched::Object(FetchedObject { head: head.into(), tier, lookup, body, parts: None })
}

fn without_body(head: ObjectHead) -> Fetched {
    let empty = |_| Box::pin(stream::empty()) as BodyStream;
    Fetched::Object(FetchedObject::new(head.into(), Tier::Memory, Lookup::Hit, empty))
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
                // Nobody reads on after the last byte of a declared length.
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
