//! Requests the pages that stand for a path which the origin does not have.

use std::sync::Arc;

use futures::stream;
use http::header::{CACHE_CONTROL, DATE, EXPIRES, LOCATION};
use http::{HeaderMap, StatusCode};
use shoal_http::message::hop;
use shoal_http::rewrite::pages;
use shoal_http::site::Site;
use shoal_http::upstream;
use shoal_message::OriginResponse;

use super::{OriginClient, OriginRequest, OriginResult, regions};

impl OriginClient {
    /// Replaces the `response` to a read by the first of the site's `pages` that exists.
    pub(super) async fn substitute_page(
        &self,
        site: &Site,
        request: OriginRequest,
        mut response: OriginResponse,
    ) -> OriginResult {
        for page in
            pages::list_substitutes(site, &request.target, response.status, &response.headers)
        {
            let policy = upstream::classify(site, &page.target, &request.headers);
            let sent =
                OriginRequest { target: page.target, policy: Arc::new(policy), ..request.copy() };
            // Release the last response's budget permit before sending another request.
            drop(response);
            response = self.exchange(site, sent, true).await?;
            regions::discard_labels(site, &mut response.headers);
            if pages::is_missing(response.status) {
                continue;
            }
            let exists =
                response.status.is_success() || response.status == StatusCode::NOT_MODIFIED;
            return Ok(match page.redirect {
                Some(location) if exists => redirect(response, location),
                _ => response,
            });
        }
        Ok(response)
    }
}

/// Turns a page into a redirect with the same lifetime.
fn redirect(page: OriginResponse, location: String) -> OriginResponse {
    let mut headers = HeaderMap::new();
    for name in [CACHE_CONTROL, DATE, EXPIRES] {
        headers.extend(page.headers.get_all(&name).iter().map(|line| (name.clone(), line.clone())));
    }
    hop::set(&mut headers, LOCATION, location);
    let body = Box::pin(stream::empty());
    OriginResponse { status: StatusCode::MOVED_PERMANENTLY, headers, length: Some(0), body, ..page }
}
