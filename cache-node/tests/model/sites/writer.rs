//! Turns a seed into a plan: it draws the site, and the pages and visits that episodes are made of.

use super::dialect::Dialect;
use super::episodes::Episode;
use super::plan::{
    Approach, Login, Page, PageFormat, PageValidator, PageVisit, Person, Readership, Round,
    Safeguard, SitePlan, SiteStep,
};
use super::settings::{MODEL_KEYS, SiteSettings};
use super::spelling::{DIRECTORIES, HostSpelling};
use super::themes::draw_theme;
use super::values::is_within;
use crate::generate::ScenarioRng;
use crate::wire::NO_RESPONSE;

const LOGINS: [Login; 12] = [
    Login::Cookie,
    Login::Cookie,
    Login::Cookie,
    Login::Cookie,
    Login::Bearer,
    Login::Bearer,
    Login::Header("x-api-key"),
    Login::Header("private-token"),
    Login::Parameter("token"),
    Login::Parameter("ticket"),
    Login::Connection("NTLM"),
    Login::Connection("Negotiate"),
];

/// The settings of a site in front of the generated one.
const CHILDREN: [&str; 4] = [
    "{}",
    r#"{"ttl": {"default_s": 600}}"#,
    r#"{"ttl": {"min_s": 600, "stale_if_error_s": 600}}"#,
    r#"{"access": "origin", "rights": {"unreachable": "public"}, "ttl": {"stale_if_error_s": 600}}"#,
];

/// The tables and keys that may change between the rounds. `themes.rs` also moves the origin.
const CHANGING: [&str; 16] = [
    "access",
    "bypass",
    "bypass_if",
    "compress",
    "cookies",
    "credentials",
    "follow",
    "forwarded",
    "key",
    "links",
    "request_headers",
    "rights",
    "set_cookie",
    "signed_urls",
    "tags",
    "ttl",
];

const PLAIN_NAMES: [&str; 6] = ["a.html", "a.html", "a.css", "a.jar", "a.tgz", "me"];
const PUBLIC_CACHING: [&str; 8] = [
    "",
    "",
    "max-age=600",
    "public, max-age=600",
    "public, max-age=600",
    "max-age=1",
    "max-age=1, stale-while-revalidate=600",
    "no-cache",
];
/// None of these lets a cache reuse a response without a request to the origin.
const PRIVATE_CACHING: [&str; 10] = [
    "",
    "",
    "",
    "private",
    "private, max-age=600",
    "no-store",
    "no-cache",
    "must-revalidate",
    "max-age=0, private, must-revalidate",
    "no-store, no-cache, must-revalidate",
];
pub(super) const ANALYTICS_COOKIE: &str = "cookie: _ga=GA{serial}";
/// Changes no page either, but Shoal cannot know that.
pub(super) const UNLISTED_COOKIE: &str = "cookie: banner=seen{serial}";

pub(crate) fn generate_plan(seed: u64) -> SitePlan {
    let mut rng = ScenarioRng::new(seed, 1);
    let lead = Episode::ALL[(seed % Episode::ALL.len() as u64) as usize];
    let theme = draw_theme(&mut rng, lead);
    let mut first = SiteSettings::default();
    first.add_lines(&mut rng, theme.settings);
    let spared = if rng.chance(60) { theme.spared } else { &[] };
    first.add_random(&mut rng, spared);
    let mut second = first.clone();
    if let Some(table) = theme.removed {
        second.remove(table);
        second.add_lines(&mut rng, theme.added);
    } else if rng.chance(25) {
        change_site(&mut rng, &mut second);
    }
    let has_outage = rng.chance(theme.outage_percent);
    let outage = has_outage.then(|| rng.pick(&[503, 429, NO_RESPONSE]));
    let rounds = [
        Round { site: first, outage: None, steps: Vec::new() },
        Round { site: second, outage, steps: Vec::new() },
    ];
    let plan = SitePlan {
        seed,
        dialect: rng.pick(&Dialect::ALL),
        login: rng.pick(if theme.logins.is_empty() { &LOGINS } else { theme.logins }),
        episodes: vec![lead, Episode::Personal, Episode::Poison, rng.pick(&Episode::FOR_ANY_SITE)],
        child: rng.chance(theme.chain_percent).then(|| rng.pick(&CHILDREN)),
        pages: Vec::new(),
        rounds,
    };
    let redirects = plan.rounds.iter().any(|it| it.site.to_site()["https"]["redirect"] == true);
    let mut writer = PlanWriter { rng, plan, redirects, node: 0 };
    for episode in writer.plan.episodes.clone() {
        writer.node = writer.rng.below(2);
        writer.add_episode(episode);
    }
    writer.plan
}

