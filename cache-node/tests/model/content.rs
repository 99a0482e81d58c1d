//! The content of a world: the bytes of each version, their validators, and their headers. Every
//! body begins with a line that names it, so a history shows whose bytes a client received.

use bytes::Bytes;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::scenario::{CredentialLocation, Delivery, Quirk, Trouble, User, Validator};
use crate::wire::{WireRequest, WireResponse};
use crate::world::{HostAnswer, UpstreamState, World};

/// Selects the bytes of one representation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Edition {
    pub(crate) resource: usize,
    pub(crate) version: u32,
    /// `Anonymous` unless the resource is personal.
    user: User,
    german: bool,
}

impl Edition {
    pub(crate) fn to_path(self) -> String {
        format!("{}/{}/{}/{}", self.resource, self.version, self.user.name(), self.german)
    }

    pub(crate) fn from_path(path: &str) -> Option<Self> {
        let mut parts = path.split('/');
        let resource = parts.next()?.parse().ok()?;
        let version = parts.next()?.parse().ok()?;
        let name = parts.next()?;
        let user = User::ALL.into_iter().find(|user| user.name() == name)?;
        Some(Self { resource, version, user, german: parts.next()?.parse().ok()? })
    }
}

impl World {
    pub(crate) fn edition(&self, index: usize, version: u32, user: User, german: bool) -> Edition {
        let resource = &self.scenario.resources[index];
        let user = if resource.has(Quirk::Personal) { user } else { User::Anonymous };
        let german = german && resource.has(Quirk::VariesByLanguage);
        Edition { resource: index, version, user, german }
    }

    /// The first line of an edition's body.
    pub(crate) fn label(&self, edition: Edition) -> String {
        let resource = &self.scenario.resources[edition.resource];
        let mut label = format!("{}-v{}", resource.content, edition.version);
        if resource.has(Quirk::Personal) {
            label = format!("{label}-for-{}", edition.user.name());
        }
        format!("{label}{}-run{}", if edition.german { "-de" } else { "" }, self.run)
    }

    pub(crate) fn body_and_digest(&self, edition: Edition) -> (Bytes, String) {
        let resource = &self.scenario.resources[edition.resource];
        let label = self.label(edition);
        let make = || {
            let mut body = vec![0; resource.length];
            blake3::Hasher::new().update(label.as_bytes()).finalize_xof().fill(&mut body);
            if resource.has(Quirk::LinksToStore) {
                let link = self.fill_in("<a href=\"http://{store:port}/files/{run}/a.whl\">");
                body = format!("{label}\n{link}").into_bytes();
            } else if let Some(start) = body.get_mut(..=label.len()) {
                start.copy_from_slice(format!("{label}\n").as_bytes());
            }
            let digest = sha256_hex(&body);
            (Bytes::from(body), digest)
        };
        self.bodies.lock().entry(label.clone()).or_insert_with(make).clone()
    }

    /// The `ETag` that clients of Shoal see, if it is stable.
    pub(crate) fn etag(&self, edition: Edition) -> Option<String> {
        let resource = &self.scenario.resources[edition.resource];
        // `X-Linked-Etag` describes the target of a redirect.
        if resource.has(Quirk::LinkedDigest) && resource.delivery != Delivery::Direct {
            return Some(format!("\"{}\"", self.body_and_digest(edition).1));
        }
        self.origin_etag(edition)
    }

    /// The `ETag` that the host with the bytes sends, if it is stable.
    pub(crate) fn origin_etag(&self, edition: Edition) -> Option<String> {
        let resource = &self.scenario.resources[edition.resource];
        let counter = format!("\"{}{}\"", edition.version, if edition.german { "-de" } else { "" });
        match resource.validator {
            Validator::Strong if resource.has(Quirk::DockerDigest) => {
                Some(format!("\"sha256:{}\"", self.body_and_digest(edition).1))
            }
            Validator::Strong => Some(format!("\"{}\"", self.label(edition))),
            Validator::Counter => Some(counter),
            Validator::Weak => Some(format!("W/{counter}")),
            Validator::Changing | Validator::Date | Validator::Missing => None,
        }
    }

    /// Adds the headers that content and the redirect to it have in common.
    pub(crate) fn describe(&self, response: &mut WireResponse, edition: Edition) {
        let resource = &self.scenario.resources[edition.resource];
        let headers = &mut response.headers;
        if !resource.cache_control.is_empty() {
            headers.set("cache-control", resource.cache_control);
        }
        if resource.has(Quirk::PrivateForUsers) && edition.user != User::Anonymous {
            headers.set("cache-control", "private");
        }
        let user_header = match self.scenario.credential_location {
            CredentialLocation::Cookie => "cookie",
            CredentialLocation::Header(name) => name,
            _ => "authorization",
        };
        let varying =
            [(Quirk::VariesByUser, user_header), (Quirk::VariesByLanguage, "accept-language")];
        let names: Vec<_> = varying.iter().filter(|it| resource.has(it.0)).map(|it| it.1).collect();
        if !names.is_empty() {
            headers.set("vary", names.join(", "));
        }
        if resource.has(Quirk::DockerDigest) {
            let digest = self.body_and_digest(edition).1;
            headers.set("docker-content-digest", format!("sha256:{digest}"));
        }
        if resource.has(Quirk::LinkedDigest) {
            headers.set("x-linked-etag", format!("\"{}\"", self.body_and_digest(edition).1));
            headers.set("x-linked-size", resource.length.to_string());
        }
        headers.set("surrogate-key", format!("all tag-{}", edition.resource));
    }

    pub(crate) fn deliver(
        &self,
        state: &UpstreamState,
        edition: Edition,
        request: &WireRequest,
        serial: usize,
    ) -> HostAnswer {
        let resource = &self.scenario.resources[edition.resource];
        let intact = self.body_and_digest(edition).0;
        let body_trouble = if resource.names_its_digest() { state.trouble } else { None };
        let body = match body_trouble {
            Some(Trouble::EmptiesBodies) => Bytes::new(),
            Some(Trouble::FlipsBytes) if !intact.is_empty() => {
                [b"damaged-", &intact[8..]].concat().into()
            }
            _ => intact.clone(),
        };
        let damaged = body.first() != intact.first() || body.starts_with(b"damaged-");
        let kind =
            if resource.has(Quirk::LinksToStore) { "text/html" } else { "application/x-model" };
        let mut response = WireResponse::new(200, body).with("content-type", kind);
        self.describe(&mut response, edition);
        let headers = &mut response.headers;
        let changing = resource.validator == Validator::Changing;
        let etag = self.origin_etag(edition).or(changing.then(|| format!("\"changing-{serial}\"")));
        let hidden = request.method == "HEAD" && resource.has(Quirk::HeadWithoutEtag);
        if let Some(etag) = etag
            && !hidden
        {
            headers.set("etag", etag);
        }
        if resource.has(Quirk::DateBeatsEtag) {
            headers.set("last-modified", modification_date(1));
        } else if resource.validator == Validator::Date {
            headers.set("last-modified", modification_date(edition.version));
        }
        if resource.has(Quirk::Aged) {
            headers.set("age", "700");
        }
        if resource.has(Quirk::Paged) && request.parameter("last").is_none() {
            headers.set("link", format!("<{}?last=a>; rel=\"next\"", request.path()));
        }
        HostAnswer { response, edition: Some(edition), damaged }
    }
}

pub(crate) fn modification_date(version: u32) -> String {
    format!("Mon, 01 Jan 2024 00:00:{version:02} GMT")
}

pub(crate) fn sha256_hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}
