//! PURE. Names of content, such as an image or a model, and their expansion into the requests that
//! the upstream's real clients send.
//!
//! An [`Expander`] lists the documents that it needs. Its caller reads each one and hands it back.
//!
//! | module | purpose |
//! |---|---|
//! | `expander` | the state and the limits of one expansion |
//! | `image`, `ollama`, `hub`, `bucket`, `sitemap`, `web` | the documents of one kind of upstream each |
//! | `attachments` | the signatures and other referrers of an image |
//! | `version` | the version that a tag or branch has now |
//! | `base` | finds the site that serves a name |
//! | `grammar` | parses and prints names |
//! | `file_globs` | the patterns that select files |
//! | `clients` | what clients send, and the name that a request belongs to |
//! | `login` | the credentials of a caller, and the one upstream that gets them |
//! | `prefixes` | the directories that a name covers |
//! | `shown` | removes tokens from names and messages |
//! | `xml` | reads elements of listings and sitemaps |
//!
//! Invariants: every request of an expansion goes to the name's site, whatever a document says.
//! The number of documents and requests, and their sizes, are bounded.

mod attachments;
mod base;
mod bucket;
mod clients;
mod expander;
mod file_globs;
mod grammar;
mod hub;
mod image;
mod login;
mod ollama;
mod prefixes;
mod shown;
mod sitemap;
mod version;
mod web;
mod xml;

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use http::header::LINK;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use shoal_proto::ObjectKey;

pub use clients::{
    browser_headers, client_headers, group_name, group_version, is_hub_document, sends_head_first,
    with_anonymous_tokens,
};
pub use expander::{Expander, METADATA_BYTES_MAX, PendingDocument, REQUESTS_MAX};
pub use grammar::{
    BucketPrefix, ContentName, HubRepository, ImageReference, NAME_PREFIXES, OllamaModel, is_name,
};
pub use hub::branch_url;
pub use image::direct_url;
pub use login::{CallerLogin, LoginForm, LoginRecipient};
pub use shown::{redact_message, redact_name};
pub use sitemap::is_outdated_entry;
pub use version::VersionQuery;

use crate::keys::key::{object_key, redirected_key};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::message::digest::Sha256;
use crate::message::hop::link_members;
use crate::site::Site;
use crate::upstream;

/// Most names per control call.
pub const NAMES_MAX: usize = 100;

/// All bytes except the unreserved ones of RFC 3986. Clients of hubs and buckets encode these.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATHS: &AsciiSet = &RESERVED.remove(b'/');

/// A name with the options that select its content, as control calls take it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NameSpec {
    /// The text that [`ContentName::parse`] reads.
    pub name: String,
    /// The site's name, or the URL at which clients reach it. By default, the only site that serves
    /// the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// An image's platforms, as `OS/ARCHITECTURE[/VARIANT]` or `all`. By default, this node's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<String>,
    /// Globs of the files to select; all files if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    /// Globs of the files to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
}

impl NameSpec {
    /// A name without options.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }
}

/// The requests that a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expansion {
    /// The name in its canonical spelling.
    pub name: String,
    /// The site that serves it.
    pub site: Arc<Site>,
    /// The digest of an image, or the commit of a model or dataset.
    pub resolved: Option<String>,
    /// At most [`REQUESTS_MAX`] requests. Pointers come first.
    pub requests: Vec<NamedRequest>,
    /// How many entries of a sitemap were left out because they are on other hosts.
    pub skipped: u64,
    /// Why other entries of a sitemap were left out. These messages may contain tokens.
    pub faults: Vec<ResolveError>,
}

impl Expansion {
    /// The sum of the sizes that are known.
    pub fn bytes(&self) -> u64 {
        self.requests.iter().filter_map(|request| request.bytes).fold(0, u64::saturating_add)
    }
}

/// One `GET` of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedRequest {
    /// Its URL, as clients spell it.
    pub url: ResolvedUrl,
    /// The length of the body, if a document states it.
    pub bytes: Option<u64>,
    /// What the response is for.
    pub role: RequestRole,
    /// The SHA-256 of a tag's manifest, or that under which a hub's large file is stored.
    pub sha256: Option<Sha256>,
    /// The [metadata](crate::pins::metadata) that a pin keeps with the response.
    pub metadata: Option<Bytes>,
    /// The URL by digest or commit that is fetched instead, since the tag or branch may have moved.
    pub source: Option<Box<ResolvedUrl>>,
    /// The target by a branch that a pin answers with this response too, so its purges must cover it.
    pub branch_target: Option<String>,
    /// A sitemap lists it, so a pin leaves it out if [`is_outdated_entry`] applies to its response.
    pub may_be_outdated: bool,
}

impl NamedRequest {
    /// A request for content of unknown size.
    pub fn new(url: ResolvedUrl) -> Self {
        Self {
            url,
            bytes: None,
            role: RequestRole::Content,
            sha256: None,
            metadata: None,
            source: None,
            branch_target: None,
            may_be_outdated: false,
        }
    }

    /// The key under which the response is expected. A redirect or `Vary` may lead to another.
    pub fn expected_key(&self, secret: &[u8; 32]) -> ObjectKey {
        let ResolvedUrl { site, authority, target, .. } = &self.url;
        let none = HeaderMap::new();
        let shared = self.sha256.and_then(|sha256| {
            let group = upstream::classify(site, target, &none).digest_group?;
            Some(redirected_key(
                secret,
                &object_key(secret, site, authority, &group.prefix),
                &sha256,
            ))
        });
        shared.unwrap_or_else(|| self.url.request_key(secret, &none))
    }
}

/// What a response is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestRole {
    /// A document that may change and leads to content: a tag's manifest, a hub's revision and file
    /// lists, a playlist or a sitemap. The site's rules may forbid storing it.
    Pointer,
    /// The content itself.
    Content,
}

/// The successful response to a [`PendingDocument`].
#[derive(Clone, Copy, Debug)]
pub struct ReadDocument<'a> {
    /// The response's headers.
    pub headers: &'a HeaderMap,
    /// Its decompressed body.
    pub body: &'a [u8],
    /// The SHA-256 of `body`.
    pub sha256: Sha256,
}

fn name_error(problem: impl Into<String>, remedy: impl Into<String>) -> ResolveError {
    ResolveError { problem: problem.into(), remedy: remedy.into() }
}

fn format_digest(sha256: Sha256) -> String {
    format!("sha256:{}", blake3::Hash::from(sha256).to_hex())
}

/// The reference in the `Link` with the relation `next`.
fn find_next_page(document: ReadDocument<'_>) -> Option<String> {
    let lines = document.headers.get_all(LINK).iter();
    lines.flat_map(|line| link_members(line.as_bytes())).find_map(|member| {
        let member = String::from_utf8_lossy(member);
        let (reference, parameters) = member.trim().strip_prefix('<')?.split_once('>')?;
        let mut relations = parameters.split(';').filter_map(|it| it.trim().strip_prefix("rel="));
        relations.any(|relation| relation.trim_matches('"') == "next").then(|| reference.to_owned())
    })
}

fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, RESERVED_IN_PATHS).to_string()
}

fn encode_component(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests;
