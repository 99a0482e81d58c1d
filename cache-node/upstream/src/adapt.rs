//! Applies a request's policy around the exchange with its upstream: prepares the request, follows
//! redirects, and adapts the response.
//!
//! Invariant: a changed document has the length of the original and a weak entity-tag, so that it
//! can never be resumed with a range of the original.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_MATCH, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE,
};
use http::{HeaderMap, Method, StatusCode};
use shoal_base::heap::on_heap;
use shoal_http::caching::origin_compression::{
    complete_accept_ranges, complete_tag, complete_vary,
};
use shoal_http::caching::ttl_bounds::LifetimeBounds;
use shoal_http::caching::{conditional, web_files};
use shoal_http::message::digest::DIGEST_HEADERS;
use shoal_http::message::hop;
use shoal_http::rewrite::json_filter::JsonMemberFilter;
use shoal_http::rewrite::{follow, pages};
use shoal_http::site::Site;
use shoal_http::upstream::{AdaptedRequest, ProbeMethod, packages};
use shoal_http::uri::resource::ResourceKind;
use shoal_message::{OriginError, OriginResponse};

use super::{OriginClient, OriginRequest, OriginResult, Result, regions};

impl OriginClient {
    /// Sends a request like [`OriginClient::send`], and applies its policy. With `follows`,
    /// redirects of reads to hosts that the site lists are followed.
    ///
    /// # Errors
    /// When there is no valid response, or redirects form a loop or are too many.
    pub async fn fetch(
        &self,
        site: &Site,
        mut request: OriginRequest,
        follows: bool,
    ) -> OriginResult {
        let policy = Arc::clone(&request.policy);
        policy.prepare(&request.target, &mut request.headers);
        let is_as_site = request.uses_open_secret(site);
        let adapted = policy.adapter.map(|adapter| {
            let is_anonymous =
                is_as_site || site.identity.is_anonymous(&request.target, &request.headers);
            (adapter, request.target.clone(), is_anonymous)
        });
        let must_be_content = is_as_site && !site.credentials.listings;
        let again = must_be_content.then(|| request.copy());
        // A client's signature covers no other path.
        let has_pages = follows && pages::is_enabled(site) && !policy.is_signed;
        let for_pages = (has_pages && request.method.is_safe()).then(|| request.copy());
        let bounds = LifetimeBounds::new(site, &request.target, &request.headers);
        let is_web_file = web_files::is_web_file(site, &request.target);
        let accepted = request.headers.get(ACCEPT_ENCODING).cloned();
        let requested_tag = request.headers.get(IF_NONE_MATCH).cloned();
        let document_type = packages::document_type(site, &request.target);
        let is_other_url = regions::is_outside_key(site, &request.target);
        let mut response = match policy.is_optional.then(|| self.slow.wait_limit(site)).flatten() {
            Some(limit) => Box::pin(self.exchange_within(site, request, limit)).await?,
            None => self.exchange(site, request, follows).await?,
        };
        self.slow.note_response(site, &policy, response.status);
        if let Some(mut again) = again
            && policy.is_hidden_listing(response.status, &response.headers)
        {
            Arc::make_mut(&mut again.policy).resource = ResourceKind::Listing;
            // Release the first response's budget permit before sending another request.
            drop(response);
            response = Box::pin(self.exchange(site, again, follows)).await?;
        }
        if let Some(request) = for_pages {
            response = Box::pin(self.substitute_page(site, request, response)).await?;
        }
        regions::complete_labels(site, is_other_url, &mut response.headers);
        if follows {
            // A `304` and a range do not show the whole response's length.
            if response.status == StatusCode::OK || response.headers.contains_key(CONTENT_ENCODING)
            {
                complete_vary(site, accepted, response.length, &mut response.headers);
            }
            if response.status == StatusCode::PARTIAL_CONTENT {
                complete_accept_ranges(&mut response.headers, response.length);
            }
            if let (StatusCode::NOT_MODIFIED, Some(tag)) = (response.status, requested_tag) {
                complete_tag(&tag, &mut response.headers);
            }
            let is_stand_in = is_web_file
                && web_files::replaces_file(response.status.as_u16(), &response.headers);
            let bounds = if is_stand_in { bounds.without_minimum() } else { bounds };
            bounds.apply(site, response.status, &mut response.headers);
        }
        if let Some(kind) = document_type
            && matches!(response.status.as_u16(), 200 | 206 | 304)
        {
            hop::set(&mut response.headers, CONTENT_TYPE, kind);
        }
        let Some((adapter, target, is_anonymous)) = adapted else { return Ok(response) };
        let request = AdaptedRequest { site, target: &target, is_anonymous };
        let members = adapter.adapt(request, response.status, &mut response.headers);
        Ok(if members.is_empty() { response } else { without_members(response, members) })
    }

