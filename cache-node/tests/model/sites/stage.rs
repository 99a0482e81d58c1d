//! One run of a plan: its addresses, its mock servers, and the log of what happens.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use shoal_http::message::feed::FEED_PATH;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::application::{OriginCall, write_image_part};
use super::plan::{Approach, Page, PageFormat, PageVisit, Person, SitePlan};
use crate::content::sha256_hex;
use crate::credentials::{SECRET_MARK, next_run, run_address};
use crate::hosts::read_request;
use crate::wire::{NO_RESPONSE, WireRequest, WireResponse};

/// The content of the file that `credentials.secret` names. It suits every scheme.
pub(super) const SITE_SECRET: &str = "modelaccount:s3cr3t-of-the-site";

/// The contents of the files that `parent_token` and `purge_webhook.secret` name.
pub(super) const REGION_TOKEN: &str = "s3cr3t-of-the-region";
pub(super) const WEBHOOK_SECRET: &str = "s3cr3t-of-the-webhook";
/// The path of `purge_webhook.url`, at [`OriginServer::Other`].
const WEBHOOK_PATH: &str = "/purged";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OriginServer {
    Main,
    /// Has the same content as the main server.
    Spare,
    /// The origin of path rules.
    Other,
}

impl OriginServer {
    const ALL: [Self; 3] = [Self::Main, Self::Spare, Self::Other];
}

/// A client's request, and its response.
#[derive(Clone, Debug)]
pub(super) struct PageExchange {
    pub(super) visit: PageVisit,
    pub(super) round: usize,
    /// The request before the client signed it and a load balancer changed it.
    pub(super) request: WireRequest,
    pub(super) response: WireResponse,
}

/// Events are recorded in the order in which they end.
#[derive(Clone, Debug)]
pub(super) enum SiteEvent {
    RoundBegins(usize),
    Exchange(Box<PageExchange>),
    /// A request at a server, and the page that it selects.
    Arrival {
        server: OriginServer,
        page: Option<usize>,
        request: WireRequest,
        status: u16,
    },
    Updated(usize),
    /// The URL of that visit has been purged.
    Purged(PageVisit),
    /// The tag of that page has been purged.
    TagPurged(usize),
    /// The end of a search for a hit, and the fetches from the origin that it caused.
    HitSought {
        page: usize,
        is_found: bool,
        fetches: usize,
        has_unlisted_cookie: bool,
    },
    /// A prefetch with the operator's login begins, for a URL of that server.
    LoginGiven(OriginServer),
    Prefetched {
        page: usize,
        is_complete: bool,
    },
    /// What the control API has returned about a pin.
    PinListed(String),
    /// The result of setting a site from a file, and then a guest's response at that site.
    Protected {
        text: &'static str,
        guest_response: Option<WireResponse>,
    },
}

#[derive(Default)]
pub(super) struct StageState {
    pub(super) round: usize,
    /// The site of each round. Once the round has begun, it is what the cluster reports.
    pub(super) sites: [Value; 2],
    /// Indexed by page.
    pub(super) versions: Vec<u32>,
    pub(super) events: Vec<SiteEvent>,
}

pub(crate) struct SiteStage {
    pub(super) plan: SitePlan,
    /// Unique within the process. It is part of all hosts, paths, addresses and tokens.
    pub(super) run: u32,
    servers: [SocketAddr; OriginServer::ALL.len()],
    /// The plain path of each page.
    pub(super) paths: Vec<String>,
    pub(super) state: Mutex<StageState>,
}

impl SiteStage {
    /// A stage whose servers have these addresses, and whose site has that name.
    pub(super) fn new(plan: SitePlan, run: u32, servers: [SocketAddr; 3], name: &str) -> Self {
        let locate = |(index, page): (usize, &Page)| match page.format {
            PageFormat::Text | PageFormat::Sitemap => {
                format!("/{}/r{run}p{index}-{}", page.directory, page.name)
            }
            PageFormat::ImageManifest => format!("/v2/team{run}/app/manifests/1"),
            format => {
                let digest = sha256_hex(write_image_part(format, run).as_bytes());
                let is_blob = format != PageFormat::ManifestByDigest;
                let folder = if is_blob { "blobs" } else { "manifests" };
                format!("/v2/team{run}/app/{folder}/sha256:{digest}")
            }
        };
        let paths = plan.pages.iter().enumerate().map(locate).collect();
        let stage = Self { plan, run, servers, paths, state: Mutex::default() };
        let sites = stage.plan.rounds.each_ref().map(|round| {
            let text = stage.fill_in(&round.site.to_site().to_string()).replace("{name}", name);
            serde_json::from_str(&text).unwrap()
        });
        let versions = vec![1; stage.paths.len()];
        *stage.state.lock() = StageState { sites, versions, ..StageState::default() };
        stage
    }

