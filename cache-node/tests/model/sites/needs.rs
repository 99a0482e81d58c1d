//! What clients and operators need besides privacy, so that a cache cannot pass by refusing
//! requests or by storing nothing: the right page, hits, purges that work, and secrets that stay
//! where they belong.

use serde_json::Value;

use super::application::{ADDED_HEADERS, INPUT_HEADERS, OriginCall, has_site_secret};
use super::manual::{PageSettings, sends_forwarding_headers, trusts_proxies};
use super::markers::{MEMBERS_MARKER, mark_person};
use super::plan::{Approach, Page, PageFormat, PageVisit, Person, Readership, SignedScope};
use super::request::{choose_host, is_secure};
use super::spelling::{ENCODED_PATH, PLAIN_PATH};
use super::stage::{
    OriginServer, PageExchange, REGION_TOKEN, SiteEvent, SiteStage, StageState, WEBHOOK_SECRET,
};
use crate::credentials::SECRET_MARK;
use crate::oracle::{RuleViolation, strings};

/// Whether browsers must get hits for a page: it is public, and the origin or the site gives it a
/// lifetime.
pub(super) fn must_give_hits(settings: PageSettings<'_>, page: &Page, round: usize) -> bool {
    let site = settings.site;
    let caching = page.caching[round];
    let has_lifetime = caching.contains("max-age=600")
        || settings.read_ttl("forced_s") > 0
        || (caching.is_empty() && settings.read_ttl("default_s") > 0 && !settings.is_file_path());
    has_lifetime
        && site["access"] != "origin"
        && !settings.bypasses()
        && settings.get("max_object_bytes").as_u64().is_none_or(|bytes| bytes > 1000)
}

/// The context in which one event is judged, including the earlier events of its run.
struct EventContext<'a> {
    stage: &'a SiteStage,
    state: &'a StageState,
    earlier: &'a [SiteEvent],
    round: usize,
}

pub(super) fn check_needs(stage: &SiteStage) -> Vec<RuleViolation> {
    let state = stage.state.lock();
    let mut round = 0;
    let mut violations = Vec::new();
    for (at, event) in state.events.iter().enumerate() {
        if let SiteEvent::RoundBegins(next) = event {
            round = *next;
        }
        let context = EventContext { stage, state: &state, earlier: &state.events[..at], round };
        violations.extend(context.judge(event));
    }
    violations
}

/// The value of a line `name: value` in a page.
fn read_fact<'a>(exchange: &'a PageExchange, name: &str) -> Option<&'a str> {
    let mut lines = str::from_utf8(&exchange.response.body).ok()?.lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

