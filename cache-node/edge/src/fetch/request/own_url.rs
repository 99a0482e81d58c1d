//! A client's own URL, including the parameters that the cache key ignores. `sources/own_url.rs`
//! requests it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::StatusCode;
use http::header::ACCEPT;
use shoal_http::caching::freshness::ExchangeTimes;
use shoal_http::caching::storable::NotStorable;
use shoal_http::message::resume::is_transient;

use super::sharing_history::Sharing;
use super::types::{FetchRequest, OriginResponse};
use crate::clock;

/// The length of a path segment that can hold a token: 64 bits in base64.
const TOKEN_CHARS_MIN: usize = 11;

/// A client's path and query, if they differ from those in the cache key.
#[derive(Debug)]
pub(crate) struct OwnUrl {
    target: String,
    /// A request for the key's URL could use up the link.
    pub(crate) may_work_once: bool,
    /// The client's response has been fetched with this URL.
    is_answered: AtomicBool,
}

impl OwnUrl {
    /// Whether the client's response has been fetched with this URL.
    pub(crate) fn is_answered(&self) -> bool {
        self.is_answered.load(Ordering::Relaxed)
    }

    pub(crate) fn set_answered(&self, is_answered: bool) {
        self.is_answered.store(is_answered, Ordering::Relaxed);
    }
}

impl FetchRequest {
    /// Whether a browser loads a page whose URL has room for a token that nobody can guess. The first
    /// request for such a link must be the client's own.
    pub(crate) fn may_work_once(&self) -> bool {
        let (accept, target) = (self.headers.get(ACCEPT), self.own_target());
        accept.is_some_and(|types| types.as_bytes().starts_with(b"text/html"))
            && (target.contains(|it: char| it == '?' || it.is_ascii_uppercase())
                || target.split('/').any(|segment| segment.len() >= TOKEN_CHARS_MIN))
    }

    /// Records the client's path and query, if the site's `key` has changed them.
    pub(crate) fn set_own_url(&mut self, target: &str) {
        // A signed request is always sent as it is. The site's secret must not be used with
        // parameters that the site removes.
        if !self.site.key.changes_query()
            || target == self.own_target()
            || self.uses_open_secret(&self.target)
            || self.uses_open_secret(target)
        {
            return;
        }
        self.own_url = Some(Arc::new(OwnUrl {
            target: target.to_owned(),
            may_work_once: self.may_work_once(),
            is_answered: AtomicBool::new(false),
        }));
    }

    /// The client's own URL, if it may be requested now. While an origin authorises the client, its
    /// responses update a permission, which is for the key's URL.
    pub(crate) fn usable_own_url(&self) -> Option<&Arc<OwnUrl>> {
        self.own_url.as_ref().filter(|_| self.authorization.is_none() && self.part().is_none())
    }

    pub(crate) fn with_own_url(&self, own: &OwnUrl) -> Self {
        Self { client_target: Some(own.target.clone()), ..self.clone() }
    }

    /// Whether no other client could get this response, and it may depend on the URL. A failing
    /// origin is not sent a second request.
    pub(crate) fn is_for_one_client(&self, response: &OriginResponse) -> bool {
        let now_ms = clock::unix_ms();
        let times = ExchangeTimes { request_ms: now_ms, response_ms: now_ms };
        let is_about_conditions = matches!(
            response.status,
            StatusCode::PRECONDITION_FAILED | StatusCode::RANGE_NOT_SATISFIABLE
        );
        match self.classify_sharing(response, times) {
            (storable, Some(Sharing::Shared)) => storable == Err(NotStorable::Spelling),
            (_, Some(Sharing::Unshared | Sharing::Personal(_) | Sharing::GuestsOnly)) => true,
            (storable, None) => {
                storable.is_err() && !is_transient(response.status) && !is_about_conditions
            }
        }
    }
}
