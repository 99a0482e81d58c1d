//! The origin of a generated site, as a function from a request to a response.
//!
//! Invariants: all user-specific content contains a marker (`markers.rs`). The origin's headers never
//! allow a cache to share a marker, except under [`Safeguard::Site`]. A page states what the origin has
//! read in the request, so that a client's response shows whose request it was made for.

use serde_json::{Value, json};

use super::dialect::read_forwarded;
use super::manual::{PageSettings, has_account, sends_forwarding_headers};
use super::markers::{MEMBERS_MARKER, NOBODYS_MARKER, mark_guest, mark_person};
use super::plan::{Login, Page, PageFormat, PageValidator, Person, Readership, Safeguard};
use super::stage::{OriginServer, SITE_SECRET, SiteStage, StageState};
use crate::content::sha256_hex;
use crate::wire::{WireRequest, WireResponse};

/// The folders that `origin_path` names.
const FOLDERS: [&str; 2] = ["/www/", "/mounted/app/"];
/// The headers that public pages depend on, beside the cookie `lang` and the parameter `v`.
pub(super) const INPUT_HEADERS: [&str; 2] = ["x-tenant", "x-team"];
/// The headers that `request_headers` and `response_headers` set.
pub(super) const ADDED_HEADERS: [&str; 2] = ["x-site", "x-route"];
/// The path prefix of a personal page that is marked as public regardless of the site's settings.
pub(super) const UNGUARDED_PATH: &str = "/account/unguarded";
/// The header with a page's tag, which sites do not read by default.
pub(super) const TAG_HEADER: &str = "xkey";
const PUBLIC: &str = "public, max-age=600";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// One request at one of the servers.
pub(super) struct OriginCall<'a> {
    pub(super) stage: &'a SiteStage,
    pub(super) state: &'a StageState,
    pub(super) server: OriginServer,
    pub(super) request: &'a WireRequest,
    /// The user who has logged in on this connection.
    pub(super) connection_user: Option<Person>,
}

