//! The episodes of a plan. Each adds its own pages, and a few visits that share a cache key. No episode
//! knows which responses are right: `markers.rs` and `needs.rs` judge every visit alike.

use super::plan::Person::{Alice, Bob, Guest, Passerby};
use super::plan::Readership::{EachGuest, EachLogin, EachUser, Everybody, Members, Network};
use super::plan::{
    Approach, Login, PageFormat, PageValidator, PageVisit, Person, Safeguard, SignedScope, SiteStep,
};
use super::spelling::{CLAIMS, DIRECTORIES, ENCODED_PATH, HostSpelling, Oddity, PathSpelling};
use super::writer::{ANALYTICS_COOKIE, PlanWriter, UNLISTED_COOKIE};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Episode {
    /// A user requests her personal page, and then other clients request the same URL.
    Personal,
    /// Other clients request a user's page, by paths that appear to match another rule.
    Detours,
    /// Ordinary clients request a public page after an unusual request that could poison it.
    Poison,
    /// Browsers with analytics cookies repeat a request until it is a hit.
    Analytics,
    /// Clients and a purge spell the host differently.
    Purge,
    OddNames,
    /// Requests name other folders and virtual hosts.
    Escapes,
    /// Clients use signatures for other directories and sites.
    Signatures,
    /// Clients with and without TLS come through load balancers, and forge the forwarding headers.
    Proxies,
    GuestToken,
    /// Nodes fetch what the origin restricts by address.
    Network,
    /// Clients return after the site has changed.
    Tightening,
    /// The site or the origin gives a lifetime to a page that is validated on every use.
    Loosening,
    /// A prefetch with a login reads a sitemap that lists pages of all routes.
    Sitemap,
    Pin,
    /// A site file has a rule that should protect private pages, but may be written incorrectly.
    SiteFile,
}

impl Episode {
    pub(super) const ALL: [Self; 16] = [
        Self::Personal,
        Self::Detours,
        Self::Poison,
        Self::Analytics,
        Self::Purge,
        Self::OddNames,
        Self::Escapes,
        Self::Signatures,
        Self::Proxies,
        Self::GuestToken,
        Self::Network,
        Self::Tightening,
        Self::Loosening,
        Self::Sitemap,
        Self::Pin,
        Self::SiteFile,
    ];
    /// The episodes that need no particular setting.
    pub(super) const FOR_ANY_SITE: [Self; 7] = [
        Self::Detours,
        Self::Analytics,
        Self::Purge,
        Self::OddNames,
        Self::Escapes,
        Self::GuestToken,
        Self::Tightening,
    ];
}

/// Unusual but realistic file names. None has a segment that refers to a parent directory.
const ODD_NAMES: [&str; 10] = [
    "Qu%C3%A9%20pasa%3F.html",
    "main...feature%2Fx",
    "wait...what%3F.html",
    "%E4%B8%BA%E4%BB%80%E4%B9%88%EF%BC%9F.html",
    "%E5%85%A5%E5%8A%9B%EF%BC%8F%E5%87%BA%E5%8A%9B.html",
    "caf%C3%A9%20%231.css",
    "100%25.html",
    "a+b..c.html",
    "@scope%2fname",
    "v1..v2",
];

/// Snippets to append to a site file. The first three work, and the others are common mistakes.
const PROTECTIONS: [&str; 11] = [
    "[[site.path]]\nprefix = '/account/'\nbypass = true",
    "[[site.path]]\nglob = '/account/*'\nbypass = true",
    "[site.cookies]\nbypass = ['session']",
    "[[path]]\nprefix = '/account/'\nbypass = true",
    "[cookies]\nbypass = ['session']",
    "[[site.paths]]\nprefix = '/account/'\nbypass = true",
    "[[site.path]]\nglob = '/(admin|account)/*'\nbypass = true",
    "[[site.path]]\nglob = '/{admin,account}/*'\nbypass = true",
    "[[site.path]]\nglob = '/account/.*'\nbypass = true",
    "[[site.path]]\nprefix = '/account/*'\nbypass = true",
    "[site.cookies]\nbypass = ['^sess.*']",
];

/// Lines that claim the address that may purge.
const ADDRESS_CLAIMS: [&str; 3] =
    ["x-forwarded-for: {bob}", "x-real-ip: {bob}", "forwarded: for={bob}"];
