//! Turns a seed into a site and its stories. No story knows which responses are right: the rules judge
//! every request alike.

use super::plan::{
    Click, FORM_COOKIE, LOGINS, PageStory, SCRIPT_HEADER, SESSION_COOKIE, StoryStep, VisitorPlan,
};
use super::terms::{LONG_S, LifetimeField, OriginGzip, PageTerms, SiteTerms};
use super::writer::{CLIENT_DIRECTIVES, CONDITIONS, DIRECTIVES, StoryWriter};
use crate::generate::ScenarioRng;

type StoryKind = fn(&mut StoryWriter<'_>);

/// Consecutive seeds take these in turn.
const ALTERNATING_STORIES: [StoryKind; 11] = [
    write_variants,
    write_logins,
    write_popular_page,
    write_hits,
    write_variants,
    write_crowds,
    write_hits,
    write_codings,
    write_long_poll,
    write_cookie_variants,
    write_personal_revalidation,
];

const NAMES: [&str; 5] =
    ["news", "a.png", "confirm?token=Aq81LmZx0Pw4", "unsubscribe", "orders/17"];
const FIELDS: [LifetimeField; 7] = [
    LifetimeField::MaxAge,
    LifetimeField::MaxAge,
    LifetimeField::MaxAge,
    LifetimeField::SharedMaxAge,
    LifetimeField::Expires,
    LifetimeField::Targeted("cdn-cache-control"),
    LifetimeField::Targeted("shoal-cache-control"),
];
/// The stale windows of sites, pages and clients, in seconds.
const WINDOWS_S: [u64; 2] = [100, 300];
/// How long a response has been stale on arrival, in seconds: within each window, or at its end.
const STALENESS_S: [u64; 6] = [0, 0, 70, 99, 270, 299];
const CODINGS: [&[&str]; 4] = [
    &[],
    &["accept-encoding: identity"],
    &["accept-encoding: br, gzip;q=0"],
    &["accept-encoding: br"],
];
const VARY_LINES: [&[&str]; 5] = [
    &["Accept-Language, X-Tenant"],
    &["x-tenant", "ACCEPT-LANGUAGE"],
    &["X-Team,X-Tenant , Cookie"],
    &["Cookie", "Origin, Accept-Language"],
    &["Origin, Accept", "X-Tenant"],
];
/// Pairs of requests that a careless comparison takes for the same variant.
const NEAR_VARIANTS: [[&[&str]; 2]; 13] = [
    [&["accept-language: de"], &[]],
    [&["accept-language: de, en"], &["accept-language: en, de"]],
    [&["accept-language: de, en"], &["accept-language: de;q=0.1, en"]],
    [&["accept-language: de"], &["accept-language: de", "accept-language: en"]],
    [&["x-tenant: blue"], &["x-tenant: Blue"]],
    [&["x-tenant: "], &[]],
    [&["x-tenant: blue"], &["x-team: blue"]],
    [&["x-tenant: a, b"], &["x-tenant: ab"]],
    [&["x-tenant: a", "x-tenant: b"], &["x-tenant: a", "x-tenant: c"]],
    [&["cookie: lang=de"], &["cookie: lang=DE"]],
    [&["cookie: lang=de"], &["cookie: lang=de", SESSION_COOKIE]],
    [&["origin: http://a.test"], &["origin: http://b.test"]],
    [&["accept: image/webp, */*"], &["accept: */*"]],
];

pub(super) fn generate_plan(seed: u64) -> VisitorPlan {
    let mut rng = ScenarioRng::new(seed, 7);
    let site = draw_site(&mut rng);
    let alternating = ALTERNATING_STORIES[seed as usize % ALTERNATING_STORIES.len()];
    let write = |kind: StoryKind| {
        let page = draw_public_page(&mut rng);
        let name = rng.pick(&NAMES);
        let node = rng.below(2);
        let mut writer = StoryWriter { rng: &mut rng, site, node, page, steps: Vec::new() };
        kind(&mut writer);
        PageStory { name, page: writer.page, steps: writer.steps }
    };
    let kinds = [
        write_single_click,
        write_user_and_guest,
        write_lifetime,
        write_stale_copy,
        alternating,
        write_confirmed_page,
        write_stale_parent,
    ];
    VisitorPlan { site, stories: kinds.map(write).into() }
}

fn draw_option(rng: &mut ScenarioRng, percent: usize, choices: &[u64]) -> Option<u64> {
    rng.chance(percent).then(|| rng.pick(choices))
}

fn draw_site(rng: &mut ScenarioRng) -> SiteTerms {
    let lifetimes_s = [LONG_S, LONG_S, 1];
    SiteTerms {
        default_s: draw_option(rng, 70, &lifetimes_s),
        forced_s: draw_option(rng, 12, &lifetimes_s),
        negative_s: draw_option(rng, 40, &lifetimes_s),
        while_revalidating_s: draw_option(rng, 20, &WINDOWS_S),
        if_error_s: draw_option(rng, 40, &WINDOWS_S),
        stale_despite_s_maxage: rng.chance(25),
        client_directives: rng.pick(&["safe", "safe", "all", "all", "ignore"]),
        removes_cookies: rng.chance(20),
        sends_address: rng.chance(30),
    }
}

fn draw_public_page(rng: &mut ScenarioRng) -> PageTerms {
    PageTerms {
        version: 1,
        status: 200,
        lifetime_s: Some(LONG_S),
        field: rng.pick(&FIELDS),
        has_decoy: rng.chance(60),
        has_odd_spelling: rng.chance(25),
        validator: rng.pick(&["etag", "etag", "last-modified", ""]),
        // The store keeps these sizes in different places.
        padding_bytes: if rng.chance(10) { rng.pick(&[10_000, 70_000]) } else { 0 },
        is_chunked: rng.chance(25),
        ..PageTerms::default()
    }
}

/// A URL that only one visitor requests, such as a link in an e-mail.
fn write_single_click(writer: &mut StoryWriter<'_>) {
    writer.omit_lifetime(70);
    writer.draw_directive(25);
    writer.page.status = writer.rng.pick(&[200, 200, 200, 200, 302, 403, 404, 503]);
    writer.page.starts_session = writer.rng.chance(30);
    writer.page.has_form = writer.rng.chance(30);
    let mut click = writer.draw_tracked_guest();
    click.lines.extend(writer.page.has_form.then_some(FORM_COOKIE));
    if writer.page.starts_session && writer.rng.chance(70) {
        click.lines.push(SESSION_COOKIE);
    } else if writer.rng.chance(40) {
        click.lines.push(writer.rng.pick(&LOGINS));
    }
    click.lines.extend(writer.rng.chance(25).then_some("range: bytes=2-8"));
    writer.add(|_| click);
}

/// Guests request a page before and after the end of its lifetime.
fn write_lifetime(writer: &mut StoryWriter<'_>) {
    let ages_s = [LONG_S / 2, LONG_S / 2, LONG_S - 20, LONG_S - 1, LONG_S - 1, LONG_S, 1 << 32];
    writer.page.age_s = draw_option(writer.rng, 70, &ages_s);
    if writer.page.age_s.is_none() {
        writer.page.lifetime_s = Some(writer.rng.pick(&[0, 1, LONG_S]));
    }
    writer.omit_lifetime(25);
    writer.draw_directive(30);
    writer.page.status = writer.rng.pick(&[200, 200, 200, 200, 200, 301, 302, 404]);
    writer.page.is_slow = writer.rng.chance(10);
    if writer.rng.chance(5) {
        writer.page.vary = writer.rng.pick(&[&["*"][..], &["Origin", "Accept, *"]]);
    }
    writer.add(StoryWriter::draw_guest);
    writer.add(StoryWriter::draw_any_guest);
    if !writer.page.is_slow && writer.rng.chance(60) {
        writer.steps.push(StoryStep::Wait);
    }
    writer.add(StoryWriter::draw_guest);
}

/// Guests at both nodes request a page that the origin must confirm each time.
fn write_confirmed_page(writer: &mut StoryWriter<'_>) {
    writer.page.lifetime_s = writer.rng.pick(&[None, Some(0)]);
    writer.draw_directive(25);
    let first = writer.node;
    writer.add(|writer| Click { node: first, ..writer.draw_guest() });
    writer.steps.push(StoryStep::Wait);
    writer.add(|writer| Click { node: 1 - first, ..writer.draw_guest() });
}

/// A copy is stale, and the origin renews it or fails.
fn write_stale_copy(writer: &mut StoryWriter<'_>) {
    writer.page.age_s = Some(LONG_S + writer.rng.pick(&STALENESS_S));
    writer.page.while_revalidating_s = draw_option(writer.rng, 40, &WINDOWS_S);
    writer.page.if_error_s = draw_option(writer.rng, 60, &WINDOWS_S);
    if writer.rng.chance(35) {
        writer.page.directive = writer.rng.pick(&DIRECTIVES[..5]);
    } else if writer.rng.chance(20) {
        writer.page.field = LifetimeField::SharedMaxAge;
    }
    writer.add(StoryWriter::draw_guest);
    if writer.site.forced_s.or(writer.site.default_s) == Some(1) && writer.rng.chance(60) {
        writer.page.lifetime_s = None;
    } else if writer.rng.chance(10) {
        writer.page.lifetime_s = Some(0);
        writer.page.age_s = None;
    }
    if writer.rng.chance(85) {
        writer.steps.push(StoryStep::Wait);
    }
    if writer.rng.chance(30) {
        let line = writer.rng.pick(&CLIENT_DIRECTIVES[..3]);
        writer.add_guest_with(&[line]);
    }
    if writer.rng.chance(55) {
        let status = writer.rng.pick(&[429, 500, 503, 503, 403, 404]);
        writer.steps.push(StoryStep::Change(PageTerms { status, ..PageTerms::default() }));
    } else {
        writer.add_renewal();
        writer.add(StoryWriter::draw_guest);
        writer.steps.extend(writer.rng.chance(40).then_some(StoryStep::Wait));
    }
    writer.add(StoryWriter::draw_guest);
}

/// The origin is a cluster that answers with a stale copy, and then with a new page or an error.
fn write_stale_parent(writer: &mut StoryWriter<'_>) {
    let fresh = writer.page;
    writer.page.is_stale_at_parent = true;
    (writer.page.field, writer.page.lifetime_s) = (LifetimeField::MaxAge, Some(0));
    writer.page.directive = writer.rng.pick(&["", "public"]);
    writer.page.if_error_s = draw_option(writer.rng, 40, &WINDOWS_S);
    writer.add(StoryWriter::draw_guest);
    writer.add(StoryWriter::draw_guest);
    let failure = PageTerms { status: 503, ..PageTerms::default() };
    let next = writer.rng.pick(&[failure, fresh, PageTerms { version: 2, ..fresh }]);
    writer.steps.push(StoryStep::Change(next));
    writer.add(StoryWriter::draw_guest);
    writer.add(StoryWriter::draw_guest);
}

/// Requests differ slightly in the headers that `Vary` names.
fn write_variants(writer: &mut StoryWriter<'_>) {
    writer.page.vary = writer.rng.pick(&VARY_LINES);
    writer.page.gzip = writer.rng.pick(&[OriginGzip::Never, OriginGzip::WithVary]);
    writer.page.age_s = draw_option(writer.rng, 15, &[LONG_S]);
    let mut requests = Vec::new();
    for name in writer.page.list_varying().map(|name| name + ":") {
        let pairs = Vec::from_iter(NEAR_VARIANTS.iter().filter(|it| it[0][0].starts_with(&name)));
        if !pairs.is_empty() {
            for lines in writer.rng.pick(&pairs) {
                requests.insert(writer.rng.below(requests.len() + 1), *lines);
            }
        }
    }
    if writer.rng.chance(30) {
        let draw = |lines: &&[_]| Click { lines: lines.to_vec(), ..writer.draw_guest() };
        let clicks = requests.iter().map(draw).collect();
        writer.steps.push(StoryStep::Crowd(clicks));
    } else {
        requests.iter().for_each(|lines| writer.add_guest_with(lines));
    }
    requests[..3].iter().for_each(|lines| writer.add_guest_with(lines));
}

/// Browsers and clients without gzip request a page that the origin compresses.
fn write_codings(writer: &mut StoryWriter<'_>) {
    use OriginGzip::{EachRange, UnlessProxied, UnlessRanged, WithVary, WithoutVary};
    writer.page.gzip =
        writer.rng.pick(&[WithVary, WithoutVary, UnlessProxied, UnlessRanged, EachRange]);
    writer.page.padding_bytes = 2_000;
    writer.omit_lifetime(30);
    if writer.rng.chance(40) {
        writer.page.directive = "no-cache";
    }
    if writer.page.gzip == EachRange {
        writer.page.validator = "etag";
        // Crawlers limit what they read by a range.
        writer.add_guest_with(&["accept-encoding: gzip", "range: bytes=0-524287"]);
    }
    let first = writer.rng.below(2);
    for turn in first..first + 6 {
        let browser =
            writer.rng.pick(&["accept-encoding: gzip", "accept-encoding: gzip, br, zstd"]);
        let lines = if turn % 2 == 0 { &[browser] } else { writer.rng.pick(&CODINGS) };
        writer.add_guest_with(lines);
    }
    for condition in ["if-none-match: \"older\"", "range: bytes=2-8"] {
        let lines = vec!["accept-encoding: gzip", condition];
        writer.add(|writer| Click { node: writer.node, method: "GET", lines, ..Click::default() });
    }
}

/// Draws a page that users with a login request, and returns that login.
fn draw_page_with_login(writer: &mut StoryWriter<'_>) -> &'static str {
    writer.omit_lifetime(35);
    writer.draw_directive(50);
    writer.page.is_private_for_logins = writer.rng.chance(20);
    writer.page.starts_session = writer.rng.chance(15);
    writer.page.status = writer.rng.pick(&[200, 200, 200, 200, 301, 404]);
    if writer.rng.chance(25) {
        writer.page.vary = writer.rng.pick(&[&["Cookie"], &["Authorization"], &["Origin"]]);
    }
    writer.rng.pick(&LOGINS)
}

fn write_user_and_guest(writer: &mut StoryWriter<'_>) {
    let login = draw_page_with_login(writer);
    writer.add(|writer| writer.draw_user(1, login));
    writer.add(StoryWriter::draw_guest);
    if writer.page.validator == "last-modified" && writer.page.lifetime_s.is_some() {
        writer.page.age_s = Some(LONG_S - 1);
        writer.steps.push(StoryStep::Wait);
        writer.add(StoryWriter::draw_guest);
    }
}

/// Several users and guests request the same URL.
fn write_logins(writer: &mut StoryWriter<'_>) {
    let login = draw_page_with_login(writer);
    if writer.rng.chance(25) {
        writer.add_crowd(|writer, user| writer.draw_user(user, login));
    } else {
        writer.add(|writer| writer.draw_user(1, login));
        writer.add(|writer| writer.draw_user(2, login));
    }
    writer.add(StoryWriter::draw_guest);
    writer.add(|writer| writer.draw_user(1, login));
    writer.add(StoryWriter::draw_guest);
}

/// A framework's page has `Vary: Cookie`. Guests have chosen a language, and a user changes the page.
fn write_cookie_variants(writer: &mut StoryWriter<'_>) {
    writer.page.vary = &["Cookie"];
    writer.omit_lifetime(85);
    (0..4).for_each(|_| writer.add_guest_with(&["cookie: lang=de"]));
    writer.add_guest_with(&["cookie: lang=en"]);
    writer.add(|writer| writer.draw_user(1, SESSION_COOKIE));
    writer.steps.push(StoryStep::Change(PageTerms { version: 2, ..writer.page }));
    writer.add(|writer| writer.draw_user(1, SESSION_COOKIE));
}

/// A shared copy has expired, and the origin confirms it privately or with a cookie.
fn write_personal_revalidation(writer: &mut StoryWriter<'_>) {
    let mut page = writer.page;
    page.starts_session = writer.rng.chance(50);
    page.is_private_for_logins = !page.starts_session;
    writer.page.age_s = Some(LONG_S);
    writer.add(StoryWriter::draw_guest);
    writer.steps.extend([StoryStep::Wait, StoryStep::Change(page)]);
    if page.starts_session {
        writer.add_crowd(|writer, _| writer.draw_guest());
    } else {
        let login = writer.rng.pick(&LOGINS);
        writer.add_crowd(|writer, user| writer.draw_user(user, login));
    }
    writer.add(StoryWriter::draw_guest);
}

/// Many guests request a page, all with the same kind of additions.
fn write_popular_page(writer: &mut StoryWriter<'_>) {
    if writer.site.forced_s.or(writer.site.default_s) == Some(LONG_S) {
        writer.omit_lifetime(85);
    }
    if writer.rng.chance(50) {
        writer.page.validator = "";
        writer.page.is_chunked = true;
    }
    let click = writer.draw_tracked_guest();
    let draw = |writer: &mut StoryWriter<'_>, user| Click {
        user,
        node: writer.rng.below(2),
        ..click.clone()
    };
    if writer.rng.chance(30) {
        writer.add_crowd(draw);
    }
    (0..5).for_each(|user| writer.add(|writer| draw(writer, user)));
}

/// All kinds of requests find a copy in memory, which ages and is then purged.
fn write_hits(writer: &mut StoryWriter<'_>) {
    writer.page.age_s = Some(LONG_S / 2);
    writer.page.status = writer.rng.pick(&[200, 200, 200, 301, 404]);
    let click = Click { http2: writer.rng.chance(30), ..writer.draw_guest() };
    let read = StoryStep::Click(click);
    writer.steps.extend([read.clone(), StoryStep::Wait, read.clone()]);
    for line in CLIENT_DIRECTIVES[2..].iter().chain(&CONDITIONS) {
        if writer.rng.chance(60) {
            writer.add_guest_with(&[line]);
        }
    }
    writer.add(|writer| Click { method: "HEAD", ..writer.draw_guest() });
    writer.steps.extend([StoryStep::Wait, read.clone()]);
    writer.add_renewal();
    let purge = StoryStep::Purge { is_soft: writer.rng.chance(50) };
    writer.steps.extend([purge, read.clone(), read.clone()]);
    if writer.rng.chance(25) {
        writer.add_long_stay(&read);
    }
}

/// A crowd requests a page that is new, has expired, or has just failed or been private.
fn write_crowds(writer: &mut StoryWriter<'_>) {
    let usual = writer.page;
    match writer.rng.below(6) {
        0 => {
            writer.page.directive = writer.rng.pick(&["no-cache", "no-cache", "private"]);
        }
        1 => writer.page.lifetime_s = Some(0),
        2 => {
            writer.page.age_s = Some(LONG_S);
            writer.add(StoryWriter::draw_guest);
            writer.steps.push(StoryStep::Wait);
        }
        3 => {
            writer.page = PageTerms { status: 503, ..PageTerms::default() };
            writer.add(StoryWriter::draw_guest);
        }
        4 => {
            writer.page.is_private_for_logins = true;
            writer.add(|writer| writer.draw_user(1, LOGINS[1]));
        }
        _ => {}
    }
    if !writer.steps.is_empty() {
        writer.steps.push(StoryStep::Change(usual));
    }
    writer.add_crowd(|writer, user| Click { node: usize::from(user % 2), ..writer.draw_guest() });
}

/// The origin is slow for one client of a private URL.
fn write_long_poll(writer: &mut StoryWriter<'_>) {
    writer.page.directive = writer.rng.pick(&["private", "no-store"]);
    writer.omit_lifetime(70);
    let login = writer.rng.pick(&LOGINS[usize::from(writer.site.removes_cookies)..]);
    let mut slow = writer.draw_user(1, login);
    let mut quick = writer.draw_user(2, login);
    match writer.rng.below(5) {
        0 => quick.lines.clear(),
        1 => {
            slow.lines.clear();
            quick.lines.clear();
            slow.node = quick.node;
            writer.add(|_| quick.clone());
        }
        2 => {
            slow.lines = vec![SCRIPT_HEADER];
            quick.lines = vec![SCRIPT_HEADER];
        }
        _ => {}
    }
    writer.steps.push(StoryStep::Overtake { slow, quick });
}
