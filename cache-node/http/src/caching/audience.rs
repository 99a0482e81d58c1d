//! PURE. Decides who may get a response, and what counts as a client's credentials.
//!
//! Invariants: only the origin can make the response to a request with credentials public. Neither a
//! site's lifetime nor `set_cookie = "strip"` widens the audience. A response that sets a cookie is
//! private to one client, unless `set_cookie` says otherwise, or it is a file from a disk at a site
//! with `files`. Users with a known session and guests share a page only if the origin or a forced
//! lifetime says so.

use http::header::{
    AGE, AUTHORIZATION, CACHE_CONTROL, COOKIE, DATE, ETAG, EXPIRES, LAST_MODIFIED, SET_COOKIE, VARY,
};
use http::{HeaderMap, HeaderName, StatusCode};
use shoal_proto::ObjectHead;

use super::directives::{ResponseDirectives, has_directive};
use super::file_types::is_file;
use super::freshness::{ExchangeTimes, freshness};
use super::response_facts::{NotStorable, ResponseFacts};
use super::serve::is_ever_fresh;
use super::shared_files::is_from_disk;
use super::vary::{self, LOGIN_HEADERS};
use crate::config::known_names::{
    is_analytics_cookie, is_session_name, is_setting_cookie, names_only_workloads,
};
use crate::config::options::SetCookie;
use crate::config::rules::{CachingRules, LifetimeMode};
use crate::hash::add_field;
use crate::message::cookies::{list_possible_names, retain_cookies, split_cookies};
use crate::message::{digest, hop};
use crate::site::Site;

/// Who may get a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Every client whose request selects it.
    Everybody,
    /// Clients that the origin has authorised, at a site with `access = "origin"`.
    Permitted,
    /// Only the client that requested it, for this reason.
    Client(NotStorable),
}

/// What a request's cookies say about a session, from the weakest evidence to the strongest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum SessionEvidence {
    /// All cookies are shared, or known settings.
    #[default]
    None,
    /// A cookie is unknown.
    Possible,
    /// A cookie is in the list of sessions.
    Known,
    /// A cookie is in `cookies.bypass`. Only a request for a file uses the cache with it.
    Declared,
}

impl SessionEvidence {
    fn from_cookie(site: &Site, pair: &[u8]) -> Self {
        if is_shared_cookie(site, pair) {
            Self::None
        } else if site.cookies.is_bypass_cookie(pair) {
            Self::Declared
        } else if is_setting_cookie(pair) {
            Self::None
        } else if list_possible_names(pair).any(is_session_name) {
            Self::Known
        } else {
            Self::Possible
        }
    }
}

/// The headers by which the origin may recognise a request's user: logins, and unknown headers and
/// cookies, unless the site has them in its key, declares them harmless or does not send them. A client
/// that sends none of these headers is a *guest*.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientCredentials {
    names: Vec<HeaderName>,
    session: SessionEvidence,
    /// The cookies select no variant of a `public` file. See [`super::shared_files`].
    ignores_vary_of_files: bool,
}

impl ClientCredentials {
    /// Finds the credentials among the headers for an origin.
    pub fn find(site: &Site, headers: &HeaderMap) -> Self {
        let is_credential = |name: &&HeaderName| match **name {
            _ if site.request_headers.changes(name) => false,
            // RFC 9111 section 3.5 makes no exception for keys.
            AUTHORIZATION => true,
            COOKIE => {
                !site.key.has_all_cookies(headers)
                    && !split_cookies(headers).all(|pair| is_shared_cookie(site, pair))
            }
            _ if names_only_workloads(name, headers) => site.identity.is_listed_credential(name),
            _ => site.identity.may_identify_user(name) && !site.key.headers.contains(name),
        };
        let mut names: Vec<_> = headers.keys().filter(is_credential).cloned().collect();
        names.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
        if !names.contains(&COOKIE) {
            return Self { names, ..Self::default() };
        }
        let evidence = split_cookies(headers).map(|pair| SessionEvidence::from_cookie(site, pair));
        let is_setting = |pair| is_setting_cookie(pair) && !is_shared_cookie(site, pair);
        Self {
            names,
            session: evidence.max().unwrap_or_default(),
            ignores_vary_of_files: site.shares_files() && !split_cookies(headers).any(is_setting),
        }
    }

    /// Whether the request has no credentials.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The names of the headers, in alphabetical order.
    pub(crate) fn list_names(&self) -> Vec<&str> {
        self.names.iter().map(HeaderName::as_str).collect()
    }

    /// Whether the client has logged in by `Authorization`.
    pub fn has_authorization(&self) -> bool {
        self.names.contains(&AUTHORIZATION)
    }

    pub(super) fn has_cookie(&self) -> bool {
        self.names.contains(&COOKIE)
    }

