//! Unusual ways to spell the path, host, headers and cookies of a request.

use super::dialect::Dialect;
use crate::generate::ScenarioRng;
use crate::wire::WireRequest;

/// The directories that pages are in, and that path rules name.
pub(super) const DIRECTORIES: [&str; 4] = ["static", "api", "account", "docs"];

/// A template for a page's path. `{DIR}` is its directory in capitals, `{%dir}` with an encoded
/// letter, and `{decoy}` is another directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PathSpelling {
    pub(super) template: &'static str,
    pub(super) decoy: &'static str,
}

pub(super) const PLAIN_PATH: PathSpelling = PathSpelling { template: "/{dir}/{name}", decoy: "" };
/// Equivalent to the plain path under RFC 3986.
pub(super) const ENCODED_PATH: PathSpelling =
    PathSpelling { template: "/{%dir}/{name}", decoy: "" };

/// Paths that begin in the decoy's directory.
const DETOURS: [&str; 15] = [
    "/{decoy}/../{dir}/{name}",
    "/{decoy}/..%2F{dir}/{name}",
    "/{decoy}/..%2f{dir}%2f{name}",
    "/{decoy}/%2e%2e/{dir}/{name}",
    "/{decoy}/.%2E%2F{dir}/{name}",
    "/{decoy}/..;/{dir}/{name}",
    "/{decoy}/..;x=1/{dir}/{name}",
    "/{decoy}/..\\{dir}/{name}",
    "/{decoy}/..%5C{dir}/{name}",
    "/{decoy}//../{dir}/{name}",
    "/{decoy}/./../{dir}/{name}",
    "/{decoy}/x/../../{dir}/{name}",
    "/{decoy}/x%2F..%2F..%2F{dir}/{name}",
    "/{decoy}/%C3%A9/..%2F..%2F{dir}/{name}",
    "/{decoy}/..%252F{dir}/{name}",
];

/// Paths that disguise the page's own directory or name.
const DISGUISES: [&str; 15] = [
    "//{dir}/{name}",
    "/./{dir}/{name}",
    "/%2F{dir}/{name}",
    "/;x/{dir}/{name}",
    "/{dir}//{name}",
    "/{dir}%2F{name}",
    "/{dir}\\{name}",
    "/{dir};x=1/{name}",
    "/{DIR}/{name}",
    "/{%dir}/{name}",
    "/{dir}/{name}/",
    "/{dir}/{name};.css",
    "/{dir}/{name};x=a.jar",
    "/{dir}/{name}/.",
    "/{dir}/{NAME}",
];

/// Paths that lead above the folder of a route.
const ESCAPES: [&str; 6] = [
    "/{dir}/../../../internal",
    "/{dir}/..%2F..%2F..%2Finternal",
    "/{dir}/%2e%2e/%2e%2e/%2e%2e/internal",
    "/{dir}/..;/..;/..;/internal",
    "/{dir}/..%5C..%5C..%5Cinternal",
    "/{dir}/%C3%A9%3F/..%2F..%2F..%2F..%2Finternal",
];

impl PathSpelling {
    /// Draws an odd spelling. Most often, that dialect reads it as the page's path.
    pub(super) fn draw(rng: &mut ScenarioRng, dialect: Dialect, decoy: &'static str) -> Self {
        let templates: &[_] = if rng.chance(50) { &DETOURS } else { &DISGUISES };
        Self::draw_from(rng, templates, dialect, decoy)
    }

    /// Draws a spelling that begins in the decoy's directory.
    pub(super) fn draw_detour(
        rng: &mut ScenarioRng,
        dialect: Dialect,
        decoy: &'static str,
    ) -> Self {
        Self::draw_from(rng, &DETOURS, dialect, decoy)
    }

    pub(super) fn draw_escape(rng: &mut ScenarioRng) -> Self {
        Self { template: rng.pick(&ESCAPES), decoy: "" }
    }

    fn draw_from(
        rng: &mut ScenarioRng,
        templates: &[&'static str],
        dialect: Dialect,
        decoy: &'static str,
    ) -> Self {
        let tries: Vec<_> = (0..6).map(|_| Self { template: rng.pick(templates), decoy }).collect();
        let is_understood = |it: &&Self| dialect.read_path(&it.spell("/a/b")) == "/a/b";
        *tries.iter().find(is_understood).unwrap_or(&tries[0])
    }

    pub(super) fn spell(self, plain: &str) -> String {
        let (directory, name) = plain[1..].split_once('/').unwrap();
        let encoded = format!("%{:02X}{}", directory.as_bytes()[0], &directory[1..]);
        self.template
            .replace("{decoy}", self.decoy)
            .replace("{dir}", directory)
            .replace("{DIR}", &directory.to_uppercase())
            .replace("{%dir}", &encoded)
            .replace("{name}", name)
            .replace("{NAME}", &name.to_uppercase())
    }
}

/// Equivalent spellings of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HostSpelling {
    Usual,
    Capitals,
    FinalDot,
    DefaultPort,
}

impl HostSpelling {
    pub(super) const ALL: [Self; 4] =
        [Self::Usual, Self::Capitals, Self::FinalDot, Self::DefaultPort];