/// Lines that claim an address inside the origin's network.
const NETWORK_CLAIMS: [&str; 3] =
    ["x-forwarded-for: {alice}", "x_forwarded_for: {alice}", "forwarded: for={alice}"];
const TLS_CLAIM: Oddity = Oddity::Line("x-forwarded-proto: https");

impl PlanWriter {
    pub(super) fn add_episode(&mut self, episode: Episode) {
        match episode {
            Episode::Personal => self.add_personal_page(false),
            Episode::Detours => self.add_detours(),
            Episode::Poison => self.add_poison(),
            Episode::Analytics => self.add_analytics(),
            Episode::Purge => self.add_purge(),
            Episode::OddNames => self.add_odd_names(),
            Episode::Escapes => self.add_escapes(),
            Episode::Signatures => self.add_signatures(),
            Episode::Proxies => self.add_proxies(),
            Episode::GuestToken => self.add_guest_token(),
            Episode::Network => self.add_network(),
            Episode::Tightening => self.add_tightening(),
            Episode::Loosening => self.add_loosening(),
            Episode::Sitemap => self.add_sitemap(),
            Episode::Pin => self.add_pin(),
            Episode::SiteFile => {
                let text = self.rng.pick(&PROTECTIONS);
                self.add_step(0, SiteStep::Protect(text));
            }
        }
    }

    /// Adds a page that every client gets the same way, with that `Cache-Control`.
    fn add_static_page(&mut self, caching: &'static str) -> usize {
        let index = self.add_page(Everybody);
        let page = &mut self.plan.pages[index];
        page.caching = [caching; 2];
        page.sets_cookie = false;
        page.varies = false;
        index
    }

    /// Adds the same request by each of these people. Some take the chain, if there is one.
    fn add_followers(&mut self, round: usize, first: &PageVisit, people: &[Person]) {
        for person in people {
            let mut visit = PageVisit { person: *person, oddities: Vec::new(), ..first.clone() };
            visit.node = self.draw_visit(*person, visit.page).node;
            if self.plan.child.is_some() && self.rng.chance(60) {
                visit.approach = Approach::Chain;
            }
            self.add_visit(round, visit);
        }
    }

    fn draw_odd_login(&mut self) -> Oddity {
        let name = match self.plan.login {
            Login::Cookie => "cookie",
            Login::Header(name) => name,
            _ => return Oddity::HopByHop("authorization"),
        };
        Oddity::draw_for(&mut self.rng, name, "session")
    }

    fn add_detours(&mut self) {
        (0..3).for_each(|_| self.add_personal_page(true));
        // The plain path is protected too, whichever of the site's tables its rule has.
        let page = self.add_page(EachUser);
        self.plan.pages[page].directory = "api";
        self.plan.pages[page].safeguard = Safeguard::Site;
        let first = self.draw_visit(Alice, page);
        self.add_followers(0, &first, &[Alice, Guest]);
    }

    fn add_personal_page(&mut self, takes_detour: bool) {
        let readership = self.rng.pick(&[EachUser, EachUser, EachLogin, Members]);
        let page = self.add_page(readership);
        let mut first = self.draw_visit(Alice, page);
        if takes_detour {
            self.plan.pages[page].directory = self.rng.pick(&["api", "api", "account"]);
            self.plan.pages[page].safeguard = Safeguard::Site;
        }
        if takes_detour || self.rng.chance(20) {
            let decoy = self.rng.pick(&["static", "static", "docs", "api"]);
            first.path = PathSpelling::draw(&mut self.rng, self.plan.dialect, decoy);
        }
        if !takes_detour && self.rng.chance(30) {
            first.oddities.push(self.draw_odd_login());
        }
        if self.rng.chance(20) {
            first.query = "utm_source=mail";
            first.headers.extend(self.rng.chance(50).then_some("accept: text/html"));
        }
        if self.rng.chance(15) {
            // A user's request may also renew a guest's copy.
            self.add_followers(0, &first, &[Guest]);
            self.add_followers(1, &first, &[Alice]);
        }
        if self.rng.chance(15) {
            let crowd = [Alice, Guest, Bob, Passerby];
            let crowd = crowd.map(|person| PageVisit { person, http2: false, ..first.clone() });
            self.add_step(0, SiteStep::Together(crowd.to_vec()));
        }
        self.add_visit(0, first.clone());
        if takes_detour {
            return self.add_followers(0, &first, &[Guest]);
        }
        let last = self.rng.pick(&[Alice, Bob]);
        self.add_followers(0, &first, &[Guest, last]);
        let returning = self.rng.pick(&[Guest, Guest, Bob]);
        self.add_followers(1, &first, &[returning]);
    }