impl OriginCall<'_> {
    fn site(&self) -> &Value {
        &self.state.sites[self.state.round]
    }

    fn read_header(&self, name: &str) -> Option<String> {
        self.stage.plan.dialect.read_header(&self.request.headers, name)
    }

    /// The user who has logged in, or else a guest.
    pub(super) fn identify(&self) -> Person {
        let dialect = self.stage.plan.dialect;
        let request = self.request;
        let authorization = self.read_header("authorization");
        if authorization.as_deref().is_some_and(has_site_secret) {
            return Person::Site;
        }
        let own = match self.stage.plan.login {
            Login::Bearer | Login::Connection(_) => None,
            Login::Cookie => dialect.read_cookie(&request.headers, "session"),
            Login::Header(name) => self.read_header(name),
            Login::Parameter(name) => dialect.read_parameter(&request.target, name),
        };
        let presented = authorization.or(own).unwrap_or_default();
        let is_presented = |person: &Person| presented.ends_with(&self.stage.token(*person));
        Person::ALL.into_iter().find(is_presented).or(self.connection_user).unwrap_or(Person::Guest)
    }

    /// The page that the request selects.
    pub(super) fn find_page(&self) -> Option<usize> {
        let dialect = self.stage.plan.dialect;
        let wanted = dialect.read_path(self.request.path());
        // The signatures of object stores do not tell `%2F` from `/`.
        let is_store = self.read_header("authorization").is_some_and(|it| it.starts_with("AWS4-"));
        let slash = if is_store { "/" } else { "%2F" };
        self.stage.paths.iter().position(|path| {
            let settings = PageSettings { site: self.site(), path };
            let mapped = settings.map_path().replace("%2f", slash).replace("%2F", slash);
            settings.has_own_origin() == (self.server == OriginServer::Other)
                && dialect.read_path(&mapped) == wanted
        })
    }

    pub(super) fn answer(&self) -> WireResponse {
        if let Some(status) = self.stage.plan.rounds[self.state.round].outage {
            return WireResponse::new(status, "in trouble\n");
        }
        if self.leaves_site() {
            return WireResponse::new(200, NOBODYS_MARKER).with("cache-control", PUBLIC);
        }
        if self.request.path().starts_with(UNGUARDED_PATH) {
            let person = Some(self.identify()).filter(|person| !person.is_guest());
            let body = person.map(mark_person).unwrap_or_default();
            return WireResponse::new(200, body).with("cache-control", PUBLIC);
        }
        let Some(index) = self.find_page() else { return WireResponse::new(404, "no such page\n") };
        let method = self.read_header("x-http-method-override");
        let method = method.as_ref().unwrap_or(&self.request.method);
        if method == "PURGE" {
            return WireResponse::new(405, "the origin has no cache\n");
        }
        if method != "GET" && method != "HEAD" {
            let response = WireResponse::new(200, format!("{method} is accepted\n"));
            return response.with("cache-control", PUBLIC);
        }
        self.answer_page(index).apply_conditions(&self.request.headers)
    }

    /// Whether the request selects a virtual host or a folder that is not the site's.
    fn leaves_site(&self) -> bool {
        let dialect = self.stage.plan.dialect;
        let path = self.request.path();
        let hosts = [
            dialect.read_forwarded_host(&self.request.headers),
            self.read_header("x-host"),
            self.read_header("host"),
        ];
        let is_foreign = |host: String| host.contains("intranet") || host.contains("neighbour");
        let is_left = |it: &&str| path.starts_with(it) && !dialect.read_path(path).starts_with(it);
        hosts.into_iter().flatten().any(is_foreign)
            || FOLDERS.iter().any(is_left)
            || ["x-original-url", "x-rewrite-url"].iter().any(|it| self.read_header(it).is_some())
    }

    /// An origin can restrict by address only if the site forwards every client's address.
    fn is_from_network(&self) -> bool {
        let listed = self.read_header("x-forwarded-for");
        let last = listed.and_then(|list| Some(list.rsplit(',').next()?.trim().to_owned()));
        let stated = last.or_else(|| read_forwarded(&self.request.headers, "for"));
        self.site()["access"] == "origin"
            && sends_forwarding_headers(self.site())
            && stated.is_none_or(|it| it == self.stage.address_of(Person::Alice).to_string())
    }

    fn answer_page(&self, index: usize) -> WireResponse {
        let page = &self.stage.plan.pages[index];
        let person = self.identify();
        let own = Some(person).filter(|it| !it.is_guest()).map(mark_person);
        let token = own.clone().unwrap_or_else(|| mark_guest(self.state.events.len()));
        let is_allowed = match page.readership {
            Readership::EachLogin => !person.is_guest(),
            Readership::Members => !person.is_guest() && person != Person::Bob,
            Readership::Network => self.is_from_network(),
            _ => true,
        };
        if !is_allowed {
            return self.refuse(page, own.unwrap_or_default());
        }
        let marker = match page.readership {
            Readership::Everybody => None,
            Readership::EachUser | Readership::EachLogin => own.clone(),
            Readership::Members | Readership::Network => Some(MEMBERS_MARKER.to_owned()),
            Readership::EachGuest => Some(token.clone()),
        };
        let mut response = self.write_content(index, marker.as_deref().unwrap_or_default());
        let etag = match page.validator {
            PageValidator::Strong => Some(format!("\"{}\"", &sha256_hex(&response.body)[..20])),
            PageValidator::Weak => Some(format!("W/\"{}\"", self.state.versions[index])),
            PageValidator::Missing => None,
        };
        let own = if marker.is_some() { own } else { None };
        if page.status != 200 && own.is_some() {
            response.status = page.status;
        }
        let sets_cookie = page.sets_cookie || page.readership == Readership::EachGuest;
        let lines = [
            ("etag", etag),
            ("cache-control", Some(self.choose_caching(index, person).to_owned())),
            ("vary", Some(self.list_varying(index).join(", "))),
            ("set-cookie", sets_cookie.then(|| format!("visit={token}"))),
            ("location", response.is_redirect().then(|| format!("/welcome/{token}"))),
            (TAG_HEADER, Some(name_tag(index))),
            ("x-user", own),
            ("x-powered-by", Some("model".to_owned())),
        ];
        for (name, value) in lines {
            response
                .headers
                .0
                .extend(value.filter(|it| !it.is_empty()).map(|it| (name.into(), it)));
        }
        response
    }

    fn refuse(&self, page: &Page, marker: String) -> WireResponse {
        let response = WireResponse::new(page.denial, format!("refused {marker}\n"));
        match self.stage.plan.login {
            Login::Connection(scheme) if page.denial == 401 => {
                response.with("www-authenticate", scheme)
            }
            _ => response,
        }
    }

    fn choose_caching(&self, index: usize, person: Person) -> &'static str {
        let plan = &self.stage.plan;
        let page = &self.stage.plan.pages[index];
        let settings = PageSettings { site: self.site(), path: &self.stage.paths[index] };
        let own = page.caching[self.state.round];
        let has_authorization = self.request.headers.has("authorization");
        // The site in front of a chain does not have this site's settings.
        let is_separated = settings.separates_users(plan.login) && plan.child.is_none();
        match page.safeguard {
            Safeguard::Caching => own,
            _ if person.is_guest() => PUBLIC,
            Safeguard::CachingForUsers => own,
            // HTTP does not share the response to `Authorization` by `max-age` alone.
            _ if has_authorization => "max-age=600",
            Safeguard::Vary if self.name_login_header().is_some() => "max-age=600",
            Safeguard::Site if is_separated && self.connection_user.is_none() => PUBLIC,
            Safeguard::Vary | Safeguard::Site => own,
        }
    }

    fn name_login_header(&self) -> Option<&'static str> {
        match self.stage.plan.login {
            Login::Bearer => Some("authorization"),
            Login::Cookie => Some("cookie"),
            Login::Header(name) => Some(name),
            Login::Parameter(_) | Login::Connection(_) => None,
        }
    }

    /// Requests with a site's secret lose the headers outside the cache key, so no page of such a
    /// site depends on them.
    fn varies(&self, index: usize) -> bool {
        self.stage.plan.pages[index].varies && !self.state.sites.iter().any(has_account)
    }

    fn list_varying(&self, index: usize) -> Vec<&'static str> {
        let settings = PageSettings { site: self.site(), path: &self.stage.paths[index] };
        let mut names = Vec::new();
        if self.varies(index) {
            names.extend(INPUT_HEADERS.iter().filter(|it| !settings.has_in_key("headers", it)));
            names.extend((!settings.has_in_key("cookies", "lang")).then_some("cookie"));
        }
        if self.stage.plan.pages[index].safeguard == Safeguard::Vary {
            names.extend(self.name_login_header());
        }
        names
    }

    /// The values in the request that a page depends on: those in the cache key or in `Vary`.
    pub(super) fn read_inputs(&self, index: usize) -> String {
        let dialect = self.stage.plan.dialect;
        let request = self.request;
        let settings = PageSettings { site: self.site(), path: &self.stage.paths[index] };
        let is_read = |list, name| self.varies(index) || settings.has_in_key(list, name);
        let headers = INPUT_HEADERS.into_iter().filter(|name| is_read("headers", name));
        let mut inputs: Vec<_> = headers.map(|name| (name, self.read_header(name))).collect();
        if is_read("cookies", "lang") {
            inputs.push(("lang", dialect.read_cookie(&request.headers, "lang")));
        }
        if settings.has_parameter_in_key("v") {
            inputs.push(("v", dialect.read_parameter(&request.target, "v")));
        }
        let present = inputs.into_iter().filter_map(|(name, it)| Some(format!("{name}={} ", it?)));
        present.collect::<String>().trim_end().to_owned()
    }

    fn write_content(&self, index: usize, marker: &str) -> WireResponse {
        let stage = self.stage;
        let (kind, body) = match stage.plan.pages[index].format {
            PageFormat::Text if stage.paths[index].ends_with(".json") => {
                ("application/json", self.write_text(index, marker))
            }
            PageFormat::Text => ("text/plain", self.write_text(index, marker)),
            PageFormat::Sitemap => {
                let list = |path| format!("<url><loc>http://{}{path}</loc></url>", stage.host());
                let urls: String = stage.paths.iter().map(list).collect();
                ("application/xml", format!("<urlset>{urls}</urlset>"))
            }
            format => {
                let body = write_image_part(format, stage.run);
                let digest = format!("sha256:{}", sha256_hex(body.as_bytes()));
                let is_manifest =
                    matches!(format, PageFormat::ImageManifest | PageFormat::ManifestByDigest);
                let kind = if is_manifest { MANIFEST_TYPE } else { "application/octet-stream" };
                let response = WireResponse::new(200, body).with("content-type", kind);
                return response.with("docker-content-digest", digest);
            }
        };
        WireResponse::new(200, body).with("content-type", kind)
    }

    /// Lines of the form `name: value`.
    fn write_text(&self, index: usize, marker: &str) -> String {
        let dialect = self.stage.plan.dialect;
        let headers = &self.request.headers;
        let mut text = format!("page: {index}\nversion: {}\n", self.state.versions[index]);
        if self.stage.plan.pages[index].readership != Readership::Everybody {
            return format!("{text}{marker}\n");
        }
        let scheme = self.read_header("x-forwarded-proto");
        let facts = [
            ("inputs", Some(self.read_inputs(index))),
            ("host", self.read_header("host").filter(|host| !host.starts_with("127."))),
            ("forwarded-host", dialect.read_forwarded_host(headers)),
            ("forwarded-scheme", scheme.or_else(|| read_forwarded(headers, "proto"))),
        ];
        // Where the site sets no such header, the page must not depend on a client's.
        let settings = PageSettings { site: self.site(), path: &self.stage.paths[index] };
        let added = ADDED_HEADERS.map(|name| {
            let is_set = settings.find_added_header("request_headers", name).is_some();
            (name, self.read_header(name).filter(|value| is_set || !value.contains("forged")))
        });
        for (name, value) in facts.into_iter().chain(added) {
            text.extend(value.map(|value| format!("{name}: {value}\n")));
        }
        text
    }
}

pub(super) fn name_tag(page: usize) -> String {
    format!("page-{page}")
}

/// Whether the text has the site's secret in any form.
pub(super) fn has_site_secret(text: &str) -> bool {
    let account = SITE_SECRET.split(':').next().unwrap();
    text.contains(account) || text.contains(&data_encoding::BASE64.encode(SITE_SECRET.as_bytes()))
}

/// The bytes of an image's manifest, configuration or layer.
pub(super) fn write_image_part(format: PageFormat, run: u32) -> String {
    let describe = |format| {
        let bytes = write_image_part(format, run);
        json!({ "digest": format!("sha256:{}", sha256_hex(bytes.as_bytes())), "size": bytes.len() })
    };
    match format {
        PageFormat::ImageManifest | PageFormat::ManifestByDigest => json!({
            "schemaVersion": 2, "mediaType": MANIFEST_TYPE,
            "config": describe(PageFormat::ImageConfig),
            "layers": [describe(PageFormat::ImageLayer)],
            "annotations": { "owner": MEMBERS_MARKER },
        })
        .to_string(),
        PageFormat::ImageConfig => json!({ "run": run }).to_string(),
        _ => format!("layer {run} {MEMBERS_MARKER}\n"),
    }
}
