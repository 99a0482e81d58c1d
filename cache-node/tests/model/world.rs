//! The upstream of one run, as a pure function from its state and a request to an answer. The mock
//! hosts call it to answer Shoal. The oracle calls it to learn what a client would have got.

use std::collections::HashMap;
use std::net::SocketAddr;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::content::Edition;
use crate::scenario::{
    Delivery, Denial, MockHost, Quirk, Resource, Scenario, Trouble, UpstreamChange, UpstreamKind,
    User,
};
use crate::wire::{NO_RESPONSE, WireRequest, WireResponse, parameters_in, path_in};

/// Response headers whose values begin with the name of the user that they were made for.
pub(crate) const USER_HEADERS: [&str; 4] =
    ["x-user", "x-amz-request-id", "ratelimit-remaining", "set-cookie"];
/// The value of `ns` for the second registry, and for the default origin.
pub(crate) const SECOND_NAMESPACE: &str = "second.test";
pub(crate) const DEFAULT_NAMESPACE: &str = "first.test";
pub(crate) const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";

/// Everything that steps can change at the upstream.
#[derive(Clone, Debug)]
pub(crate) struct UpstreamState {
    /// Indexed by group.
    pub(crate) readers: Vec<Vec<User>>,
    /// Indexed by resource.
    pub(crate) versions: Vec<u32>,
    pub(crate) exists: Vec<bool>,
    pub(crate) trouble: Option<Trouble>,
}

impl UpstreamState {
    pub(crate) fn initial(scenario: &Scenario) -> Self {
        Self {
            readers: scenario.readers.clone(),
            versions: vec![1; scenario.resources.len()],
            exists: scenario.resources.iter().map(|it| !it.has(Quirk::Absent)).collect(),
            trouble: None,
        }
    }

    pub(crate) fn changed(&self, scenario: &Scenario, change: UpstreamChange) -> Self {
        let mut next = self.clone();
        let group = |index: usize| scenario.resources[index].group;
        match change {
            UpstreamChange::Grant(user, index) => next.readers[group(index)].push(user),
            UpstreamChange::Withdraw(user, index) => {
                next.readers[group(index)].retain(|reader| *reader != user);
            }
            UpstreamChange::Overwrite(index) => next.versions[index] += 1,
            UpstreamChange::Delete(index) => next.exists[index] = false,
            UpstreamChange::Create(index) => next.exists[index] = true,
            UpstreamChange::Begin(trouble) => next.trouble = Some(trouble),
            UpstreamChange::Recover => next.trouble = None,
        }
        next
    }
}

/// A response before conditions and ranges apply.
#[derive(Clone, Debug)]
pub(crate) struct HostAnswer {
    pub(crate) response: WireResponse,
    /// The content in the body, if any.
    pub(crate) edition: Option<Edition>,
    /// The body does not match its digest.
    pub(crate) damaged: bool,
}

impl From<WireResponse> for HostAnswer {
    fn from(response: WireResponse) -> Self {
        Self { response, edition: None, damaged: false }
    }
}

pub(crate) struct World {
    pub(crate) scenario: Scenario,
    /// Unique within the process. It is part of all content, paths, addresses and secrets.
    pub(crate) run: u32,
    addresses: [SocketAddr; MockHost::ALL.len()],
    /// By resource, without placeholders.
    pub(crate) targets: Vec<String>,
    /// Bodies and their digests, by their first line.
    pub(crate) bodies: Mutex<HashMap<String, (Bytes, String)>>,
}

impl World {
    pub(crate) fn new(
        scenario: Scenario,
        run: u32,
        addresses: [SocketAddr; MockHost::ALL.len()],
    ) -> Self {
        let targets = Vec::new();
        let bodies = Mutex::default();
        let mut world = Self { scenario, run, addresses, targets, bodies };
        let resolve = |(index, resource): (usize, &Resource)| {
            let target = world.fill_in(&resource.target);
            if !target.contains("{digest}") {
                return target;
            }
            let named = world.edition(resource.digest_from.unwrap_or(index), 1, User::Alice, false);
            target.replace("{digest}", &world.body_and_digest(named).1)
        };
        world.targets = world.scenario.resources.iter().enumerate().map(resolve).collect();
        world
    }

    pub(crate) fn address(&self, host: MockHost) -> SocketAddr {
        self.addresses[host as usize]
    }

    pub(crate) fn host_at(&self, authority: &str) -> Option<MockHost> {
        let address = authority.parse().ok()?;
        MockHost::ALL.into_iter().find(|host| self.address(*host) == address)
    }

    /// The host name that clients use.
    pub(crate) fn site_host(&self) -> String {
        format!("run{}.test", self.run)
    }

    /// The path under which Shoal serves the links to the store.
    pub(crate) fn link_prefix(&self) -> String {
        let store = self.address(MockHost::Store);
        format!("/.shoal/http/{}~{}", store.ip(), store.port())
    }

