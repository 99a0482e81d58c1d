//! Sends the requests of a pull as the real client does: with its spelling, and its way to log in.

use std::time::Duration;

use super::content::{ContentKind, Fetch, INDEX, MANIFEST, PullClient};
use super::members::Members;
use super::plan::{Pull, Reader};
use super::upstream::{UpstreamHost, Upstreams};
use crate::client::{ConnectionParams, FAILURE_HEADER, send_request};
use crate::wire::{WireRequest, WireResponse};

pub(super) fn name_site_host(kind: ContentKind) -> String {
    format!("{}.test", kind.site())
}

/// One run of a client. It keeps its login from request to request.
pub(super) struct ClientSession<'a> {
    upstreams: &'a Upstreams,
    dial: ConnectionParams,
    pull: Pull,
    kind: ContentKind,
    pub(super) authorization: Option<String>,
    /// The longest wait for one response.
    patience: Duration,
}

/// The parts of a run that a client session uses.
#[derive(Clone, Copy)]
pub(super) struct ClientNetwork<'a> {
    pub(super) members: &'a Members,
    pub(super) upstreams: &'a Upstreams,
}

impl<'a> ClientNetwork<'a> {
    pub(super) fn connect(
        self,
        pull: Pull,
        kind: ContentKind,
        patience: Duration,
    ) -> ClientSession<'a> {
        let sends_token = kind != ContentKind::Image && pull.reader != Reader::Guest;
        ClientSession {
            upstreams: self.upstreams,
            dial: self.members.dial_edge(pull.node, name_site_host(kind)),
            pull,
            kind,
            authorization: sends_token.then(|| format!("Bearer {}", pull.reader.secret())),
            patience,
        }
    }
}

impl ClientSession<'_> {
    /// Requests `/v2/` if the client does, and logs in as that response demands.
    pub(super) async fn begin(&mut self) -> Result<(), String> {
        if self.kind != ContentKind::Image || self.pull.client == PullClient::Containerd {
            return Ok(());
        }
        let response = self.send_once(&WireRequest::new("GET", "/v2/")).await;
        let challenge = response.headers.get("www-authenticate").unwrap_or_default();
        let is_logged_in = response.status == 401 && self.log_in(challenge);
        if response.status == 200 || is_logged_in || challenge.starts_with("Basic") {
            return Ok(());
        }
        Err(format!("GET /v2/ -> {}", describe_response(&response)))
    }

    /// Returns whether the client has a new login.
    fn log_in(&mut self, challenge: &str) -> bool {
        let reader = self.pull.reader;
        let login = match challenge.split(' ').next() {
            Some("Basic") if reader != Reader::Guest => Some(reader.basic_login()),
            Some("Bearer") => self.upstreams.issue_token(reader).map(|it| format!("Bearer {it}")),
            _ => None,
        };
        login.map(|login| self.authorization = Some(login)).is_some()
    }

    pub(super) async fn send(&mut self, request: &WireRequest) -> WireResponse {
        let response = self.send_once(request).await;
        let challenge = response.headers.get("www-authenticate").unwrap_or_default();
        if response.status == 401 && self.kind == ContentKind::Image && self.log_in(challenge) {
            return self.send_once(request).await;
        }
        response
    }

    pub(super) async fn send_once(&self, request: &WireRequest) -> WireResponse {
        let mut request = request.clone();
        request.headers.set("user-agent", format!("{:?}", self.pull.client));
        if let Some(authorization) = &self.authorization {
            request.headers.set("authorization", authorization);
        }
        let is_containerd = self.pull.client == PullClient::Containerd;
        if request.path().contains("/manifests/") {
            let others = if is_containerd { ", */*" } else { "" };
            request.headers.set("accept", format!("{MANIFEST}, {INDEX}{others}"));
        }
        if is_containerd {
            let registry = self.upstreams.address(UpstreamHost::Origin(self.kind));
            request.add_parameter(&format!("ns={registry}"));
        }
        let response = send_request(&self.dial, &request, String::new());
        tokio::time::timeout(self.patience, response).await.unwrap_or_else(|_| {
            WireResponse::default().with(FAILURE_HEADER, format!("waited {:?}", self.patience))
        })
    }
}

pub(super) fn describe_response(response: &WireResponse) -> String {
    let shown = ["cache-status", "www-authenticate", FAILURE_HEADER];
    let values: Vec<_> = shown.iter().filter_map(|name| response.headers.get(name)).collect();
    format!("{} with {} bytes {values:?}", response.status, response.body.len())
}

impl Fetch {
    /// Whether a client can use the response in place of the upstream's.
    pub(super) fn is_answered_by(&self, response: &WireResponse) -> bool {
        let expected = &self.expected;
        let has_header =
            |(name, value): &(String, String)| response.headers.get(name) == Some(value);
        let has_body = if self.request.method == "HEAD" {
            response.headers.get("content-length") == Some(&expected.body.len().to_string())
        } else {
            response.body == expected.body
        };
        !response.truncated
            && response.status == expected.status
            && expected.headers.0.iter().all(has_header)
            && (has_body || expected.status == 404)
    }

    pub(super) fn describe(&self, response: &WireResponse) -> String {
        let WireRequest { method, target, .. } = &self.request;
        let differs = |it: &&(String, String)| response.headers.get(&it.0) != Some(&it.1);
        let mut text = format!("{method} {target} -> {}", describe_response(response));
        if let Some((name, value)) = self.expected.headers.0.iter().find(differs)
            && response.status == self.expected.status
        {
            text.push_str(&format!(" without {name}: {value}"));
        }
        text
    }
}
