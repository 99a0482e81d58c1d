//! The upstreams of one run: a registry with a token server, a model hub, two file servers, and a
//! store to which large files are redirected. They record what they send and refuse.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64;
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::content::{CHUNK_BYTES, Content, ContentKind, generate_bytes};
use super::plan::{HostFailure, Outage, OutageScope, Plan, PlanSettings, Reader, RegistryLogin};
use crate::content::sha256_hex;
use crate::credentials::{SECRET_MARK, run_address};
use crate::hosts::read_request;
use crate::wire::{WireRequest, WireResponse};

/// The second byte of the first host's address.
const FIRST_NETWORK: u8 = 141;
/// Below the ports of outgoing connections, so that it is free again after an outage.
const PORT: u16 = 17_110;
pub(super) const FILLER_BYTES: usize = 1024 * 1024;
/// The path, and the body, of a page that stays fresh for the whole run.
pub(super) const FRESH_PATH: &str = "/long-lived";
const HANG_POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpstreamHost {
    Origin(ContentKind),
    Store,
    Tokens,
}

impl UpstreamHost {
    fn list_all() -> impl Iterator<Item = Self> {
        ContentKind::ALL.map(Self::Origin).into_iter().chain([Self::Store, Self::Tokens])
    }

    pub(super) fn find_failure(self, outage: Option<Outage>) -> Option<HostFailure> {
        let is_affected = |outage: &Outage| match outage.scope {
            OutageScope::All => true,
            OutageScope::TokenServer => self == Self::Tokens,
            OutageScope::AllButTokenServer => self != Self::Tokens,
        };
        outage.filter(is_affected).map(|outage| outage.failure)
    }
}

impl Reader {
    pub(super) fn secret(self) -> String {
        format!("{SECRET_MARK}-{self:?}")
    }

    pub(super) fn basic_login(self) -> String {
        format!("Basic {}", BASE64.encode(format!("{self:?}:{}", self.secret()).as_bytes()))
    }
}

/// The state of one image, model or file at the upstream.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Publication {
    pub(super) version: usize,
    pub(super) is_private: bool,
    pub(super) is_deleted: bool,
}

#[derive(Default)]
pub(super) struct HostState {
    pub(super) outage: Option<Outage>,
    pub(super) publications: Vec<Publication>,
    /// The content that was refused to a guest.
    pub(super) refused: BTreeSet<usize>,
    /// The digests of the bodies that were sent since the last purge began.
    pub(super) sent: BTreeSet<String>,
    /// The digests of purged bodies that have not been sent again.
    pub(super) unsent: BTreeSet<String>,
    /// The requests since the runner last took them.
    pub(super) log: Vec<String>,
    /// Makes each token and each signed URL unique.
    serial: usize,
}

pub(super) struct Upstreams {
    run: u32,
    settings: PlanSettings,
    contents: Vec<Content>,
    filler: Bytes,
    pub(super) state: Mutex<HostState>,
}

impl Upstreams {
    pub(super) fn new(plan: &Plan, run: u32) -> Arc<Self> {
        let publish =
            |it: &Content| Publication { is_private: it.is_private, ..Default::default() };
        let publications = plan.contents.iter().map(publish).collect();
        Arc::new(Self {
            run,
            settings: plan.settings,
            contents: plan.contents.clone(),
            filler: generate_bytes("filler", FILLER_BYTES),
            state: Mutex::new(HostState { publications, ..HostState::default() }),
        })
    }

    pub(super) fn address(&self, host: UpstreamHost) -> SocketAddr {
        let index = UpstreamHost::list_all().position(|other| other == host).unwrap();
        (run_address(FIRST_NETWORK + index as u8, self.run), PORT).into()
    }

    /// A new token for the registry, unless the token server fails.
    pub(super) fn issue_token(&self, reader: Reader) -> Option<String> {
        let mut state = self.state.lock();
        state.serial += 1;
        let works = UpstreamHost::Tokens.find_failure(state.outage).is_none();
        works.then(|| format!("{}-{}", reader.secret(), state.serial))
    }

    fn answer(&self, host: UpstreamHost, request: &WireRequest) -> WireResponse {
        let path = request.path();
        let kind = match host {
            UpstreamHost::Origin(kind) => kind,
            UpstreamHost::Tokens => {
                let token = self.issue_token(identify(request));
                return WireResponse::new(200, json!({ "token": token }).to_string());
            }
            UpstreamHost::Store => {
                let versions = self.contents.iter().flat_map(|content| &content.versions);
                let mut bodies = versions.flat_map(|version| &version.large);
                let body = bodies.find(|body| path.ends_with(&sha256_hex(&body[..100]))).unwrap();
                return self.deliver(WireResponse::new(200, body.clone()), request);
            }
        };
        if request.method == "POST" {
            return WireResponse::new(200, "");
        }
        if path == FRESH_PATH {
            return WireResponse::new(200, FRESH_PATH).with("cache-control", "max-age=600");
        }
        if path.starts_with("/filler/") {
            return WireResponse::new(200, self.filler.clone())
                .with("cache-control", "max-age=600");
        }
        let is_named = |it: &Content| it.kind == kind && path.contains(&it.name);
        let index = self.contents.iter().position(is_named);
        let has_login = request.headers.has("authorization");
        let needs_token = self.settings.login == RegistryLogin::Bearer;
        if kind == ContentKind::Image && !has_login && (needs_token || index.is_none()) {
            return self.challenge(index);
        }
        match index {
            Some(index) => self.answer_for_content(index, request),
            None => WireResponse::new(if path == "/v2/" { 200 } else { 404 }, ""),
        }
    }