    /// Sends an optional request, and gives up after `limit`.
    async fn exchange_within(
        &self,
        site: &Site,
        request: OriginRequest,
        limit: Duration,
    ) -> OriginResult {
        let sent = tokio::time::timeout(limit, self.exchange(site, request, false)).await;
        sent.unwrap_or_else(|_| {
            Err(OriginError::Timeout { origin: site.origin(), waited_ms: limit.as_millis() as u64 })
        })
    }

    pub(super) async fn exchange(
        &self,
        site: &Site,
        request: OriginRequest,
        follows: bool,
    ) -> OriginResult {
        let is_get = request.method == Method::GET;
        let follows =
            follows && (is_get || request.method == Method::HEAD) && request.body.is_none();
        if follows && request.can_validate_by_head() {
            let confirmed = Box::pin(self.validate_by_head(site, request.copy())).await?;
            if let Some(not_modified) = confirmed {
                return Ok(not_modified);
            }
        }
        let is_layer = shoal_http::upstream::is_layer(site, &request.target);
        let response = if follows && follow::is_enabled(site) {
            on_heap(|| self.send_following(site, request)).await?
        } else {
            self.send(site, request).await?
        };
        if follows && is_get {
            self.report_bypass(site, &response, is_layer);
        }
        Ok(response)
    }

    /// Sends a `HEAD` instead of a conditional `GET`. Returns a `304` if the entity-tag is
    /// unchanged, and otherwise `None`.
    async fn validate_by_head(
        &self,
        site: &Site,
        request: OriginRequest,
    ) -> Result<Option<OriginResponse>> {
        let mut head = OriginRequest { method: Method::HEAD, ..request.copy() };
        for name in [IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_RANGE, RANGE] {
            head.headers.remove(name);
        }
        let mut response = self.send(site, head).await?;
        let is_current = response.status == StatusCode::OK
            && conditional::is_not_modified(&request.headers, &response.headers);
        response.status = StatusCode::NOT_MODIFIED;
        response.length = None;
        Ok(is_current.then_some(response))
    }
}

impl OriginRequest {
    /// Whether this is a validation at an upstream whose quota counts every `GET`, even one
    /// answered with `304`.
    fn can_validate_by_head(&self) -> bool {
        let has = |name| self.headers.contains_key(name);
        self.policy.probe == ProbeMethod::Head
            && self.method == Method::GET
            && has(IF_NONE_MATCH)
            && !has(IF_MATCH)
            && !has(IF_UNMODIFIED_SINCE)
    }
}

/// Weakens the entity-tag and removes the digests of a body that is modified here.
pub(crate) fn mark_as_changed(headers: &mut HeaderMap) {
    DIGEST_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
    if let Some(tag) = headers.get(ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/")) {
        let weak = [b"W/", tag.as_bytes()].concat();
        hop::set(headers, ETAG, weak);
    }
}

/// Replaces these members of a JSON document by spaces, while it streams.
fn without_members(
    mut response: OriginResponse,
    members: &'static [&'static str],
) -> OriginResponse {
    mark_as_changed(&mut response.headers);
    let mut blanker = JsonMemberFilter::new(members);
    let pieces = response.body.map(Some).chain(stream::iter([None]));
    let body = Box::pin(pieces.map(move |piece| match piece {
        Some(piece) => piece.map(|piece| Bytes::from(blanker.push(&piece))),
        None => Ok(Bytes::from(blanker.finish())),
    }));
    OriginResponse { body, ..response }
}