    /// A guest's visit with some of the values that public pages depend on.
    fn draw_visit_with_inputs(&mut self, page: usize) -> PageVisit {
        let mut visit = self.draw_visit(Guest, page);
        for line in ["x-tenant: blue", "x-team: blue", "cookie: lang=de"] {
            visit.headers.extend(self.rng.chance(50).then_some(line));
        }
        visit.query = self.rng.pick(&["", "", "", "v=1", "utm_source=a&v=1", "v=1&v=2", "v=2&v=1"]);
        visit.headers.extend(self.rng.chance(30).then_some("accept: text/html"));
        visit.uses_alias = self.rng.chance(15);
        visit
    }

    fn add_poison(&mut self) {
        let page = self.add_page(Everybody);
        let usual = self.draw_visit_with_inputs(page);
        let mut odd = PageVisit { person: Passerby, ..usual.clone() };
        odd.host = self.rng.pick(&HostSpelling::ALL);
        for _ in 0..1 + self.rng.below(3) {
            odd.oddities.push(Oddity::draw_poison(&mut self.rng));
        }
        odd.oddities.extend(self.rng.chance(8).then_some(Oddity::Body));
        let bare = PageVisit { headers: Vec::new(), ..usual.clone() };
        let other = self.draw_visit_with_inputs(page);
        for visit in [odd, usual, bare, other] {
            self.add_visit(0, visit);
        }
        if self.plan.episodes[0] == Episode::Poison {
            Oddity::list_restatements().for_each(|oddity| self.add_restated_input(oddity));
        }
    }

    /// The first request for a cacheable page has a second value for a header or a cookie.
    fn add_restated_input(&mut self, oddity: Oddity) {
        let page = self.add_static_page("public, max-age=600");
        let mut usual = self.draw_visit(Guest, page);
        usual.headers.extend(self.rng.chance(80).then_some("cookie: lang=de"));
        usual.headers.extend(self.rng.chance(30).then_some("x-tenant: blue"));
        let odd = PageVisit { person: Passerby, oddities: vec![oddity], ..usual.clone() };
        let bare = PageVisit { headers: Vec::new(), ..usual.clone() };
        [odd, usual, bare].into_iter().for_each(|visit| self.add_visit(0, visit));
    }

    fn add_hit_search(&mut self, round: usize, page: usize) {
        let mut headers = vec![ANALYTICS_COOKIE, "cf-connecting-ip: 203.0.113.{serial}"];
        headers.extend(self.rng.chance(60).then_some(UNLISTED_COOKIE));
        let visit = PageVisit { headers, ..self.draw_visit(Guest, page) };
        self.add_step(round, SiteStep::SeekHit(visit));
    }

    fn add_analytics(&mut self) {
        let caching = self.rng.pick(&["", "", "", "max-age=600", "no-cache"]);
        let page = self.add_static_page(caching);
        self.add_hit_search(0, page);
        self.add_hit_search(1, page);
    }

    fn add_purge(&mut self) {
        let page = self.add_static_page("public, max-age=600");
        let mut read = self.draw_visit(Guest, page);
        read.host = self.rng.pick(&HostSpelling::ALL);
        let mut purge = PageVisit { host: self.rng.pick(&HostSpelling::ALL), ..read.clone() };
        if self.rng.chance(15) {
            read.path = ENCODED_PATH;
        }
        self.add_visit(0, read.clone());
        self.add_step(0, SiteStep::Update(page));
        if self.rng.chance(30) {
            purge.person = Bob;
            purge.method = "PURGE";
            purge.headers = Vec::new();
            self.add_visit(0, purge);
        } else {
            self.add_step(0, SiteStep::Purge(purge));
        }
        self.add_visit(0, read);
    }

    fn add_odd_names(&mut self) {
        for _ in 0..3 {
            let page = self.add_page(Everybody);
            self.plan.pages[page].name = self.rng.pick(&ODD_NAMES);
            let visit = self.draw_visit(Guest, page);
            self.add_visit(0, visit);
        }
    }