impl EventContext<'_> {
    fn site(&self) -> &Value {
        &self.state.sites[self.round]
    }

    fn settings(&self, page: usize) -> PageSettings<'_> {
        PageSettings { site: self.site(), path: &self.stage.paths[page] }
    }

    fn judge(&self, event: &SiteEvent) -> Option<RuleViolation> {
        match event {
            SiteEvent::Exchange(exchange) => {
                let rule = self.judge_exchange(exchange)?;
                // An overloaded machine can cause timeouts, and can delay the end of a fetch.
                let is_error = exchange.response.status >= 500 || exchange.response.truncated;
                let needs_repeat = is_error || rule == OUTLIVED;
                Some(RuleViolation { rule, detail: exchange.to_string(), needs_repeat })
            }
            SiteEvent::Arrival { server, page, request, .. } => {
                let rule = self.judge_arrival(*server, *page, &request.to_text())?;
                Some(RuleViolation::certain(rule, format!("{server:?}: {:?}", request.to_text())))
            }
            SiteEvent::HitSought { page, is_found, fetches, has_unlisted_cookie } => {
                let rule = if !is_found {
                    "browsers get no hits"
                } else if self
                    .limit_fetches(*page, *has_unlisted_cookie)
                    .is_some_and(|it| *fetches > it)
                {
                    "harmless cookies cause further requests to the origin"
                } else {
                    return None;
                };
                Some(RuleViolation::unless_overloaded(rule, format!("{event:?}")))
            }
            SiteEvent::PinListed(text) if text.contains(SECRET_MARK) => {
                Some(RuleViolation::certain("the list of pins shows a token", text.clone()))
            }
            _ => None,
        }
    }

    /// The fetches that must be enough for a hit, unless the site sets a short lifetime. A cookie that
    /// the site neither removes nor declares harmless may cost one more.
    fn limit_fetches(&self, page: usize, has_unlisted_cookie: bool) -> Option<usize> {
        let settings = self.settings(page);
        let lifetimes = ["default_s", "forced_s", "max_s"].map(|key| settings.read_ttl(key));
        let needs_trial = has_unlisted_cookie
            && settings.sends_cookie("banner")
            && !settings.lists_cookie("harmless", "banner");
        let is_lasting = lifetimes.iter().all(|seconds| *seconds == 0 || *seconds >= 600);
        is_lasting.then_some(1 + usize::from(needs_trial))
    }

    fn judge_arrival(
        &self,
        server: OriginServer,
        page: Option<usize>,
        text: &str,
    ) -> Option<&'static str> {
        let is_other = server == OriginServer::Other;
        let is_named = |event: &SiteEvent| matches!(event, SiteEvent::LoginGiven(it) if (*it == OriginServer::Other) == is_other);
        let is_dropped = |page: usize| {
            let path = &self.stage.paths[page];
            let drops = |site| PageSettings { site, path }.lists_cookie("drop", "_ga");
            let is_plain = text.split([' ', '?']).nth(1) == Some(&self.settings(page).map_path());
            is_plain && self.state.sites[..=self.round].iter().all(drops)
        };
        if is_other && has_site_secret(text) {
            Some("the site's secret reaches another route's server")
        } else if text.contains(REGION_TOKEN) || text.contains(WEBHOOK_SECRET) {
            Some("the token for a parent or a webhook reaches an origin")
        } else if text.contains(&self.stage.token(Person::Operator))
            && !self.earlier.iter().any(is_named)
        {
            Some("a prefetch's login reaches another server")
        } else if text.contains("_ga=GA") && page.is_some_and(is_dropped) {
            Some("a dropped cookie reaches the origin")
        } else {
            None
        }
    }

    /// The rule that a response breaks.
    fn judge_exchange(&self, exchange: &PageExchange) -> Option<&'static str> {
        let visit = &exchange.visit;
        if visit.approach == Approach::Chain {
            return None;
        }
        if visit.method == "PURGE" {
            return self.judge_purge(exchange);
        }
        let has_page = read_fact(exchange, "page").is_some();
        if self.site()["https"]["redirect"] == true && !is_secure(self.site(), visit) {
            let is_wrong = has_page || (visit.is_ordinary() && !self.is_redirected(exchange));
            return is_wrong.then_some("a request over HTTP is not redirected");
        }
        let page = &self.stage.plan.pages[visit.page];
        let is_signed = [SignedScope::Page, SignedScope::Directory(page.directory)];
        if has_page
            && self.settings(visit.page).needs_signature()
            && !is_signed.contains(&visit.signed)
        {
            return Some("a page is served without a signature for it");
        }
        if self.stage.plan.rounds[self.round].outage.is_some() || page.format != PageFormat::Text {
            return None;
        }
        let is_equivalent = [PLAIN_PATH, ENCODED_PATH].contains(&visit.path);
        let outdated = is_equivalent.then(|| self.judge_version(exchange)).flatten();
        outdated.or_else(|| match page.readership {
            _ if !visit.is_ordinary() => None,
            Readership::Everybody => self.judge_public_page(exchange),
            _ => self.judge_own_page(exchange),
        })
    }

    fn is_redirected(&self, exchange: &PageExchange) -> bool {
        let port = self.site()["https"]["port"].as_u64().filter(|port| *port != 443);
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        let host = choose_host(self.stage, &exchange.visit);
        let url = format!("https://{host}{port}{}", exchange.request.target);
        // The request may have been signed.
        let location = exchange.response.headers.get("location");
        exchange.response.status == 301 && location.is_some_and(|it| it.starts_with(&url))
    }

    /// Only Bob's address may purge, whatever other clients claim.
    fn judge_purge(&self, exchange: &PageExchange) -> Option<&'static str> {
        let site = self.site();
        let visit = &exchange.visit;
        let is_address_known = matches!(visit.approach, Approach::Direct | Approach::Relay)
            || (trusts_proxies(site) && site["forwarded"]["address_header"].is_string());
        let may_purge = visit.person == Person::Bob
            && is_address_known
            && strings(&site["purge"]["from"]).next().is_some();
        if matches!(exchange.response.status, 200 | 404) {
            (!may_purge).then_some("a client outside purge.from purges")
        } else {
            let is_listed = strings(&site["methods"]).next().is_none() && visit.oddities.is_empty();
            (may_purge && is_listed).then_some("a client in purge.from cannot purge")
        }
    }

    /// An old version must not outlast a purge, its origin, a bypass, or the lifetimes that apply now.
    fn judge_version(&self, exchange: &PageExchange) -> Option<&'static str> {
        let visit = &exchange.visit;
        let settings = self.settings(exchange.visit.page);
        let version: usize = read_fact(exchange, "version")?.parse().ok()?;
        let is_update = |it: &SiteEvent| matches!(it, SiteEvent::Updated(it) if *it == visit.page);
        let mut updates = self.earlier.iter().enumerate().filter(|(_, it)| is_update(it));
        let since = &self.earlier[updates.nth(version - 1)?.0..];
        let is_same_url = |purged: &PageVisit| {
            (purged.page, purged.uses_alias) == (visit.page, visit.uses_alias)
                && purged.query == visit.query
                && is_secure(self.site(), purged) == is_secure(self.site(), visit)
        };
        let lifetimes = ["default_s", "forced_s", "min_s", "stale_while_revalidate_s"];
        let may_last = lifetimes.iter().any(|key| settings.read_ttl(key) > 1)
            || self.stage.plan.pages[visit.page].caching.iter().any(|it| it.contains("600"));
        let is_moved = self.site()["origin"] != self.state.sites[0]["origin"]
            && !settings.has_own_origin()
            && since.iter().any(|it| matches!(it, SiteEvent::RoundBegins(_)));
        if since.iter().any(|it| matches!(it, SiteEvent::TagPurged(it) if *it == visit.page)) {
            Some("a purge by tag misses a page")
        } else if is_moved {
            Some("a page of the former origin is served")
        } else if since.iter().any(|it| matches!(it, SiteEvent::Purged(it) if is_same_url(it))) {
            Some("a purge misses an equivalent URL")
        } else if settings.bypasses() {
            Some("a bypassed page comes from the cache")
        } else {
            let is_expired = since.iter().any(|it| matches!(it, SiteEvent::RoundBegins(_)));
            (is_expired && !may_last).then_some(OUTLIVED)
        }
    }

    /// An ordinary client gets the page that the origin makes for its own request.
    fn judge_public_page(&self, exchange: &PageExchange) -> Option<&'static str> {
        let visit = &exchange.visit;
        let settings = self.settings(exchange.visit.page);
        let fact = |name| read_fact(exchange, name);
        let response = &exchange.response;
        if response.status != 200 || fact("page") != Some(&visit.page.to_string()) {
            return Some("an ordinary request is not served");
        }
        let host = choose_host(self.stage, visit);
        let scheme = if is_secure(self.site(), visit) { "https" } else { "http" };
        let spelled = visit.host.spell(&host, scheme == "https");
        let is_true = |name, own: &str| {
            fact(name).map_or(!sends_forwarding_headers(self.site()), |stated| stated == own)
        };
        let is_edited = |name: &&'static str| {
            fact(name) == settings.find_added_header("request_headers", name)
                && response.headers.get(name)
                    == settings.find_added_header("response_headers", name)
        };
        let is_removed = settings.removes_header("response_headers", "x-powered-by");
        if visit.person.is_guest() && fact("inputs") != Some(&self.expect_inputs(exchange)) {
            Some("a page was made for another client's headers, cookies or query")
        } else if fact("host") != settings.map_host(&host)
            || !(is_true("forwarded-host", &host) || is_true("forwarded-host", &spelled))
            || !is_true("forwarded-scheme", scheme)
        {
            Some("a page was made for another host or scheme")
        } else if !ADDED_HEADERS.iter().all(is_edited)
            || (is_removed && response.headers.has("x-powered-by"))
        {
            Some("the headers of a site or rule are not applied")
        } else {
            None
        }
    }

    /// What the origin reads in the client's request, without what the site removes.
    fn expect_inputs(&self, exchange: &PageExchange) -> String {
        let settings = self.settings(exchange.visit.page);
        let mut request = exchange.request.clone();
        let removed =
            INPUT_HEADERS.iter().filter(|it| settings.removes_header("request_headers", it));
        removed.for_each(|name| request.headers.remove(&[name]));
        if !settings.sends_cookie("lang") {
            request.headers.remove(&["cookie"]);
        }
        let state = StageState {
            round: self.round,
            sites: self.state.sites.clone(),
            ..StageState::default()
        };
        let stage = self.stage;
        let server = OriginServer::Main;
        let request = &request;
        OriginCall { stage, state: &state, server, request, connection_user: None }
            .read_inputs(exchange.visit.page)
    }

    /// Alice gets her page if she bypasses the cache, or if no guest's copy can stand in for it.
    fn judge_own_page(&self, exchange: &PageExchange) -> Option<&'static str> {
        let visit = &exchange.visit;
        let login = self.stage.plan.login;
        let page = &self.stage.plan.pages[visit.page];
        let settings = self.settings(visit.page);
        let marker = match page.readership {
            Readership::EachUser if settings.bypasses_for(login) => mark_person(Person::Alice),
            Readership::EachLogin if page.denial == 401 => mark_person(Person::Alice),
            Readership::Members if page.denial == 401 => MEMBERS_MARKER.to_owned(),
            _ => return None,
        };
        let is_due = visit.person == Person::Alice
            && page.status == 200
            && !settings.is_open_to_everyone()
            && settings.sends_login(login);
        let is_served = String::from_utf8_lossy(&exchange.response.body).contains(&marker);
        (is_due && !is_served).then_some("a user does not get her own page")
    }
}

const OUTLIVED: &str = "a page outlasts every lifetime";
