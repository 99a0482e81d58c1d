//! Decides with the nodes' own rules under which key a logged request is cached, and for how long.
//!
//! A log lacks most headers. A request is taken to have no credentials, and content to have a strong
//! `ETag`. The logged `Cache-Control` applies, or else the site's lifetime, or else an assumed one.

use std::collections::HashMap;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use anyhow::Result;
use foldhash::fast::RandomState;
use http::header::{CACHE_CONTROL, ETAG};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;
use shoal_http::caching::audience::ClientCredentials;
use shoal_http::caching::freshness::{ExchangeTimes, explicit_lifetime_ms, freshness};
use shoal_http::caching::storable::{RequestFacts, ResponseFacts, storable};
use shoal_http::config::options::InParts;
use shoal_http::keys::key::object_key;
use shoal_http::site::{Site, Sites};
use shoal_http::upstream;

use super::queries::QuerySurvey;
use super::site_file::{parse_sites, read_sites};
use crate::scenario::estimate::{EstimateArgs, LIFETIMES_MAX};
use crate::workload::trace::LoggedRequest;

/// Provides the default rules without `--site`.
const DEFAULT_SITE: &str = "name = 'all'\nhosts = ['a.invalid']\norigin = 'http://b.invalid'";
/// Most remembered decisions.
const DECISIONS_MAX: usize = 4096;
const TIMES: ExchangeTimes = ExchangeTimes { request_ms: 0, response_ms: 0 };

/// Why requests reach the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum OriginCause {
    /// No node has had the content yet.
    FirstRequest,
    /// The content has expired, and is validated.
    Expired,
    /// The content was evicted, or exceeds a node's disk.
    Evicted,
    /// The method is neither `GET` nor `HEAD`.
    Method,
    /// The response is an error or a redirect without a lifetime.
    Status,
    /// The logged `Cache-Control` forbids storing the response.
    Private,
    /// The site bypasses the cache, or the object exceeds `max_object_bytes`.
    Bypass,
    /// No site serves the host.
    NoSite,
}

/// A response's lifetime in seconds, for each value of `--lifetime`.
pub(super) type LifetimesS = [u32; LIFETIMES_MAX];

/// How a response is cached.
#[derive(Clone, Copy, Debug)]
pub(super) struct CacheTerms {
    pub(super) key: u64,
    pub(super) lifetimes_s: LifetimesS,
    pub(super) allows_parts: bool,
    /// For a request without a host, the series of rotated files that has it; otherwise 0.
    pub(super) series: u16,
    /// The response is shorter than its object, but others have the same length.
    pub(super) has_recurring_length: bool,
}

/// The sites, and what applying them has shown.
pub(super) struct EstimateRules {
    /// `None` without `--site`.
    sites: Option<Sites>,
    /// The site for requests without a host, if there is only one.
    only_site: Option<Arc<Site>>,
    host: Option<String>,
    assumed_s: Vec<u64>,
    /// By the site's address, status and `Cache-Control`. Holding the site keeps its address unique.
    decisions: HashMap<u64, (Arc<Site>, Option<LifetimesS>), RandomState>,
    pub(super) queries: QuerySurvey,
    pub(super) has_assumed_lifetime: bool,
    pub(super) has_default_lifetimes: bool,
    pub(super) has_authorized_site: bool,
    /// A request's query differed from its key's, at a site without `key.strip`.
    pub(super) has_unstripped_query: bool,
}

