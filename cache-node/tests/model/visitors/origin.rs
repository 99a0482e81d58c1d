//! The origin of the stories. It spells a page's terms as headers, and records every request.
//!
//! Its clock is wrong by a day, and advances by one second per response. `Date` therefore identifies
//! a response, also after a 304 has renewed a copy, and in the 304s that a node composes.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use httpdate::fmt_http_date;
use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::log::{
    OriginFetch, StoryLog, accepts_gzip, compress, has_login, has_session, read_serial,
};
use super::plan::PageStory;
use super::terms::{LONG_S, LifetimeField, OriginGzip, PageTerms, SiteTerms};
use crate::content::sha256_hex;
use crate::hosts::read_request;
use crate::wire::{WireRequest, WireResponse};

/// The length of a wait, and the delay of a slow page.
pub(super) const OVER_A_SECOND: Duration = Duration::from_millis(1150);
const CLOCK_ERROR: Duration = Duration::from_secs(86_400);

/// The responses that the origin holds back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HeldResponses {
    None,
    All,
    /// Those for the client's request with this serial number.
    For(usize),
}

/// A story in progress.
pub(super) struct StoryStage {
    pub(super) start: Instant,
    first_date: SystemTime,
    pub(super) page: Mutex<PageTerms>,
    pub(super) held: watch::Sender<HeldResponses>,
    /// Notified when the origin begins to hold back a response.
    pub(super) holding: Notify,
    pub(super) log: Mutex<StoryLog>,
}

impl StoryStage {
    pub(super) fn new(site: SiteTerms, story: &PageStory) -> Self {
        let now = SystemTime::now();
        let is_ahead = story.name.len().is_multiple_of(2);
        Self {
            start: Instant::now(),
            first_date: if is_ahead { now + CLOCK_ERROR } else { now - CLOCK_ERROR },
            page: Mutex::new(story.page),
            held: watch::Sender::new(HeldResponses::None),
            holding: Notify::new(),
            log: Mutex::new(StoryLog { site, ..StoryLog::default() }),
        }
    }

    fn record_fetch(&self, request: WireRequest) -> OriginFetch {
        let mut page = *self.page.lock();
        page.starts_session &= !has_session(&request);
        if page.is_private_for_logins && has_login(&request) {
            page.directive = "private";
        }
        let mut log = self.log.lock();
        let date = self.first_date + Duration::from_secs(log.fetches.len() as u64);
        let whole = compose_page(&page, &request, date);
        let fetch = OriginFetch { request, page, whole, at: self.start.elapsed() };
        log.fetches.push(fetch.clone());
        fetch
    }

    async fn answer(&self, request: WireRequest) -> Vec<u8> {
        let own = HeldResponses::For(read_serial(&request));
        let is_released = |held: &HeldResponses| ![own, HeldResponses::All].contains(held);
        let fetch = self.record_fetch(request);
        if !is_released(&self.held.borrow()) {
            self.holding.notify_waiters();
            self.held.subscribe().wait_for(is_released).await.unwrap();
        }
        if fetch.page.is_slow {
            tokio::time::sleep(OVER_A_SECOND).await;
        }
        serialize_response(&fetch)
    }
}

/// Serves the stories of one plan. The second segment of a path is its story's position.
pub(super) async fn serve_stories(listener: TcpListener, stages: Arc<[StoryStage]>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(serve_connection(stream, Arc::clone(&stages)));
    }
}

async fn serve_connection(stream: TcpStream, stages: Arc<[StoryStage]>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    loop {
        let request = read_request(&mut stream).await?;
        let position: usize = request.path().split('/').nth(2).unwrap().parse().unwrap();
        stream.write_all(&stages[position].answer(request).await).await?;
    }
}

fn serialize_response(fetch: &OriginFetch) -> Vec<u8> {
    let WireResponse { status, mut headers, mut body, .. } = fetch.answer(&fetch.request);
    if let (304, Some(tag)) = (status, headers.get("etag")) {
        headers.set("etag", tag.replace("-gzip", ""));
    }
    let has_body = status != 304 && fetch.request.method != "HEAD";
    let is_chunked = match status {
        206 => fetch.page.gzip == OriginGzip::EachRange && headers.has("content-encoding"),
        _ => fetch.page.is_chunked,
    };
    if has_body && is_chunked {
        headers.set("transfer-encoding", "chunked");
        let size = format!("{:x}\r\n", body.len());
        body = [size.as_bytes(), &body, b"\r\n0\r\n\r\n"].concat().into();
    } else if status != 304 {
        headers.set("content-length", body.len().to_string());
    }
    let head = format!("HTTP/1.1 {status} Mock\r\n{}\r\n", headers.to_text());
    [head.as_bytes(), if has_body { &body } else { &[] }].concat()
}

