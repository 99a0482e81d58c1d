//! Shared state and helpers for the control calls about cached content. They resolve a described
//! request to the same object that a client would receive.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | resolves URLs, and finds their objects |
//! | `names` | expands names of content |
//! | `explain`, `swarm` | one control call each |

mod explain;
pub(crate) mod names;
mod swarm;

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use shoal_base::current::Current;
use shoal_base::tasks::Tasks;
use shoal_base::tls::Security;
use shoal_http::caching::vary;
use shoal_http::keys::resolved_url::{ResolveError, ResolvedUrl};
use shoal_http::message::hop;
use shoal_http::names::redact_message;
use shoal_http::site::Sites;
use shoal_http::uri::target;
use shoal_objects::Purges;
use shoal_objects::copies::CopySender;
use shoal_proto::ObjectKey;
use shoal_read::{NodeClient, Prefetcher};
use shoal_server::history::HistoryWriter;
use shoal_server::regions::Regions;
use shoal_store::{Store, StoredObject};
use shoal_swarm::Peers;
use shoal_tier::directory::Directory;

use crate::admin::tokens::Target;
use crate::admin::{ControlCall, ControlError};
use crate::config::ClusterSecret;

/// Most request headers in a call.
const HEADERS_MAX: usize = 64;
/// Most keys per lookup, as in the read path.
const VARIANTS_MAX: u32 = 4;

/// The components of the node that the content calls use.
#[derive(Clone)]
pub(crate) struct ContentCalls {
    pub(crate) history: Arc<HistoryWriter>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) sites: Arc<Current<Sites>>,
    pub(crate) secret: ClusterSecret,
    pub(crate) store: Arc<Store>,
    pub(crate) purges: Arc<Purges>,
    pub(crate) regions: Arc<Regions>,
    pub(crate) copies: Arc<CopySender>,
    pub(crate) client: NodeClient,
    pub(crate) prefetcher: Prefetcher,
    pub(crate) peers: Peers,
    pub(crate) security: Security,
    pub(crate) tasks: Tasks,
}

/// The result of looking up a request in the store.
pub(crate) struct StoreLookup {
    /// The key before variants are considered.
    pub(crate) base_key: ObjectKey,
    /// The key of the response that answers the request, as far as this node knows.
    pub(crate) key: ObjectKey,
    pub(crate) stored: Option<Arc<StoredObject>>,
}

impl ContentCalls {
    /// The object that a URL names.
    pub(crate) fn read_url(&self, url: &str) -> Result<ResolvedUrl, ControlError> {
        ResolvedUrl::resolve(&self.sites.get(), url).map_err(invalid_url_error)
    }

    /// Like `read_url`, but also checks that the caller's token covers the URL's path in one of its
    /// accepted spellings.
    ///
    /// # Errors
    /// The error `scope`, if the token does not cover the path.
    pub(crate) fn read_allowed(
        &self,
        url: &str,
        call: &ControlCall,
    ) -> Result<ResolvedUrl, ControlError> {
        let named = self.read_url(url)?;
        authorize_url(&named, call)?;
        Ok(named)
    }

    /// Finds what is stored for a request with these headers, and its key.
    pub(crate) async fn find(&self, named: &ResolvedUrl, headers: &HeaderMap) -> StoreLookup {
        let secret = self.secret.as_bytes();
        let base_key = named.request_key(secret, headers);
        let fill = hop::fill_headers(headers);
        let sent = vary::as_sent(&named.site, &fill);
        let mut key = base_key;
        for _ in 0..VARIANTS_MAX {
            let Some(found) = self.store.get_uncounted(&key).await else { break };
            let head = found.manifest().head();
            if vary::selects(head, secret, &sent) {
                return StoreLookup { base_key, key, stored: Some(found) };
            }
            match vary::key(secret, &base_key, head, &sent) {
                Some(next) if next != key => key = next,
                _ => break,
            }
        }
        StoreLookup { base_key, key, stored: None }
    }
}

/// Checks that the caller's token covers a URL's path in one of its accepted spellings.
pub(crate) fn authorize_url(url: &ResolvedUrl, call: &ControlCall) -> Result<(), ControlError> {
    let site = url.site.name();
    let spellings = target::path_spellings(&url.target);
    if spellings.iter().any(|path| call.authorize(Target::Path(site, path)).is_ok()) {
        return Ok(());
    }
    call.authorize(Target::Path(site, url.path()))
}

/// The error for a URL or site that does not exist here.
pub(crate) fn invalid_url_error(error: ResolveError) -> ControlError {
    ControlError::invalid(redact_message(&error.problem), error.remedy)
}

/// The body of calls that describe a client's request.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DescribedRequest {
    /// The URL as clients request it.
    pub(crate) url: String,
    /// Further headers of the request: names and values.
    #[serde(default)]
    headers: Vec<(String, String)>,
}

impl DescribedRequest {
    pub(crate) fn headers(&self) -> Result<HeaderMap, ControlError> {
        let count = self.headers.len();
        if count > HEADERS_MAX {
            let remedy = format!("send at most {HEADERS_MAX}");
            return Err(ControlError::invalid(format!("{count} headers"), remedy));
        }
        let read = |(name, value): &(String, String)| {
            let parsed: Option<HeaderName> = name.to_ascii_lowercase().parse().ok();
            parsed.zip(HeaderValue::from_bytes(value.as_bytes()).ok()).ok_or_else(|| {
                ControlError::invalid(format!("header {name:?}"), "write a name and a value")
            })
        };
        self.headers.iter().map(read).collect()
    }
}