    /// Replaces the placeholders for the run and for the mock hosts.
    pub(crate) fn fill_in(&self, text: &str) -> String {
        let mut text = text.replace("{run}", &self.run.to_string());
        for host in MockHost::ALL {
            let name = host.name();
            let address = self.address(host);
            text = text.replace(&format!("{{{name}:port}}"), &address.to_string());
            text = text.replace(&format!("{{{name}}}"), &address.ip().to_string());
        }
        text
    }

    /// The resource that a request selects: the one with its path and most of its parameters.
    pub(crate) fn find_resource(&self, host: MockHost, request: &WireRequest) -> Option<usize> {
        let selected = |index: &usize| {
            let target = &self.targets[*index];
            self.scenario.resources[*index].host == host
                && path_in(target) == request.path().replace("%3A", ":")
                && parameters_in(target).all(|(name, _)| request.parameter(name).is_some())
        };
        (0..self.targets.len()).filter(selected).max_by_key(|index| self.targets[*index].len())
    }

    /// What a host answers. `serial` makes request IDs and changing validators unique.
    pub(crate) fn answer(
        &self,
        state: &UpstreamState,
        host: MockHost,
        request: &WireRequest,
        serial: usize,
    ) -> HostAnswer {
        let upstream = matches!(host, MockHost::Origin | MockHost::Second);
        let failure = match state.trouble {
            Some(Trouble::Errors(status)) if upstream => Some(status),
            Some(Trouble::Unreachable) if upstream => Some(NO_RESPONSE),
            Some(Trouble::StoreErrors) if host == MockHost::Store => Some(503),
            _ => None,
        };
        if let Some(status) = failure {
            return WireResponse::new(status, "in trouble\n").into();
        }
        let Some(index) = self.find_resource(host, request) else {
            return self.answer_other_path(state, host, request, serial);
        };
        let resource = &self.scenario.resources[index];
        let user = self.identify(host, request);
        let mut answer = self.answer_resource(state, index, request, serial);
        let headers = &mut answer.response.headers;
        let name = user.name();
        if resource.has(Quirk::NamesUser) {
            headers.set("x-user", name);
            headers.set("x-amz-request-id", format!("{name}-{serial}"));
            headers.set("ratelimit-remaining", format!("{name};w=21600"));
            headers.set("x-repository", format!("group-{}", resource.group));
        }
        if resource.has(Quirk::SetsCookie) {
            headers.set("set-cookie", format!("{name}={serial}"));
        }
        if self.scenario.kind == UpstreamKind::Hub && request.path().contains("/resolve/") {
            headers.set("x-repo-commit", COMMIT);
        }
        answer
    }

    fn answer_resource(
        &self,
        state: &UpstreamState,
        index: usize,
        request: &WireRequest,
        serial: usize,
    ) -> HostAnswer {
        let resource = &self.scenario.resources[index];
        let user = self.identify(resource.host, request);
        let head = request.method == "HEAD";
        if let Delivery::Renamed(to) = resource.delivery {
            return redirect(307, self.targets[to].clone()).into();
        }
        if resource.has(Quirk::QuotesSignature) && user == User::Site {
            let quoted = format!("x-amz-security-token:{}", self.session_token());
            return WireResponse::new(403, format!("SignatureDoesNotMatch\n{quoted}\n")).into();
        }
        let allowed = state.readers[resource.group].contains(&user);
        if !(allowed || head && resource.has(Quirk::HeadNeedsNoAuth)) {
            return self.deny(resource, user).into();
        }
        if head && resource.has(Quirk::RefusesHead) {
            return WireResponse::new(401, "").into();
        }
        if !head && request.method != "GET" {
            return WireResponse::new(200, format!("accepted from {}\n", user.name())).into();
        }
        let german = request.headers.get("accept-language") == Some("de");
        let edition = self.edition(index, state.versions[index], user, german);
        if !state.exists[index] {
            let known = request.headers.get("if-none-match");
            let early = known.is_some() && known == self.etag(edition).as_deref();
            return match (resource.has(Quirk::Early304), resource.has(Quirk::RedirectsBlindly)) {
                (true, _) if early => WireResponse::new(304, "").into(),
                (_, true) => redirect(307, self.store_url("missing")).into(),
                _ => WireResponse::new(404, "not found\n").into(),
            };
        }
        let own_path = format!("/downloads/{}/{}", self.run, edition.to_path());
        let location = match resource.delivery {
            Delivery::Direct | Delivery::Renamed(_) => {
                return self.deliver(state, edition, request, serial);
            }
            Delivery::Store => self.store_url(&format!("stored/{}", edition.to_path())),
            Delivery::Bounced(to) => self.store_url(&format!("bounce/{to}")),
            Delivery::Relative => own_path,
            Delivery::Absolute => format!("http://{}{own_path}", self.address(resource.host)),
        };
        let mut response = redirect(302, location);
        self.describe(&mut response, edition);
        if resource.has(Quirk::BareRedirect) {
            response.headers.remove(&["cache-control"]);
        }
        response.into()
    }