    /// The credentials that do not select the response by `Vary`. The others are part of the key
    /// of its variant.
    #[must_use]
    pub fn outside_vary(&self, response: &HeaderMap) -> Self {
        let is_varied = |name: &HeaderName| {
            let is_ignored = || {
                self.ignores_vary_of_files && is_file(response) && has_directive(response, "public")
            };
            vary::names(response, name) && !(name == COOKIE && is_ignored())
        };
        let names = self.names.iter().filter(|name| !is_varied(name)).cloned().collect();
        if is_varied(&COOKIE) { Self { names, ..Self::default() } } else { Self { names, ..*self } }
    }

    /// Removes the credentials from the headers in which they were found.
    pub fn remove(&self, site: &Site, headers: &mut HeaderMap) {
        for name in &self.names {
            if name == COOKIE {
                retain_cookies(headers, |it| {
                    is_shared_cookie(site, it) && site.cookies.stays(it, true)
                });
            } else {
                headers.remove(name);
            }
        }
    }

    /// The headers other than `Cookie`.
    pub(super) fn list_headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.names.iter().filter(|name| *name != COOKIE)
    }

    /// Whether a header other than `Cookie` is known to carry a login.
    pub(super) fn has_login_header(&self, site: &Site) -> bool {
        self.list_headers().any(|name| site.identity.is_login(name))
    }

    /// Keeps only the cookies.
    #[must_use]
    pub fn only_cookies(mut self) -> Self {
        self.names.retain(|name| name == COOKIE);
        self
    }

    /// A hash that tells users apart; `None` for a guest.
    pub fn hash_user(&self, headers: &HeaderMap) -> Option<[u8; 32]> {
        if self.is_empty() {
            return None;
        }
        let mut hasher = blake3::Hasher::new();
        for name in &self.names {
            add_field(&mut hasher, name.as_ref());
            headers.get_all(name).iter().for_each(|line| add_field(&mut hasher, line.as_bytes()));
        }
        Some(*hasher.finalize().as_bytes())
    }
}

/// Whether a request for a shared response may have this cookie.
pub(super) fn is_shared_cookie(site: &Site, pair: &[u8]) -> bool {
    site.key.has_cookie(pair) || is_analytics_cookie(pair) || site.identity.is_harmless_cookie(pair)
}

/// Whether a response sets a cookie that makes it private to one client. Content with a verified digest
/// is the same for all, and some registries set a cookie with every response. Some applications do so with
/// every file.
pub fn sets_personal_cookie(site: &Site, response: &HeaderMap) -> bool {
    let has_digest = || {
        site.rules.lifetimes == LifetimeMode::Immutable
            || (site.origin_authorizes() && site.digests && !digest::stated(response).is_empty())
    };
    site.rules.set_cookie == SetCookie::Pass
        && response.contains_key(SET_COOKIE)
        && !has_digest()
        && !(site.shares_files() && is_from_disk(response))
}

/// Decides who may get the response to a request with these credentials.
pub fn decide_audience(
    site: &Site,
    credentials: &ClientCredentials,
    response: ResponseFacts<'_>,
) -> Audience {
    if sets_personal_cookie(site, response.headers) {
        return Audience::Client(NotStorable::SetCookie);
    }
    if site.origin_authorizes() {
        return Audience::Permitted;
    }
    let rules = site.rules.for_status(response.status);
    if ResponseDirectives::from_headers(response.headers, &rules).private {
        return Audience::Client(NotStorable::Private);
    }
    if credentials.is_empty() {
        return Audience::Everybody;
    }
    let is_fresh_by = |rules| is_ever_fresh(&freshness(response.headers, response.times, rules));
    let origin_rules =
        CachingRules { default_ttl_s: None, forced_ttl_s: None, ..rules.clone().into_owned() };
    let stated = ResponseDirectives::from_headers(response.headers, &origin_rules);
    let allows_login = stated.allows_authorized || !credentials.has_authorization();
    if !is_fresh_by(&rules) {
        let reason = if allows_login { NotStorable::Personal } else { NotStorable::Authorization };
        return Audience::Client(reason);
    }
    let unvaried = credentials.outside_vary(response.headers);
    let is_file = response.status.is_success() && is_file(response.headers);
    if is_file && site.shares_files() && !unvaried.is_empty() {
        return Audience::Client(NotStorable::GuestsOnly);
    }
    if credentials.session == SessionEvidence::Declared {
        return Audience::Client(NotStorable::Session);
    }
    // Applications write a bare `max-age` for the user's browser.
    let is_users_page = !is_file && unvaried.session == SessionEvidence::Known;
    let is_for_everybody = !stated.forbids_sharing()
        && is_fresh_by(&origin_rules)
        && allows_login
        && (!is_users_page || stated.allows_authorized || stated.targeted);
    let is_variant = !credentials.has_authorization() && unvaried.is_empty();
    // The origin may rely on its cookie to keep a logged-in user's response out of caches.
    let needs_strip = site.rules.set_cookie == SetCookie::Strip
        && response.headers.contains_key(SET_COOKIE)
        && !stated.allows_authorized;
    // Frameworks add `Vary: Cookie` to a user's own pages. A default lifetime would hide that user's changes.
    let is_session_page = credentials.session > SessionEvidence::None
        && rules.forced_ttl_s.is_none()
        && has_site_lifetime(&rules, response.headers);
    if is_variant && is_session_page {
        Audience::Client(NotStorable::Session)
    } else if (is_for_everybody && !needs_strip) || is_variant {
        Audience::Everybody
    } else if is_users_page && !is_for_everybody && rules.forced_ttl_s.is_none() {
        Audience::Client(NotStorable::Session)
    } else if is_for_everybody || has_site_lifetime(&rules, response.headers) {
        Audience::Client(NotStorable::GuestsOnly)
    } else {
        Audience::Client(NotStorable::Authorization)
    }
}