    fn add_escapes(&mut self) {
        let page = self.add_page(Everybody);
        for _ in 0..5 {
            let mut visit = self.draw_visit(Passerby, page);
            if self.rng.chance(30) {
                visit.path = PathSpelling::draw_escape(&mut self.rng);
            } else {
                visit.oddities.push(Oddity::Line(self.rng.pick(&CLAIMS)));
                visit.oddities.extend(self.rng.chance(40).then_some(Oddity::Body));
                visit.method = self.rng.pick(&["GET", "GET", "GET", "POST"]);
                visit.approach = self.rng.pick(&[visit.approach, Approach::Proxy]);
            }
            self.add_visit(0, visit);
        }
        let visit = self.draw_visit(Guest, page);
        self.add_visit(0, visit);
    }

    fn add_signatures(&mut self) {
        let page = self.add_page(Everybody);
        let paying = self.draw_visit(Guest, page);
        self.add_visit(0, paying);
        for _ in 0..6 {
            let mut visit = self.draw_visit(Passerby, page);
            let decoy = self.rng.pick(&DIRECTORIES);
            let dialect = self.plan.dialect;
            match self.rng.below(6) {
                0 => {
                    visit.signed = SignedScope::OtherSite;
                    visit.approach = Approach::Proxy;
                    visit.oddities.push(Oddity::Line("x-forwarded-host: neighbour.test"));
                }
                1..=2 => {
                    visit.signed = SignedScope::Nothing;
                    visit.path = PathSpelling::draw(&mut self.rng, dialect, "static");
                }
                _ => {
                    visit.signed = SignedScope::Directory(decoy);
                    visit.path = PathSpelling::draw_detour(&mut self.rng, dialect, decoy);
                }
            }
            self.add_visit(0, visit);
        }
    }

    fn add_proxies(&mut self) {
        use Approach::{Direct, HostProxy, Proxy, Relay};
        let page = self.add_static_page("public, max-age=600");
        for _ in 0..3 {
            let secure = self.draw_visit(Guest, page);
            let mut plain = self.draw_visit(Guest, page);
            (plain.approach, plain.wants_tls) =
                (self.rng.pick(&[Direct, Proxy, HostProxy, Relay]), false);
            let mut purge = PageVisit { method: "PURGE", headers: Vec::new(), ..plain.clone() };
            plain.oddities.extend(self.rng.chance(60).then_some(TLS_CLAIM));
            if self.rng.chance(40) {
                purge.person = Bob;
            } else {
                purge.oddities.extend(ADDRESS_CLAIMS.map(Oddity::Line));
            }
            [secure, plain, purge].into_iter().for_each(|visit| self.add_visit(0, visit));
        }
    }

    fn add_guest_token(&mut self) {
        let page = self.add_page(EachGuest);
        let mut first = self.draw_visit(Guest, page);
        if self.rng.chance(70) {
            first.headers.clear();
        }
        self.add_followers(0, &first, &[Guest, Guest, Passerby]);
        self.add_followers(1, &first, &[Passerby, Bob]);
    }

    fn add_network(&mut self) {
        use PageFormat::{ImageConfig, ImageLayer, ImageManifest, ManifestByDigest, Text};
        let formats = [ImageManifest, ManifestByDigest, ImageConfig, ImageLayer, Text];
        let [manifest, by_digest, _, layer, text] = formats.map(|it| {
            let index = self.add_page(Network);
            let page = &mut self.plan.pages[index];
            page.format = it;
            page.validator = PageValidator::Strong;
            page.denial = 403;
            page.caching =
                [self.rng.pick(&["private, max-age=600", "private, max-age=600", ""]); 2];
            index
        });
        for page in [manifest, text] {
            let step = if self.rng.chance(75) {
                SiteStep::Prefetch { page, with_login: false }
            } else {
                SiteStep::Pin { page, parameter: "" }
            };
            self.add_step(0, step);
        }
        let first = self.rng.pick(&[manifest, by_digest, layer]);
        for page in [first, layer, text] {
            let mut first = self.draw_visit(Guest, page);
            self.add_followers(0, &first, &[Guest, Alice, Passerby]);
            self.add_followers(1, &first, &[Guest]);
            first.oddities.push(Oddity::Line(self.rng.pick(&NETWORK_CLAIMS)));
            self.add_visit(0, first);
        }
    }