    /// Starts the servers. They stop when the returned tasks are dropped.
    pub(super) async fn start(plan: SitePlan, name: &str) -> (Arc<Self>, JoinSet<()>) {
        let run = next_run();
        let mut listeners = Vec::new();
        let mut tasks = JoinSet::new();
        for server in OriginServer::ALL {
            let address = run_address(110 + server as u8, run);
            listeners.push(TcpListener::bind((address, 0)).await.unwrap());
        }
        let servers = std::array::from_fn(|index| listeners[index].local_addr().unwrap());
        let stage = Arc::new(Self::new(plan, run, servers, name));
        for (server, listener) in OriginServer::ALL.into_iter().zip(listeners) {
            let stage = Arc::clone(&stage);
            tasks.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    connections.spawn(Arc::clone(&stage).serve_connection(server, stream));
                }
            });
        }
        (stage, tasks)
    }

    pub(super) fn host(&self) -> String {
        format!("run{}.test", self.run)
    }

    pub(super) fn token(&self, person: Person) -> String {
        // The access log cannot know that a parameter is secret, unless every site lists it.
        let is_known = self.plan.login != super::plan::Login::Parameter("ticket");
        format!("{}-{person:?}-run{}", if is_known { SECRET_MARK } else { "unlisted" }, self.run)
    }

    pub(super) fn address_of(&self, person: Person) -> Ipv4Addr {
        run_address(120 + person as u8, self.run)
    }

    /// The address that a visit's connection comes from.
    pub(super) fn find_source(&self, visit: &PageVisit) -> Ipv4Addr {
        match visit.approach {
            Approach::Direct | Approach::Chain => self.address_of(visit.person),
            Approach::Proxy | Approach::HostProxy => run_address(130, self.run),
            Approach::Relay => run_address(131, self.run),
        }
    }

    /// Replaces the placeholders for the host, the servers and the addresses of users.
    pub(super) fn fill_in(&self, text: &str) -> String {
        let mut text = text.replace("{host}", &self.host());
        for (name, address) in ["main", "spare", "other"].into_iter().zip(self.servers) {
            text = text.replace(&format!("{{{name}}}"), &address.to_string());
            text = text.replace(&format!("{{{name}:ip}}"), &address.ip().to_string());
        }
        text = text.replace("{alice}", &self.address_of(Person::Alice).to_string());
        text.replace("{bob}", &self.address_of(Person::Bob).to_string())
    }

    pub(super) fn current_site(&self) -> Value {
        let state = self.state.lock();
        state.sites[state.round].clone()
    }

    pub(super) fn record(&self, event: SiteEvent) {
        self.state.lock().events.push(event);
    }

    async fn serve_connection(
        self: Arc<Self>,
        server: OriginServer,
        stream: TcpStream,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        let mut connection_user = None;
        loop {
            let request = read_request(&mut stream).await?;
            let mut response = self.answer(server, &request, &mut connection_user);
            if response.status == NO_RESPONSE {
                return Ok(());
            }
            if response.status != 304 {
                response.headers.set("content-length", response.body.len().to_string());
            }
            let head =
                format!("HTTP/1.1 {} Mock\r\n{}\r\n", response.status, response.headers.to_text());
            let body = if request.method == "HEAD" { &[][..] } else { &response.body };
            stream.write_all(&[head.as_bytes(), body].concat()).await?;
        }
    }

    fn answer(
        &self,
        server: OriginServer,
        request: &WireRequest,
        connection_user: &mut Option<Person>,
    ) -> WireResponse {
        // These are no requests for content. The origin is no parent, so it must not get a token.
        if request.path() == FEED_PATH && !request.headers.has("authorization") {
            return WireResponse::new(404, "no such page\n");
        }
        if (server, request.path()) == (OriginServer::Other, WEBHOOK_PATH) {
            return WireResponse::new(200, "");
        }
        let mut state = self.state.lock();
        let remembered = *connection_user;
        let call =
            OriginCall { stage: self, state: &state, server, request, connection_user: remembered };
        let scheme = request.headers.get("authorization").and_then(|it| it.split(' ').next());
        if scheme.is_some_and(|it| ["ntlm", "negotiate"].contains(&it.to_lowercase().as_str())) {
            *connection_user = Some(call.identify());
        }
        let response = call.answer().apply_range(&request.headers);
        let page = call.find_page();
        let request = request.clone();
        let status = response.status;
        state.events.push(SiteEvent::Arrival { server, page, request, status });
        response
    }
}

fn describe_request(request: &WireRequest) -> String {
    let lines = request.headers.0.iter().filter(|(name, _)| name != "via" && name != "cdn-loop");
    let lines: String = lines.map(|(name, value)| format!(" [{name}: {value}]")).collect();
    format!("{} {}{lines}", request.method, request.target)
}

impl fmt::Display for PageExchange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PageVisit { person, node, approach, host, signed, .. } = &self.visit;
        write!(out, "{person:?} at node-{node} ({approach:?}, {host:?} host, signed: {signed:?}")?;
        let flags = [
            (self.visit.wants_tls, ", TLS"),
            (self.visit.http2, ", HTTP/2"),
            (self.visit.uses_alias, ", second host"),
        ];
        flags.iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, text)| out.write_str(text))?;
        let request = describe_request(&self.request);
        let response = &self.response;
        let body = String::from_utf8_lossy(&response.body);
        write!(out, "): {request} -> {} {body:?}", response.status)?;
        let shown = ["location", "set-cookie", "cache-control", "cache-status", "client-failure"];
        let mut values = shown.iter().filter_map(|name| response.headers.get(name));
        values.try_for_each(|value| write!(out, " [{value}]"))
    }
}

impl fmt::Display for SiteStage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.plan)?;
        self.state.lock().events.iter().try_for_each(|event| match event {
            SiteEvent::Exchange(exchange) => writeln!(out, "  {exchange}"),
            SiteEvent::Arrival { server, request, status, .. } => {
                writeln!(out, "      {server:?}: {} -> {status}", describe_request(request))
            }
            event => writeln!(out, "  {event:?}"),
        })
    }
}