    fn challenge(&self, content: Option<usize>) -> WireResponse {
        let scope =
            content.map(|it| format!(",scope=\"repository:{}:pull\"", self.contents[it].name));
        let challenge = match self.settings.login {
            RegistryLogin::Basic => "Basic realm=\"registry\"".to_owned(),
            RegistryLogin::Bearer => format!(
                "Bearer realm=\"http://{}/token\",service=\"registry\"{}",
                self.address(UpstreamHost::Tokens),
                scope.unwrap_or_default(),
            ),
        };
        WireResponse::new(401, "").with("www-authenticate", challenge)
    }

    fn answer_for_content(&self, index: usize, request: &WireRequest) -> WireResponse {
        let content = &self.contents[index];
        let path = request.path();
        let reader = identify(request);
        let publication = self.state.lock().publications[index];
        if publication.is_private && reader != Reader::Owner {
            self.state.lock().refused.extend((reader == Reader::Guest).then_some(index));
            return match content.kind {
                ContentKind::Image => self.challenge(Some(index)),
                ContentKind::Model => {
                    WireResponse::new(401, "").with("x-error-code", "RepoNotFound")
                }
                ContentKind::File | ContentKind::Page => WireResponse::new(403, ""),
            };
        }
        if path.ends_with("/tags/list") {
            let tags: &[&str] = if publication.is_deleted { &[] } else { &["1"] };
            return WireResponse::new(
                200,
                json!({ "name": content.name, "tags": tags }).to_string(),
            );
        }
        let mut versions = content.versions[..=publication.version].iter().rev();
        let found = versions.find_map(|version| version.documents.get(path));
        let found = if publication.is_deleted { None } else { found };
        let Some(found) = found.cloned() else {
            return WireResponse::new(404, "");
        };
        let is_redirected = match content.kind {
            ContentKind::Image => self.settings.redirects_blobs,
            kind => kind == ContentKind::Model,
        };
        if is_redirected && found.body.len() > CHUNK_BYTES {
            return self.redirect(content.kind, found);
        }
        self.deliver(found, request)
    }

    fn redirect(&self, kind: ContentKind, found: WireResponse) -> WireResponse {
        let store = self.address(UpstreamHost::Store);
        let mut state = self.state.lock();
        state.serial += 1;
        let serial = state.serial;
        let key = sha256_hex(&found.body[..100]);
        let redirect = WireResponse { status: 302, headers: found.headers, ..Default::default() }
            .with("location", format!("http://{store}/objects/k{key}?Signature={serial}"));
        if kind != ContentKind::Model {
            return redirect;
        }
        redirect
            .with("x-linked-etag", format!("\"{}\"", sha256_hex(&found.body)))
            .with("x-linked-size", found.body.len().to_string())
    }

    fn deliver(&self, found: WireResponse, request: &WireRequest) -> WireResponse {
        if found.status != 200 {
            return found;
        }
        let digest = sha256_hex(&found.body);
        let response = found.with("etag", format!("\"v{}\"", &digest[..16]));
        let response = response.apply_conditions(&request.headers).apply_range(&request.headers);
        // A probe reads one byte.
        if request.method == "GET" && response.body.len() > 1 {
            let mut state = self.state.lock();
            state.unsent.remove(&digest);
            state.sent.insert(digest);
        }
        response
    }

    async fn serve(self: Arc<Self>, host: UpstreamHost, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        let find_failure = || host.find_failure(self.state.lock().outage);
        loop {
            let request = read_request(&mut stream).await?;
            while find_failure() == Some(HostFailure::Hang) {
                tokio::time::sleep(HANG_POLL).await;
            }
            let mut response = match find_failure() {
                None => self.answer(host, &request),
                Some(HostFailure::Status(status)) => WireResponse::new(status, "failing\n"),
                Some(_) => return Ok(()),
            };
            let WireRequest { method, target, .. } = &request;
            let line =
                format!("{:?}: {method} {target} -> {}", identify(&request), response.status);
            self.state.lock().log.push(line);
            response.headers.set("content-length", response.body.len().to_string());
            let head =
                format!("HTTP/1.1 {} Mock\r\n{}\r\n", response.status, response.headers.to_text());
            stream.write_all(head.as_bytes()).await?;
            if method != "HEAD" {
                stream.write_all(&response.body).await?;
            }
        }
    }

    /// Opens the ports that the current outage leaves open. Dropping the tasks closes them.
    pub(super) async fn listen(self: &Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let outage = self.state.lock().outage;
        for host in UpstreamHost::list_all() {
            if host.find_failure(outage) == Some(HostFailure::ClosedPort) {
                continue;
            }
            let listener = TcpListener::bind(self.address(host)).await.unwrap();
            let upstreams = Arc::clone(self);
            tasks.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    connections.spawn(Arc::clone(&upstreams).serve(host, stream));
                }
            });
        }
        tasks
    }
}

fn identify(request: &WireRequest) -> Reader {
    let login = request.headers.get("authorization").unwrap_or_default();
    let is_sender = |it: &Reader| login == it.basic_login() || login.contains(&it.secret());
    [Reader::Owner, Reader::Stranger].into_iter().find(is_sender).unwrap_or(Reader::Guest)
}