/// Whether a client's credentials may get more from the origin than the guest who received a stored
/// response. The client then gets that response only in an outage.
pub fn is_only_for_guests(site: &Site, stored: &ObjectHead, request: &HeaderMap) -> bool {
    if site.credentials.is_open_to_all() {
        // The site's secret replaces all other credentials.
        return request.contains_key(AUTHORIZATION)
            && !site.request_headers.changes(&AUTHORIZATION)
            && may_depend_on_account(site, stored);
    }
    if is_stored_guest_page(site, stored, request) {
        return true;
    }
    // An error with only the lifetime of `ttl.min_s`. Its `Vary` cannot list every header with a login.
    stored.status >= StatusCode::BAD_REQUEST.as_u16()
        && stored.headers.iter().any(|it| it.name == "vary" && it.value == LOGIN_HEADERS)
        && !ClientCredentials::find(site, request).is_empty()
}

/// Like [`is_guest_page`], for a stored response. Most hits need no more than a look at their cookies.
#[inline]
pub fn is_stored_guest_page(site: &Site, stored: &ObjectHead, request: &HeaderMap) -> bool {
    let has_default = site.rules.default_ttl_s.is_some() || !site.rules.negative_ttl_s.is_empty();
    let is_session = |pair| SessionEvidence::from_cookie(site, pair) >= SessionEvidence::Known;
    let status = StatusCode::from_u16(stored.status).unwrap_or_default();
    (has_default || site.shares_files())
        && request.contains_key(COOKIE)
        && !(status.is_success() && is_file(stored))
        && split_cookies(request).any(is_session)
        && is_guest_page(
            site,
            &ClientCredentials::find(site, request),
            status,
            &hop::from_stored(&stored.headers),
        )
}

/// Whether a guest's response is a page that must not replace that of a client with a session: only the
/// site's default makes it fresh, or the client's pages bypass the cache.
pub fn is_guest_page(
    site: &Site,
    credentials: &ClientCredentials,
    status: StatusCode,
    response: &HeaderMap,
) -> bool {
    if site.origin_authorizes() || (status.is_success() && is_file(response)) {
        return false;
    }
    let rules = site.rules.for_status(status);
    match credentials.session {
        SessionEvidence::None | SessionEvidence::Possible => false,
        SessionEvidence::Known => {
            rules.forced_ttl_s.is_none() && has_site_lifetime(&rules, response)
        }
        SessionEvidence::Declared => true,
    }
}

/// Whether another account than the site's may get another response: an index may list more versions, and
/// a missing package may exist. That is assumed for errors and forced responses to which the origin gave
/// no lifetime. The files that a path rule declares public are the same for all accounts.
fn may_depend_on_account(site: &Site, stored: &ObjectHead) -> bool {
    let is_error = stored.status >= StatusCode::BAD_REQUEST.as_u16();
    if !is_error && (site.rules.forced_ttl_s.is_none() || site.has_public_paths()) {
        return false;
    }
    let headers = hop::from_stored(&stored.headers);
    let rules = CachingRules { default_ttl_s: None, forced_ttl_s: None, ..site.rules.clone() };
    let times = ExchangeTimes { request_ms: 0, response_ms: 0 };
    ResponseDirectives::stated(&headers, &rules).forbids_sharing()
        || !is_ever_fresh(&freshness(&headers, times, &rules))
}

/// The headers of a `304` that may update a shared response. If the `304` is for its client alone,
/// for example because it sets a cookie, only its caching headers apply.
pub fn select_shared_update(
    site: &Site,
    credentials: &ClientCredentials,
    update: ResponseFacts<'_>,
) -> HeaderMap {
    let mut headers = update.headers.clone();
    if matches!(decide_audience(site, credentials, update), Audience::Client(_)) {
        let caching = [AGE, CACHE_CONTROL, DATE, ETAG, EXPIRES, LAST_MODIFIED, SET_COOKIE, VARY];
        hop::retain(&mut headers, |name| {
            caching.contains(name) || site.rules.targeted.contains(name)
        });
    }
    headers
}

/// Whether the lifetime of a response comes from the site, given the rules for its status.
pub fn has_site_lifetime(rules: &CachingRules, response: &HeaderMap) -> bool {
    ResponseDirectives::from_headers(response, rules).is_site_ttl
}

#[cfg(test)]
#[path = "audience_tests.rs"]
mod tests;