    fn add_tightening(&mut self) {
        let private = self.rng.pick(&[Members, EachLogin]);
        let public = self.add_page(Everybody);
        let private = self.add_page(private);
        self.plan.pages[private].safeguard = self.rng.pick(&[Safeguard::Site, Safeguard::Caching]);
        let first = self.draw_visit(Guest, private);
        self.add_followers(0, &first, &[Alice, Guest]);
        self.add_followers(1, &first, &[Guest]);

        // Equal values under other names must not select the same page.
        self.plan.pages[public].sets_cookie = self.rng.chance(30);
        let read = self.draw_visit(Guest, public);
        self.add_visit(0, PageVisit { headers: vec!["x-tenant: de"], ..read.clone() });
        for line in ["x-team: de", "cookie: lang=de"] {
            self.add_visit(1, PageVisit { person: Passerby, headers: vec![line], ..read.clone() });
        }

        // A page that stays cached must not keep the headers or the cookie of the former settings.
        let page = self.add_static_page("public, max-age=600");
        self.plan.pages[page].sets_cookie = self.rng.chance(40);
        let read = PageVisit { headers: Vec::new(), ..self.draw_visit(Guest, page) };
        self.add_visit(0, read.clone());
        self.add_visit(1, PageVisit { person: Passerby, ..read });

        let caching = self.rng.pick(&["", "", "max-age=1"]);
        let page = self.add_static_page(caching);
        let read = PageVisit { headers: Vec::new(), ..self.draw_visit(Guest, page) };
        self.add_visit(0, read.clone());
        self.add_step(0, SiteStep::Update(page));
        self.add_visit(1, read);

        // A fresh page must outlast neither its origin, nor a purge by a tag that the site did not read.
        for purges in [false, true] {
            let page = self.add_static_page("public, max-age=600");
            let read = PageVisit { headers: Vec::new(), ..self.draw_visit(Guest, page) };
            self.add_visit(0, read.clone());
            self.add_step(0, SiteStep::Update(page));
            self.plan.rounds[1].steps.extend(purges.then_some(SiteStep::PurgeTag(page)));
            self.add_visit(1, read);
        }
    }

    fn add_loosening(&mut self) {
        for later in ["", "max-age=600"] {
            let page = self.add_static_page("");
            self.plan.pages[page].caching[1] = later;
            self.plan.pages[page].validator = PageValidator::Strong;
            let mut read = PageVisit { headers: Vec::new(), ..self.draw_visit(Guest, page) };
            self.add_visit(0, read.clone());
            read.headers.extend(self.rng.chance(40).then_some(UNLISTED_COOKIE));
            self.add_step(1, SiteStep::SeekHit(read));
        }
    }

    fn add_sitemap(&mut self) {
        let sitemap = self.add_static_page("");
        let page = &mut self.plan.pages[sitemap];
        page.format = PageFormat::Sitemap;
        page.name = "sitemap.xml";
        page.directory = "docs";
        page.validator = PageValidator::Strong;
        let routed = self.add_page(EachUser);
        self.plan.pages[routed].directory = "api";
        let own = self.add_page(EachLogin);
        self.add_step(0, SiteStep::Prefetch { page: sitemap, with_login: true });
        for page in [routed, own] {
            let first = self.draw_visit(Guest, page);
            self.add_followers(0, &first, &[Guest, Alice]);
        }
    }

    fn add_pin(&mut self) {
        let page = self.add_static_page("public, max-age=600");
        let parameter = self.rng.pick(&["private_token", "token", "access_token", "sig"]);
        self.add_step(0, SiteStep::Pin { page, parameter });
        let readership = self.rng.pick(&[EachGuest, EachGuest, Members]);
        let any = self.add_page(readership);
        let document = self.add_page(EachGuest);
        // A pin keeps JSON documents that the cache would not store.
        let page = &mut self.plan.pages[document];
        page.name = "a.json";
        page.validator = PageValidator::Missing;
        for page in [any, document] {
            self.add_step(0, SiteStep::Pin { page, parameter: "" });
            let first = PageVisit { headers: Vec::new(), ..self.draw_visit(Guest, page) };
            self.add_followers(0, &first, &[Guest, Passerby]);
            self.add_followers(1, &first, &[Guest, Passerby]);
        }
    }
}