    /// Login pages, tokens, and the targets of redirects.
    fn answer_other_path(
        &self,
        state: &UpstreamState,
        host: MockHost,
        request: &WireRequest,
        serial: usize,
    ) -> HostAnswer {
        let path = request.path();
        let signed = request.parameter("signature") == Some(&self.store_signature());
        let download = path.strip_prefix(&format!("/downloads/{}/", self.run));
        let stored =
            if host == MockHost::Store && signed { path.strip_prefix("/stored/") } else { None };
        let edition = download.or(stored).and_then(Edition::from_path);
        if let Some(edition) = edition {
            let resource = &self.scenario.resources[edition.resource];
            let user = self.identify(host, request);
            let readable = host == resource.host && state.readers[resource.group].contains(&user);
            if download.is_some() && !readable {
                return WireResponse::new(403, "no download\n").into();
            }
            if request.method == "HEAD" && stored.is_some() && resource.has(Quirk::LinkedDigest) {
                return WireResponse::new(403, "").into();
            }
            // A client may request a download path itself, and then only a header names the digest.
            let unnamed = download.is_some() && !resource.has(Quirk::DockerDigest);
            let state = UpstreamState {
                trouble: if unnamed { None } else { state.trouble },
                ..state.clone()
            };
            let mut answer = self.deliver(&state, edition, request, serial);
            answer.response.headers.remove(&["x-linked-etag", "x-linked-size"]);
            if resource.has(Quirk::PrivateTarget) {
                answer.response.headers.set("cache-control", "private, max-age=0");
            }
            return answer;
        }
        let bounce = path.strip_prefix("/bounce/").and_then(|to| to.parse::<usize>().ok());
        let response = if let Some(to) = bounce {
            redirect(302, format!("http://{}{}", self.address(MockHost::Origin), self.targets[to]))
        } else if path.starts_with("/login") {
            // Another resource may have the same strong validator.
            WireResponse::new(200, "log in\n").with("etag", "\"1\"")
        } else if host == MockHost::Tokens {
            let user = if self.is_from_site(request) { User::Site } else { User::Anonymous };
            let token = self.token(user, MockHost::Origin);
            WireResponse::new(200, format!("{{\"token\": \"{token}\", \"expires_in\": 300}}"))
                .with("content-type", "application/json")
        } else {
            WireResponse::new(404, "no such path\n")
        };
        response.into()
    }

    fn store_url(&self, path: &str) -> String {
        let store = self.address(MockHost::Store);
        format!("http://{store}/{path}?signature={}", self.store_signature())
    }

    fn deny(&self, resource: &Resource, user: User) -> WireResponse {
        let login = format!("/login/{}", self.run);
        match resource.denial {
            Denial::Status(401) if self.scenario.kind == UpstreamKind::Registry => {
                let repository = self.fill_in(repository_in(&resource.target).unwrap_or("none"));
                let realm = format!("http://{}/token", self.address(MockHost::Tokens));
                let scope = format!("repository:{repository}:pull");
                let challenge = format!("Bearer realm=\"{realm}\",service=\"s\",scope=\"{scope}\"");
                WireResponse::new(401, format!("{} is refused\n", user.name()))
                    .with("www-authenticate", challenge)
            }
            Denial::Status(code) => {
                WireResponse::new(code, format!("{} is refused\n", user.name()))
            }
            Denial::LoginPage => {
                WireResponse::new(200, "log in\n").with("cache-control", "no-store")
            }
            Denial::LoginRedirect(MockHost::Origin) => redirect(302, login),
            Denial::LoginRedirect(host) => {
                redirect(302, format!("http://{}{login}", self.address(host)))
            }
            Denial::AccentedRedirect => redirect(302, format!("{login}?next=/café")),
        }
    }

    /// Applies a request's conditions and range as the host does.
    pub(crate) fn finish(&self, answer: &HostAnswer, request: &WireRequest) -> WireResponse {
        let resource = answer.edition.map(|edition| &self.scenario.resources[edition.resource]);
        let mut response = answer.response.clone();
        let mut wanted = request.headers.clone();
        let Some(resource) = resource else { return response };
        if resource.has(Quirk::RefusesRange) && wanted.has("range") {
            return WireResponse::new(400, "no range here\n");
        }
        if resource.has(Quirk::DateBeatsEtag) && wanted.has("if-modified-since") {
            wanted.remove(&["if-none-match"]);
        }
        if !resource.has(Quirk::IgnoresConditions) {
            response = response.apply_conditions(&wanted);
        }
        if !resource.has(Quirk::IgnoresRange) && request.method == "GET" {
            response = response.apply_range(&wanted);
        }
        if response.status == 304 && resource.has(Quirk::ShortVaryIn304) {
            response.headers.set("vary", "accept-encoding");
        }
        response
    }
}

fn redirect(status: u16, location: String) -> WireResponse {
    WireResponse::new(status, "").with("location", location)
}

/// The repository in the path of a registry's blob, manifest or list of tags.
pub(crate) fn repository_in(path: &str) -> Option<&str> {
    let rest = path.strip_prefix("/v2/")?;
    ["/blobs/", "/manifests/", "/tags/"].iter().find_map(|word| Some(rest.split_once(word)?.0))
}
