//! Computes the reference responses: those that a client would get from the upstream through a
//! proxy that stores nothing.

use super::lifetime::ends_in_digest;
use super::site::SiteRules;
use crate::credentials::CREDENTIAL_HEADERS;
use crate::history::{ClientExchange, RunHistory};
use crate::scenario::{MockHost, Quirk, User};
use crate::wire::{CONDITIONS, NO_RESPONSE, WireRequest, WireResponse, split_url};
use crate::world::{HostAnswer, SECOND_NAMESPACE, UpstreamState, World};

/// Redirects that a site follows.
const REDIRECTS_MAX: usize = 5;

/// One possible outcome of a request.
#[derive(Clone, Debug)]
pub(super) struct UpstreamOutcome {
    /// The redirects that were followed.
    pub(super) redirects: Vec<WireResponse>,
    /// The last host's answer to the request without its conditions and range.
    pub(super) whole: HostAnswer,
    /// The last host's answer to the unmodified request.
    pub(super) exact: WireResponse,
    /// A redirect has led to another host.
    pub(super) is_on_other_host: bool,
    /// The first request had the site's credentials.
    pub(super) as_site: bool,
}

/// The host that a client's request is for, and the request that this host receives. Linked hosts
/// receive no credentials.
pub(super) fn route_request(world: &World, request: &WireRequest) -> (MockHost, WireRequest) {
    let mut routed = request.clone();
    if let Some(target) = request.target.strip_prefix(&world.link_prefix()) {
        routed.target = target.to_owned();
        return (MockHost::Store, strip_credentials(&routed));
    }
    let second = request.parameter("ns") == Some(SECOND_NAMESPACE);
    (if second { MockHost::Second } else { MockHost::Origin }, routed)
}

pub(super) fn find_requested_resource(world: &World, request: &WireRequest) -> Option<usize> {
    let (host, routed) = route_request(world, request);
    world.find_resource(host, &routed)
}

/// A client's request with the headers that the site adds.
pub(super) fn forward_request(history: &RunHistory, client: &ClientExchange) -> WireRequest {
    let mut request = client.request.clone();
    // No upstream reads this cookie.
    if request.headers.get("cookie").is_some_and(|it| it.starts_with("_ga=")) {
        request.headers.remove(&["cookie"]);
    }
    if SiteRules(&history.site).sends_address() {
        let address = history.world.client_address(client.visit.user);
        request.headers.set("x-forwarded-for", address.to_string());
    }
    request
}

pub(super) fn strip_credentials(request: &WireRequest) -> WireRequest {
    let is_credential =
        |name: &str| name.starts_with("X-Amz-") || ["token", "ticket"].contains(&name);
    let mut request = request.clone();
    let stripped = request.target_without(is_credential);
    // A target without credentials keeps its spelling, such as `?acl` without `=`.
    if stripped != request.target_without(|_| false) {
        request.target = stripped;
    }
    request.headers.remove(&CREDENTIAL_HEADERS);
    request
}

/// Whether `everyone_may_read` lets the site send this request with its own credentials.
pub(super) fn is_open_to_everyone(
    history: &RunHistory,
    host: MockHost,
    request: &WireRequest,
) -> bool {
    let world = &history.world;
    let site = SiteRules(&history.site);
    let resource = world.find_resource(host, request).map(|it| &world.scenario.resources[it]);
    // The origin itself chose the path of a download.
    let chosen_by_origin = request.path().starts_with("/downloads/");
    site.everyone_may_read()
        && host == MockHost::Origin
        && ["GET", "HEAD"].contains(&request.method.as_str())
        && (site.opens_path(request.path()) || chosen_by_origin)
        && !resource.is_some_and(|resource| resource.has(Quirk::Privileged))
}