/// The response before conditions and ranges are applied.
fn compose_page(page: &PageTerms, request: &WireRequest, date: SystemTime) -> WireResponse {
    let title = format!("version {}{}\n", page.version, page.select_variant(request));
    let mut body = format!("{title}{}", ".".repeat(page.padding_bytes)).into_bytes();
    let mut lines = spell_caching(page, date);
    lines.extend([("date", fmt_http_date(date)), ("content-type", "text/html".to_owned())]);
    lines.extend(page.vary.iter().map(|line| ("vary", (*line).to_owned())));
    if !matches!(page.gzip, OriginGzip::Never | OriginGzip::WithoutVary) {
        lines.push(("vary", "Accept-Encoding".to_owned()));
    }
    let is_declined = (page.gzip == OriginGzip::UnlessProxied && request.headers.has("via"))
        || page.counts_plain_bytes(request);
    let is_compressed = page.gzip != OriginGzip::Never && accepts_gzip(request) && !is_declined;
    if is_compressed {
        body = compress(&body);
        lines.push(("content-encoding", "gzip".to_owned()));
        if page.gzip == OriginGzip::WithVary {
            lines.push(("accept-ranges", "bytes".to_owned()));
        }
    }
    if page.validator == "etag" {
        let hash = sha256_hex(format!("{title}{is_compressed}").as_bytes());
        let suffix = if is_compressed && page.gzip == OriginGzip::EachRange { "-gzip" } else { "" };
        lines.push(("etag", format!("\"{}{suffix}\"", &hash[..8])));
    } else if page.validator == "last-modified" {
        lines.push(("last-modified", format!("Mon, 01 Jan 2024 00:00:{:02} GMT", page.version)));
    }
    if page.starts_session {
        lines.push(("set-cookie", format!("session=new-{}; Path=/", read_serial(request))));
    }
    if page.is_stale_at_parent {
        lines.push(("cache-status", "shoal-0; hit; ttl=-7; detail=disk; shoal-stale".to_owned()));
    }
    if page.has_form {
        lines.push(("set-cookie", "csrftoken=new; Path=/".to_owned()));
    }
    let mut response = WireResponse::new(page.status, body);
    if response.is_redirect() {
        lines.push(("location", "/moved".to_owned()));
    }
    response.headers.0.extend(lines.into_iter().map(|(name, value)| (name.to_owned(), value)));
    response
}

fn spell_caching(page: &PageTerms, date: SystemTime) -> Vec<(&'static str, String)> {
    let mut lines = Vec::from_iter(page.age_s.map(|age| ("age", age.to_string())));
    let mut directives = vec![page.directive.to_owned()];
    directives.extend(page.while_revalidating_s.map(|it| format!("stale-while-revalidate={it}")));
    directives.extend(page.if_error_s.map(|it| format!("stale-if-error={it}")));
    let mut header = "cache-control";
    if let Some(seconds) = page.lifetime_s {
        let spell_expiry = |after| ("expires", fmt_http_date(date + Duration::from_secs(after)));
        // A cache that believes the decoy comes to the opposite result.
        let is_lasting = seconds > page.age_s.unwrap_or(0) + 2;
        let decoy_s = page.has_decoy.then_some(if is_lasting { 0 } else { 100 * LONG_S });
        match page.field {
            LifetimeField::MaxAge => {
                directives.push(format!("max-age={seconds}"));
                lines.extend(decoy_s.map(spell_expiry));
            }
            LifetimeField::SharedMaxAge => {
                directives.extend(decoy_s.map(|decoy| format!("max-age={decoy}")));
                directives.push(format!("s-maxage={seconds}"));
            }
            LifetimeField::Expires if seconds == 0 => lines.push(("expires", "0".to_owned())),
            LifetimeField::Expires => lines.push(spell_expiry(seconds)),
            LifetimeField::Targeted(name) => {
                header = name;
                directives.push(format!("max-age={seconds}"));
                lines.extend(decoy_s.map(|decoy| ("cache-control", format!("max-age={decoy}"))));
            }
        }
    }
    directives.retain(|directive| !directive.is_empty());
    if page.has_odd_spelling && header == "cache-control" {
        lines.extend(directives.iter().rev().map(|it| (header, it.to_uppercase())));
    } else if !directives.is_empty() {
        lines.push((header, directives.join(", ")));
    }
    lines
}