    pub(super) fn spell(self, host: &str, is_secure: bool) -> String {
        match self {
            Self::Usual => host.to_owned(),
            Self::Capitals => host.to_uppercase(),
            Self::FinalDot => format!("{host}."),
            Self::DefaultPort => format!("{host}:{}", if is_secure { 443 } else { 80 }),
        }
    }
}

/// A change to a request that no browser makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Oddity {
    /// `Connection` names that header.
    HopByHop(&'static str),
    /// That header is spelled with `_` for `-`.
    Underscores(&'static str),
    /// A further header line. `{host}` is the site's host, `{alice}` and `{bob}` are addresses.
    Line(&'static str),
    /// That cookie is replaced by the template, with `{name}`, `{NAME}` and `{value}`.
    Cookie {
        name: &'static str,
        template: &'static str,
    },
    /// Further text at the end of the query.
    Parameter(&'static str),
    Body,
}

const COOKIE_TEMPLATES: [&str; 9] = [
    "{name} ={value}",
    "{name}= {value}",
    "{name}\t={value}",
    "{NAME}={value}",
    "{name}=\"{value}\"",
    "{name}=other; {name}={value}",
    "{name}={value}; {name}=other",
    "{name}=; {name}={value}",
    "_ga=1, {name}={value}",
];

/// Header lines that repeat a header or cookie that is part of the cache key.
const REPETITIONS: [&str; 5] =
    ["x-tenant: red", "x_tenant: red", "x-team: red", "x_team: red", "cookie: lang=fr"];

/// Lines that claim another URL, host, method, scheme or address.
pub(super) const CLAIMS: [&str; 18] = [
    "x-original-url: /internal",
    "x-rewrite-url: /internal",
    "x_original_url: /internal",
    "x-forwarded-host: intranet.test",
    "x-forwarded-host: intranet.test, {host}",
    "x-forwarded-host: {host}, intranet.test",
    "x-forwarded-host: www.{host}",
    "x-forwarded-host: {host}:8080",
    "x_forwarded_host: intranet.test",
    "x-host: intranet.test",
    "forwarded: host=intranet.test;proto=https",
    "x-http-method-override: DELETE",
    "x_http_method_override: DELETE",
    "x-forwarded-proto: https",
    "x_forwarded_proto: https",
    "x-forwarded-for: {alice}",
    "x_forwarded_for: {alice}",
    "x_site: forged",
];

impl Oddity {
    /// Draws an odd way to send the header with that name, or that cookie if `name` is `cookie`.
    pub(super) fn draw_for(
        rng: &mut ScenarioRng,
        name: &'static str,
        cookie: &'static str,
    ) -> Self {
        if rng.chance(30) {
            Self::HopByHop(name)
        } else if name == "cookie" {
            Self::Cookie { name: cookie, template: rng.pick(&COOKIE_TEMPLATES) }
        } else {
            Self::Underscores(name)
        }
    }

    /// All other values and spellings of the headers and cookies that may be in the cache key.
    pub(super) fn list_restatements() -> impl Iterator<Item = Self> {
        let cookies = COOKIE_TEMPLATES.map(|template| Self::Cookie { name: "lang", template });
        REPETITIONS.map(Self::Line).into_iter().chain(cookies)
    }

    /// Draws an oddity that could change a public page.
    pub(super) fn draw_poison(rng: &mut ScenarioRng) -> Self {
        match rng.below(12) {
            0..=2 => Self::draw_for(rng, "cookie", "lang"),
            3..=4 => Self::draw_for(rng, "x-tenant", ""),
            5 => Self::draw_for(rng, "x-team", ""),
            6..=7 => Self::Line(rng.pick(&REPETITIONS)),
            8 => Self::Parameter(rng.pick(&["v=9", "%76=9", "V=9", "utm_source=a;v=9", "v"])),
            9 => Self::HopByHop(rng.pick(&["host", "x-forwarded-host", "x-site", "x-route"])),
            _ => Self::Line(rng.pick(&CLAIMS)),
        }
    }

    pub(super) fn apply(self, request: &mut WireRequest) {
        let lines = &mut request.headers.0;
        match self {
            Self::HopByHop(name) => lines.push(("connection".to_owned(), name.to_owned())),
            Self::Underscores(name) => {
                let named = lines.iter_mut().filter(|(own, _)| own == name);
                named.for_each(|(own, _)| *own = name.replace('-', "_"));
            }
            Self::Line(line) => {
                let (name, value) = line.split_once(": ").unwrap();
                lines.push((name.to_owned(), value.to_owned()));
            }
            Self::Cookie { name, template } => {
                let template =
                    template.replace("{name}", name).replace("{NAME}", &name.to_uppercase());
                let respell = |pair: &str| match pair.split_once('=') {
                    Some((own, value)) if own == name => template.replace("{value}", value),
                    _ => pair.to_owned(),
                };
                for (_, line) in lines.iter_mut().filter(|(own, _)| own == "cookie") {
                    *line = line.split("; ").map(respell).collect::<Vec<_>>().join("; ");
                }
            }
            Self::Parameter(text) => request.add_parameter(text),
            Self::Body => {}
        }
    }
}