/// Every outcome that the manual allows for a request while the upstream is in that state.
pub(super) fn list_outcomes(
    history: &RunHistory,
    state: &UpstreamState,
    request: &WireRequest,
) -> Vec<UpstreamOutcome> {
    let (host, routed) = route_request(&history.world, request);
    let mut walk = RedirectWalk {
        history,
        state,
        first: (host, &routed),
        as_site: false,
        endings: Vec::new(),
    };
    walk.request(host, &routed, &[]);
    if !routed.headers.has("authorization") && is_open_to_everyone(history, host, &routed) {
        let mut as_site = routed.clone();
        as_site.headers.set("authorization", history.world.token(User::Site, MockHost::Origin));
        walk.as_site = true;
        walk.request(host, &as_site, &[]);
    }
    let mut endings = walk.endings;
    // Damage changes no validator, so the upstream still confirms the intact bytes.
    if endings.iter().any(|ending| ending.whole.damaged) {
        endings.extend(list_outcomes(
            history,
            &UpstreamState { trouble: None, ..state.clone() },
            request,
        ));
    }
    endings
}

struct RedirectWalk<'a> {
    history: &'a RunHistory,
    state: &'a UpstreamState,
    first: (MockHost, &'a WireRequest),
    as_site: bool,
    endings: Vec<UpstreamOutcome>,
}

impl RedirectWalk<'_> {
    fn request(&mut self, host: MockHost, request: &WireRequest, redirects: &[WireResponse]) {
        let world = &self.history.world;
        let site = SiteRules(&self.history.site);
        let mut unconditional = request.clone();
        unconditional.headers.remove(&CONDITIONS);
        let whole = world.answer(self.state, host, &unconditional, 0);
        let exact = world.finish(&world.answer(self.state, host, request, 0), request);
        let ending = UpstreamOutcome {
            redirects: redirects.to_vec(),
            whole,
            exact,
            is_on_other_host: host != self.first.0,
            as_site: self.as_site || world.is_from_site(request),
        };
        let own_host = host == self.first.0;
        let response = ending.whole.response.clone();
        // Shoal reports a missing response, and a followed host's refusal, as 502.
        let refused = !redirects.is_empty() && ending.exact.status >= 400;
        if response.status == NO_RESPONSE || refused || (response.is_redirect() && !own_host) {
            self.add_bad_gateway();
        }
        let location = if response.is_redirect() { response.headers.get("location") } else { None };
        let Some((authority, target)) = location.map(split_url) else {
            return self.endings.push(ending);
        };
        let next_host = world.host_at(authority).unwrap_or(host);
        let readable = ["GET", "HEAD"].contains(&request.method.as_str());
        let followed = readable && site.follows(world, next_host);
        if own_host && !redirects.is_empty() && !followed {
            self.add_bad_gateway();
        }
        // The manual leaves open whether Shoal follows a redirect within the upstream, or on a path
        // with `bypass`.
        if own_host && (!followed || next_host == host || site.bypasses(self.first.1.path())) {
            self.endings.push(ending);
        }
        if redirects.len() == REDIRECTS_MAX || !(followed || next_host == host) {
            return;
        }
        let redirects = [redirects, std::slice::from_ref(&response)].concat();
        let next = WireRequest { target: target.to_owned(), ..request.clone() };
        self.request(next_host, &strip_credentials(&next), &redirects);
        if next_host == self.first.0 {
            // The client's own credentials may follow a redirect back to the upstream. The site's
            // credentials may only follow redirects that never leave the upstream.
            let own = self.first.1.headers.clone();
            if own_host && request.headers != own {
                self.request(next_host, &next, &redirects);
            }
            self.request(next_host, &WireRequest { headers: own, ..next }, &redirects);
        }
    }

    fn add_bad_gateway(&mut self) {
        let exact = WireResponse::new(502, "");
        self.endings.push(UpstreamOutcome {
            is_on_other_host: false,
            redirects: Vec::new(),
            whole: exact.clone().into(),
            exact,
            as_site: false,
        });
    }
}

impl UpstreamOutcome {
    /// Whether the client's response matches this outcome, either as the upstream sends it or as a
    /// cache derives it from the full response. A cache leaves a failed `If-Match` to the upstream.
    pub(super) fn explains(&self, world: &World, client: &ClientExchange) -> bool {
        self.is_same(world, &self.exact, client) || self.explains_as_stored(world, client)
    }