/// A hash that is the same in every run, so that an estimate can be repeated.
pub(super) fn hash_stably(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl EstimateRules {
    pub(super) fn new(args: &EstimateArgs) -> Result<Self> {
        let sites = args.site.as_deref().map_or_else(|| parse_sites(DEFAULT_SITE), read_sites)?;
        let only_site = if sites.iter().count() == 1 { sites.iter().next().cloned() } else { None };
        Ok(Self {
            only_site,
            sites: args.site.is_some().then_some(sites),
            host: args.host.clone(),
            assumed_s: args.lifetimes.iter().map(|lifetime| lifetime.as_secs()).collect(),
            decisions: HashMap::default(),
            queries: QuerySurvey::default(),
            has_assumed_lifetime: false,
            has_default_lifetimes: args.has_default_lifetimes(),
            has_authorized_site: false,
            has_unstripped_query: false,
        })
    }

    /// The logged host, unless `--host` replaces it.
    pub(super) fn find_host<'a>(&'a self, request: &'a LoggedRequest) -> &'a str {
        self.host.as_deref().unwrap_or(&request.host)
    }

    /// How the response to `request` is cached, or why it is not.
    pub(super) fn classify(&mut self, request: &LoggedRequest) -> Result<CacheTerms, OriginCause> {
        let host = self.find_host(request);
        let series = if host.is_empty() { request.series } else { 0 };
        let site = match &self.sites {
            Some(sites) if !host.is_empty() => sites.find(host),
            _ => self.only_site.clone(),
        };
        let mut site = site.ok_or(OriginCause::NoSite)?;
        if !request.is_read() {
            return Err(OriginCause::Method);
        }
        let mut target = request.target.as_str().into();
        if self.sites.is_some() {
            (site, target) = upstream::route(site, target);
        }
        let size_bytes = request.response.size_bytes.max(request.response.bytes);
        if site.bypass || size_bytes > site.max_object_bytes {
            return Err(OriginCause::Bypass);
        }
        let (status, cause) = if request.is_content() {
            (200, OriginCause::Private)
        } else {
            (request.status, OriginCause::Status)
        };
        let requested: &str = &target;
        let target = site.key.target(requested);
        let key = match self.sites {
            Some(_) => hash_stably((object_key(&[0; 32], &site, host, &target), status)),
            None => hash_stably((host, &target, status)),
        };
        let lifetimes_s =
            self.find_lifetimes(&site, status, &request.cache_control).ok_or(cause)?;
        self.queries.add(&request.host, &target);
        self.has_unstripped_query |=
            site.key.changes_query() && !site.key.strip && target != requested;
        let allows_parts = site.parts != InParts::Off;
        Ok(CacheTerms { key, lifetimes_s, allows_parts, series, has_recurring_length: false })
    }

    fn find_lifetimes(
        &mut self,
        site: &Arc<Site>,
        status: u16,
        logged: &str,
    ) -> Option<LifetimesS> {
        let id = self.decisions.hasher().hash_one((Arc::as_ptr(site), status, logged));
        if let Some((_, known)) = self.decisions.get(&id) {
            return *known;
        }
        if self.decisions.len() >= DECISIONS_MAX {
            self.decisions.clear();
        }
        let decided = self.decide_lifetimes(site, status, logged);
        self.decisions.insert(id, (Arc::clone(site), decided));
        decided
    }

    /// `None` if the response is not stored.
    fn decide_lifetimes(&mut self, site: &Site, status: u16, logged: &str) -> Option<LifetimesS> {
        let status = StatusCode::from_u16(status).ok()?;
        let mut headers = HeaderMap::new();
        headers.insert(ETAG, HeaderValue::from_static("\"a\""));
        if !logged.is_empty() {
            headers.insert(CACHE_CONTROL, logged.parse().ok()?);
        }
        let request =
            RequestFacts { method: &Method::GET, credentials: &ClientCredentials::default() };
        let response = ResponseFacts { status, headers: &headers, length: None, times: TIMES };
        storable(request, response, site).ok()?;
        if site.origin_authorizes() {
            self.has_authorized_site = true;
            return Some([0; LIFETIMES_MAX]);
        }
        let rules = site.rules.for_status(status);
        let compute_lifetime_s = |headers: &HeaderMap| {
            let facts = freshness(headers, TIMES, &rules);
            let seconds = u32::try_from(facts.lifetime_ms / 1000).unwrap_or(u32::MAX);
            if facts.validate_always { 0 } else { seconds }
        };
        let mut lifetimes_s = [compute_lifetime_s(&headers); LIFETIMES_MAX];
        let is_stated =
            lifetimes_s[0] > 0 || explicit_lifetime_ms(&headers, TIMES, &rules).is_some();
        if logged.is_empty() && !is_stated {
            self.has_assumed_lifetime = true;
            for (lifetime_s, assumed_s) in lifetimes_s.iter_mut().zip(&self.assumed_s) {
                headers.insert(CACHE_CONTROL, format!("max-age={assumed_s}").parse().ok()?);
                *lifetime_s = compute_lifetime_s(&headers);
            }
        }
        Some(lifetimes_s)
    }
}
