//! One URL of a site with a web preset, and its visits.

use crate::generate::ScenarioRng;
use crate::wire::{WireRequest, WireResponse};

/// The content that the origin gives to guests.
pub(super) const GUEST_TEXT: &str = "for guests";
/// How content for one request begins.
pub(super) const SINGLE_TEXT: &str = "for one request";
const KNOWN_LOGINS: [&str; 3] = ["sessionid", "wordpress_logged_in_1f", "_shop_session"];
/// A login's cookie that no list has.
const UNKNOWN_LOGIN: &str = "member";
/// A name, its media type, and what a browser accepts for it.
const RESOURCES: [(&str, &str, &str); 7] = [
    ("a.css?ver=6.1", "text/css", "text/css,*/*;q=0.1"),
    ("a.js", "text/javascript", "*/*"),
    ("a.png", "image/png", "image/avif,*/*"),
    ("a.pdf", "application/pdf", "text/html,*/*"),
    ("thumbnail", "image/png", "image/avif,*/*"),
    ("page.png", "text/html", "image/avif,*/*"),
    ("page", "text/html", "text/html,*/*"),
];

/// Who gets what from the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readers {
    Everybody,
    /// Each user gets their own content, and guests this status. With 200, that is a placeholder.
    EachUser(u16),
    /// Only the first request gets the content, whatever its cookies. Later ones get 403.
    FirstRequest,
    /// Each request gets content of its own, with another length.
    EachRequest,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WebResource {
    pub(super) name: &'static str,
    pub(super) kind: &'static str,
    pub(super) accept: &'static str,
    pub(super) readers: Readers,
    pub(super) login: &'static str,
    pub(super) caching: &'static str,
    pub(super) has_date: bool,
    pub(super) has_tag: bool,
    pub(super) varies: bool,
    /// A request without a login gets a session cookie.
    pub(super) starts_session: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum WebStep {
    /// User 0 is a guest. The line is a further header.
    Visit {
        user: usize,
        node: usize,
        has_campaign: bool,
        line: Option<(&'static str, &'static str)>,
    },
    /// A guest and two users at once.
    Crowd,
    /// A lifetime of a second ends.
    Wait,
    Purge {
        is_soft: bool,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct WebPlan {
    pub(super) preset: &'static str,
    pub(super) resource: WebResource,
    pub(super) steps: Vec<WebStep>,
}

impl WebPlan {
    /// Whether the preset gives the resource a lifetime if the origin states none.
    pub(super) fn has_default_lifetime(&self) -> bool {
        let resource = &self.resource;
        let is_embedded = resource.is_code() || resource.name == "a.png";
        is_embedded || self.preset == "wordpress"
    }
}

impl WebResource {
    pub(super) fn is_page(&self) -> bool {
        self.kind == "text/html"
    }

    pub(super) fn is_code(&self) -> bool {
        ["text/css", "text/javascript"].contains(&self.kind)
    }

    /// Whether the manual lets users get a guest's file without a comparison.
    pub(super) fn looks_plain(&self) -> bool {
        let ignores_user = if self.is_code() {
            !self.varies || self.caching.contains("public")
        } else {
            !self.varies && !self.starts_session
        };
        !self.is_page() && self.has_date && ignores_user
    }

    /// Whether the manual lets guests share the file only after two equal responses.
    pub(super) fn looks_generated(&self) -> bool {
        !self.is_page() && !self.has_date && !self.has_tag && self.caching.is_empty()
    }

    /// The content that a user must get; `None` for a refusal, or if it depends on the request.
    pub(super) fn expect_text(&self, user: usize) -> Option<String> {
        match self.readers {
            Readers::EachUser(_) if user > 0 => Some(format!("only for user {user}")),
            Readers::Everybody | Readers::EachUser(200) => Some(GUEST_TEXT.to_owned()),
            Readers::EachUser(_) | Readers::FirstRequest | Readers::EachRequest => None,
        }
    }

    /// The response after `earlier` requests.
    pub(super) fn answer(&self, request: &WireRequest, earlier: usize) -> WireResponse {
        let cookies = request.headers.get("cookie").unwrap_or_default();
        let user = cookies.split_once("=user-").map_or(0, |(_, rest)| rest[..1].parse().unwrap());
        let mut response = match (self.expect_text(user), self.readers) {
            (None, Readers::EachUser(status)) => {
                WireResponse::new(status, "log in").with("content-type", "text/html")
            }
            (_, Readers::FirstRequest) if earlier > 0 => {
                WireResponse::new(403, "used").with("content-type", "text/html")
            }
            (None, _) => self.describe(format!("{SINGLE_TEXT}{}", "+".repeat(earlier))),
            (text, _) => self.describe(text.unwrap()),
        };
        if self.starts_session && user == 0 {
            response.headers.set("set-cookie", format!("{}=new", self.login));
        }
        response.apply_conditions(&request.headers).apply_range(&request.headers)
    }

    fn describe(&self, text: String) -> WireResponse {
        let lines = [
            ("content-type", Some(self.kind.to_owned())),
            ("cache-control", (!self.caching.is_empty()).then(|| self.caching.to_owned())),
            ("last-modified", self.has_date.then(|| "Mon, 01 Jan 2024 00:00:00 GMT".to_owned())),
            ("etag", self.has_tag.then(|| format!("\"{}\"", text.replace(' ', "-")))),
            ("vary", self.varies.then(|| "Cookie".to_owned())),
        ];
        let mut response = WireResponse::new(200, text);
        response
            .headers
            .0
            .extend(lines.into_iter().filter_map(|it| Some((it.0.to_owned(), it.1?))));
        response
    }
}

fn draw_resource(rng: &mut ScenarioRng) -> WebResource {
    let (name, kind, accept) = rng.pick(&RESOURCES);
    let refusal = rng.pick(&[200, 200, 302, 403, 404]);
    let mut resource = WebResource {
        name,
        kind,
        accept,
        readers: if rng.chance(50) { Readers::Everybody } else { Readers::EachUser(refusal) },
        login: if rng.chance(20) { UNKNOWN_LOGIN } else { rng.pick(&KNOWN_LOGINS) },
        caching: rng.pick(&[
            "",
            "",
            "max-age=600",
            "public, max-age=600",
            "public, max-age=1",
            "no-cache",
        ]),
        has_date: rng.chance(65),
        has_tag: rng.chance(60),
        varies: rng.chance(30),
        starts_session: rng.chance(25),
    };
    // The manual demands these headers of the origin.
    if resource.readers == Readers::EachUser(200) && resource.looks_plain() {
        (resource.varies, resource.caching) = (true, "max-age=600");
    }
    resource.varies |= resource.is_page() && resource.login == UNKNOWN_LOGIN;
    resource
}

pub(super) fn generate_plan(seed: u64) -> WebPlan {
    let mut rng = ScenarioRng::new(seed, 11);
    let mut resource = draw_resource(&mut rng);
    let is_eventful = rng.chance(50);
    let has_guests = rng.chance(70);
    let draw_step = |_| match rng.below(if is_eventful { 12 } else { 8 }) {
        8 => WebStep::Crowd,
        9 => WebStep::Wait,
        10 => WebStep::Purge { is_soft: rng.chance(50) },
        number => {
            let user = if has_guests { rng.below(3) } else { 1 + rng.below(2) };
            let lines = [("range", "bytes=2-"), ("if-none-match", "\"for-guests\"")];
            WebStep::Visit {
                user,
                node: rng.below(2),
                has_campaign: user == 0 && resource.is_page() && rng.chance(50),
                line: (number == 11).then(|| rng.pick(&lines)),
            }
        }
    };
    let steps = (0..8).map(draw_step).collect();
    let preset = rng.pick(&["app", "app", "nextjs", "wordpress"]);
    if !resource.is_page() && rng.chance(15) {
        // An application that makes a file states nothing about it.
        resource.readers = rng.pick(&[Readers::FirstRequest, Readers::EachRequest]);
        (resource.caching, resource.has_date, resource.has_tag) = ("", false, false);
    }
    WebPlan { preset, resource, steps }
}