    pub(super) fn explains_as_stored(&self, world: &World, client: &ClientExchange) -> bool {
        let mut whole = self.whole.response.clone();
        if let Some(etag) = self.whole.edition.and_then(|edition| world.etag(edition)) {
            whole.headers.set("etag", etag);
        }
        let plain = whole.clone();
        let wanted = &client.request.headers;

        // A cache may ignore a range if the body is empty, or if it does not know the length yet.
        let chunked = self
            .whole
            .edition
            .is_some_and(|it| world.scenario.resources[it.resource].has(Quirk::Chunked));
        let mut derived = whole.apply_conditions(wanted);
        if !((chunked || plain.body.is_empty()) && client.response.status == 200) {
            derived = derived.apply_range(wanted);
        }
        // It may also send that range without the length (RFC 9110 section 14.4).
        let sent_range = client.response.headers.get("content-range").unwrap_or_default();
        let completed = sent_range.replace("/*", &format!("/{}", plain.body.len()));
        if chunked && derived.headers.get("content-range") == Some(completed.as_str()) {
            derived.headers.set("content-range", sent_range.to_owned());
        }
        // Shoal fetches digest-addressed content whole, and replaces `If-None-Match` to validate
        // its own copy. If Shoal may not store the 200, it forwards the response unchanged.
        let fetched_whole = ends_in_digest(client.request.path()) || derived.status == 304;
        let passed_whole = fetched_whole && client.response.is_passed() && derived.status != 412;
        let stays_whole = self.whole.edition.is_none() || passed_whole;
        (derived.status != 412 && self.is_same(world, &derived, client))
            || (stays_whole && self.is_same(world, &plain, client))
    }

    fn is_same(&self, world: &World, expected: &WireResponse, client: &ClientExchange) -> bool {
        let actual = &client.response;
        let head = client.request.method == "HEAD";
        let agrees = |name| {
            let both = actual.headers.get(name).zip(expected.headers.get(name));
            both.is_none_or(|(actual, expected)| actual == expected)
        };
        if actual.status != expected.status {
            return false;
        }
        let resource =
            self.whole.edition.map(|edition| &world.scenario.resources[edition.resource]);
        let rewritten = resource.is_some_and(|resource| resource.has(Quirk::LinksToStore));
        let same_body = if rewritten {
            let prefix = format!("http://{}{}", world.site_host(), world.link_prefix());
            let restored = String::from_utf8_lossy(&actual.body)
                .replace(&prefix, &world.fill_in("http://{store:port}"));
            restored.as_bytes() == expected.body || actual.truncated
        } else {
            actual.body == expected.body
                || (actual.truncated && expected.body.starts_with(&actual.body))
        };
        match actual.status {
            200 | 206 => {
                let length = if rewritten { None } else { actual.headers.get("content-length") };
                (head || same_body)
                    && length.is_none_or(|length| length == expected.body.len().to_string())
                    && actual.headers.get("content-range") == expected.headers.get("content-range")
                    && agrees("content-type")
                    && agrees("docker-content-digest")
                    && (rewritten || self.has_expected_etag(world, actual))
            }
            304 => self.has_expected_etag(world, actual),
            416 => agrees("content-range"),
            502 => true,
            _ if actual.is_redirect() => {
                let path = |it: &WireResponse| {
                    let location = it.headers.get("location").unwrap_or_default();
                    split_url(location).1.split('?').next().unwrap_or_default().to_owned()
                };
                path(actual).ends_with(&path(expected))
            }
            // Shoal may replace the body of an error that could quote a secret or a signed URL.
            _ => head || same_body || !self.redirects.is_empty() || self.as_site,
        }
    }

    fn has_expected_etag(&self, world: &World, actual: &WireResponse) -> bool {
        let (Some(edition), Some(etag)) = (self.whole.edition, actual.headers.get("etag")) else {
            return true;
        };
        let known = [world.etag(edition), world.origin_etag(edition)];
        known.iter().flatten().any(|known| known == etag) || known == [None, None]
    }
}