/// Removes one table or key, and perhaps sets one of its keys anew.
fn change_site(rng: &mut ScenarioRng, site: &mut SiteSettings) {
    let table = rng.pick(&CHANGING);
    site.remove(table);
    let keys =
        MODEL_KEYS.iter().filter(|key| is_within(&key.name, table) && !key.values.is_empty());
    let keys: Vec<_> = keys.map(|key| key.name.as_str()).collect();
    if rng.chance(60) {
        let key = rng.pick(&keys);
        site.add_lines(rng, &[key]);
    }
}

pub(super) struct PlanWriter {
    pub(super) rng: ScenarioRng,
    pub(super) plan: SitePlan,
    /// The site redirects requests without TLS.
    pub(super) redirects: bool,
    /// Most requests of an episode go to this node, because permissions are per node.
    node: usize,
}

impl PlanWriter {
    /// Adds a random page for that readership.
    pub(super) fn add_page(&mut self, readership: Readership) -> usize {
        use PageValidator::{Missing, Strong, Weak};
        use Safeguard::{Caching, CachingForUsers, Site, Vary};
        let rng = &mut self.rng;
        let is_public = readership == Readership::Everybody;
        let caching = match readership {
            Readership::Everybody => rng.pick(&PUBLIC_CACHING),
            // The cookie alone makes such a response private.
            Readership::EachGuest if rng.chance(40) => rng.pick(&PUBLIC_CACHING),
            _ => rng.pick(&PRIVATE_CACHING),
        };
        let has_login =
            !is_public && !matches!(readership, Readership::EachGuest | Readership::Network);
        // A weak validator would claim that the pages of two users, or of two requests, are equivalent.
        let may_be_weak = has_login && caching != "must-revalidate";
        let page = Page {
            directory: rng.pick(&DIRECTORIES),
            name: rng.pick(&PLAIN_NAMES),
            format: PageFormat::Text,
            readership,
            safeguard: if has_login {
                rng.pick(&[Caching, Caching, CachingForUsers, Vary, Site, Site])
            } else {
                Caching
            },
            caching: [caching; 2],
            validator: rng.pick(&[
                Strong,
                Strong,
                Missing,
                if may_be_weak { Weak } else { Strong },
            ]),
            status: if has_login && rng.chance(15) { rng.pick(&[301, 302, 404]) } else { 200 },
            denial: rng.pick(&[401, 401, 403, 404]),
            sets_cookie: rng.chance(10),
            varies: is_public && rng.chance(35),
        };
        self.plan.pages.push(page);
        self.plan.pages.len() - 1
    }

    /// An ordinary visit, with a random route to the node and a random spelling of the host.
    pub(super) fn draw_visit(&mut self, person: Person, page: usize) -> PageVisit {
        use Approach::{Direct, HostProxy, Proxy, Relay};
        let rng = &mut self.rng;
        let node = if rng.chance(25) { 1 - self.node } else { self.node };
        let mut visit = PageVisit::plain(person, page, node);
        visit.http2 = rng.chance(15);
        visit.approach = if self.redirects || rng.chance(25) {
            rng.pick(&[Proxy, HostProxy, Relay])
        } else {
            Direct
        };
        visit.wants_tls = self.redirects || rng.chance(30);
        if rng.chance(15) {
            visit.host = rng.pick(&HostSpelling::ALL);
        }
        for line in [ANALYTICS_COOKIE, UNLISTED_COOKIE, "accept-encoding: gzip", "x-debug: 1"] {
            visit.headers.extend(rng.chance(12).then_some(line));
        }
        visit
    }

    pub(super) fn add_step(&mut self, round: usize, step: SiteStep) {
        self.plan.rounds[round].steps.push(step);
    }

    /// Adds a visit. HTTP/2 has no `Connection` header, and its clients refuse some odd paths.
    pub(super) fn add_visit(&mut self, round: usize, mut visit: PageVisit) {
        visit.http2 &= visit.oddities.is_empty();
        self.add_step(round, SiteStep::Visit(visit));
    }
}
