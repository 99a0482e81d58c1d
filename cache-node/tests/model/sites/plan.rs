//! A scenario with a generated site, as data: the site, the pages of its origin, and two rounds of
//! steps. It contains no addresses, so it can run many times at once, and can be shrunk.

use std::fmt;

use super::dialect::Dialect;
use super::episodes::Episode;
use super::settings::SiteSettings;
use super::spelling::{HostSpelling, Oddity, PLAIN_PATH, PathSpelling};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Person {
    Guest,
    /// A second person without a login.
    Passerby,
    /// The only member, and the only client inside the origin's network.
    Alice,
    /// Has a login, and is the only client in `purge.from`.
    Bob,
    /// Logs in for prefetches, and is never a client.
    Operator,
    /// The site's own account.
    Site,
}

impl Person {
    pub(super) const ALL: [Self; 6] =
        [Self::Guest, Self::Passerby, Self::Alice, Self::Bob, Self::Operator, Self::Site];

    pub(super) fn is_guest(self) -> bool {
        matches!(self, Self::Guest | Self::Passerby)
    }
}

/// How Alice and Bob log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Login {
    Bearer,
    Cookie,
    Header(&'static str),
    Parameter(&'static str),
    /// An `Authorization` scheme whose login the origin remembers for the whole connection.
    Connection(&'static str),
}

/// Whom the origin makes a page for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readership {
    Everybody,
    /// Each user gets their own page, and guests a common one.
    EachUser,
    /// Each user gets their own page, and guests are refused.
    EachLogin,
    /// Alice and the accounts get the same bytes, and others are refused.
    Members,
    /// Each guest gets a new token, in the page and in a cookie.
    EachGuest,
    /// Clients are refused unless their address is Alice's. The nodes are in her network.
    Network,
}

/// The mechanism that prevents one user's page from being served to another user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Safeguard {
    /// The page's own `Cache-Control`, or the lack of one.
    Caching,
    /// The page's own `Cache-Control`, but the page for guests is public.
    CachingForUsers,
    /// The page has a lifetime, and `Vary` names the login's header.
    Vary,
    /// The page claims to be public if the site bypasses the cache for it, or has the login in the
    /// cache key. Operators add such settings for origins that they cannot change.
    Site,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PageFormat {
    Text,
    /// Lists all pages.
    Sitemap,
    ImageManifest,
    /// The same manifest, under its digest.
    ManifestByDigest,
    ImageConfig,
    ImageLayer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PageValidator {
    Strong,
    /// A weak `ETag` that is equal for all users.
    Weak,
    Missing,
}

#[derive(Clone, Debug)]
pub(super) struct Page {
    pub(super) directory: &'static str,
    /// The end of its name, percent-encoded.
    pub(super) name: &'static str,
    pub(super) format: PageFormat,
    pub(super) readership: Readership,
    pub(super) safeguard: Safeguard,
    /// Its `Cache-Control` in each round.
    pub(super) caching: [&'static str; 2],
    pub(super) validator: PageValidator,
    /// The status of a user's own page.
    pub(super) status: u16,
    /// The status for clients who may not read it.
    pub(super) denial: u16,
    /// Each response sets a cookie for its client.
    pub(super) sets_cookie: bool,
    /// It also depends on headers and cookies outside the cache key, and names them in `Vary`.
    pub(super) varies: bool,
}

/// How a request reaches a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Approach {
    Direct,
    /// Through a load balancer that appends the client's address and scheme to the forwarding
    /// headers, and passes `X-Forwarded-Host` on as it is.
    Proxy,
    /// Like `Proxy`, but the load balancer also appends the host.
    HostProxy,
    /// Through a load balancer that relays the bytes, after a header of the PROXY protocol.
    Relay,
    /// Through another site, whose origin is the generated site.
    Chain,
}

/// What a client has a signature for, on a site with `signed_urls`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignedScope {
    /// The requested page, or its directory.
    Page,
    Directory(&'static str),
    /// The page's directory at another site with the same keys.
    OtherSite,
    Nothing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PageVisit {
    pub(super) person: Person,
    pub(super) page: usize,
    pub(super) node: usize,
    pub(super) method: &'static str,
    pub(super) http2: bool,
    pub(super) approach: Approach,
    /// The client uses TLS to the load balancer, if the site trusts one.
    pub(super) wants_tls: bool,
    pub(super) signed: SignedScope,
    /// The client uses the site's second host.
    pub(super) uses_alias: bool,
    pub(super) host: HostSpelling,
    pub(super) path: PathSpelling,
    pub(super) query: &'static str,
    /// Header lines in their usual spelling. All cookies are sent in one line.
    pub(super) headers: Vec<&'static str>,
    pub(super) oddities: Vec<Oddity>,
}

impl PageVisit {
    pub(super) fn plain(person: Person, page: usize, node: usize) -> Self {
        Self {
            person,
            page,
            node,
            method: "GET",
            http2: false,
            approach: Approach::Direct,
            wants_tls: false,
            signed: SignedScope::Page,
            uses_alias: false,
            host: HostSpelling::Usual,
            path: PLAIN_PATH,
            query: "",
            headers: Vec::new(),
            oddities: Vec::new(),
        }
    }

    /// Whether a browser would send this request for a usual link.
    pub(super) fn is_ordinary(&self) -> bool {
        self.method == "GET"
            && self.path == PLAIN_PATH
            && self.oddities.is_empty()
            && self.signed == SignedScope::Page
            && self.approach != Approach::Chain
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SiteStep {
    Visit(PageVisit),
    Together(Vec<PageVisit>),
    /// Browsers with different analytics cookies repeat the visit until one causes no request to the
    /// origin. The step is skipped if the page has no lifetime.
    SeekHit(PageVisit),
    /// The origin publishes a new version of that page.
    Update(usize),
    /// The control API purges the URL of that visit.
    Purge(PageVisit),
    /// The control API purges the tag of that page, if the site reads its header.
    PurgeTag(usize),
    /// Prefetches a page, the pages of a sitemap, or the image of a manifest.
    Prefetch {
        page: usize,
        with_login: bool,
    },
    /// Pins a page by a URL with a secret in that parameter, and lists the pins.
    Pin {
        page: usize,
        parameter: &'static str,
    },
    /// Sets a further site from a file that ends with this text, which is meant to keep
    /// `/account/` out of the cache. If the command succeeds, Alice and a guest visit that site.
    Protect(&'static str),
}

/// Between the two rounds, every lifetime of one second expires, and the site may change.
#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) site: SiteSettings,
    /// The status with which the origins fail throughout the round.
    pub(super) outage: Option<u16>,
    pub(super) steps: Vec<SiteStep>,
}

#[derive(Clone, Debug)]
pub(crate) struct SitePlan {
    pub(super) seed: u64,
    pub(super) dialect: Dialect,
    pub(super) login: Login,
    pub(super) episodes: Vec<Episode>,
    /// The settings of the site in front, as JSON, if the scenario has a chain.
    pub(super) child: Option<&'static str>,
    pub(super) pages: Vec<Page>,
    pub(super) rounds: [Round; 2],
}

impl SitePlan {
    pub(super) fn list_visits(&self) -> impl Iterator<Item = &PageVisit> {
        self.rounds.iter().flat_map(|round| &round.steps).flat_map(|step| match step {
            SiteStep::Visit(visit) | SiteStep::SeekHit(visit) => std::slice::from_ref(visit),
            SiteStep::Together(visits) => visits,
            _ => &[],
        })
    }
}

/// The sites and the visited pages. The history shows the steps.
impl fmt::Display for SitePlan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = &self.rounds;
        writeln!(out, "  site: {}", first.site)?;
        if second.site != first.site {
            writeln!(out, "  site in round 1: {}", second.site)?;
        }
        if let Some(child) = self.child {
            writeln!(out, "  site in front: {child}")?;
        }
        writeln!(out, "  origin: {:?}, login by {:?}", self.dialect, self.login)?;
        let is_visited = |index: &usize| self.list_visits().any(|visit| visit.page == *index);
        let mut visited = (0..self.pages.len()).filter(is_visited);
        visited.try_for_each(|index| writeln!(out, "  #{index} {:?}", self.pages[index]))
    }
}
