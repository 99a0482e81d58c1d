//! Turns the response to a URL into the objects that a pin keeps. The header of
//! `cache-node/src/pins/mod.rs` describes the whole life of a pin.
//!
//! Invariants: only a complete `200` is captured, and only in the version that its name was expanded
//! for. Purges of the URL, its prefixes and its tags cover the pinned response.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{HeaderMap, Method, StatusCode};
use shoal_access::{
    Access, AccessSetup, GuestProof, PinReader, ReadRequest, lookup_key, repository_key,
};
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_http::caching::directives::ResponseDirectives;
use shoal_http::caching::vary;
use shoal_http::keys::key::keys_of_all_versions;
use shoal_http::keys::{label, parent_labels};
use shoal_http::message::hop::{self, HeaderLookup};
use shoal_http::message::{digest, resume};
use shoal_http::names::{CallerLogin, NamedRequest, RequestRole, is_outdated_entry};
use shoal_http::pins::responses::{self, PinHeader};
use shoal_http::rewrite::follow::ContentSource;
use shoal_http::site::Site;
use shoal_http::upstream::hub_api::{COMMIT_HEADER, read_commit};
use shoal_message::{BodyStream, OriginResponse, collect_body};
use shoal_objects::{
    BaseRequest, Fetched, HeldObject, Lookup, ObjectKeeper, Result, verify_passed,
};
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::{Freshness, Header, Labels, ObjectHead, ObjectId, ObjectKey};
use shoal_tier::directory::{Directory, PinnedObject};

use crate::node_client::{NodeClient, is_sent_as_site};
use crate::usage::ServedNames;

/// The lifetime of a pinned response, in milliseconds: a century.
const PINNED_LIFETIME_MS: u64 = 100 * 365 * 24 * 3_600 * 1_000;
/// Most attempts to store a body.
const STORE_ATTEMPTS_MAX: u32 = 3;
/// Longest manifest of a tag, or other document that is examined in memory, in bytes.
const DOCUMENT_BYTES_MAX: usize = 64 * 1024 * 1024;
const CHANGED: &str = "the content changed after its name was resolved; pin it again";

/// What a pin keeps for one request.
#[derive(Debug)]
pub struct CapturedRequest {
    /// The objects on this node that answer the request. They are not protected from eviction yet.
    /// Empty for a sitemap's entry that no longer exists.
    pub objects: Vec<PinnedObject>,
    /// The origin authorises each client, and shows this response to clients without credentials.
    pub is_public: bool,
}

/// A response that is being captured.
struct CapturedResponse {
    head: ObjectHead,
    body: BodyStream,
    /// It is a document of the upstream's API. The cache does not store it, because it has no
    /// validator.
    is_document: bool,
}

/// A request, its response, and the body's object if that is stored under its digest.
type CapturedExchange = (ReadRequest, CapturedResponse, Option<HeldObject>);

impl CapturedResponse {
    /// Returns the whole body, which can still be read afterwards.
    async fn buffer_body(&mut self) -> Result<Bytes, String> {
        let body = collect_body(&mut self.body, DOCUMENT_BYTES_MAX).await?;
        if body.len() > DOCUMENT_BYTES_MAX {
            return Err(format!("a document may have at most {DOCUMENT_BYTES_MAX} bytes"));
        }
        self.body = Box::pin(stream::iter([Ok(body.clone())]));
        Ok(body)
    }

    /// Checks that a tag or branch has not moved, since it would then name content that the pin
    /// lacks. A branch's document gets its commit as a header.
    async fn check_version(
        &mut self,
        named: &NamedRequest,
        resolved: Option<&str>,
    ) -> Result<(), String> {
        let is_revision = named.url.site.model_hub && named.url.path().contains("/revision/");
        if named.role != RequestRole::Pointer || !(is_revision || named.sha256.is_some()) {
            let stated = digest::stated(&self.head);
            let differs =
                named.sha256.is_some_and(|it| !stated.is_empty() && !stated.contains(&it));
            return if differs { Err(CHANGED.to_owned()) } else { Ok(()) };
        }
        let body = self.buffer_body().await?;
        let commit = if is_revision { read_commit(&body) } else { None };
        let is_same = match named.sha256 {
            Some(listed) => {
                aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &body).as_ref() == listed
            }
            // A list of files has no commit, and the repository may be called `revision`.
            None => commit.as_deref().map_or(body.starts_with(b"["), |it| Some(it) == resolved),
        };
        if !is_same {
            return Err(CHANGED.to_owned());
        }
        if let Some(commit) = commit {
            self.head.headers.retain(|header| header.name != COMMIT_HEADER);
            self.head.headers.push(Header { name: COMMIT_HEADER.to_owned(), value: commit.into() });
        }
        Ok(())
    }
}

/// Fetches responses, and stores them in the form that pins keep.
#[derive(Clone)]
pub struct PinCapturer {
    client: NodeClient,
    pins: Arc<PinReader>,
    keeper: ObjectKeeper,
    directory: Arc<Directory>,
    names: Arc<ServedNames>,
    secret: [u8; 32],
}

impl PinCapturer {
    pub(crate) fn new(
        setup: &AccessSetup,
        access: &Access,
        client: NodeClient,
        names: Arc<ServedNames>,
    ) -> Self {
        Self {
            client,
            pins: Arc::clone(&access.pins),
            keeper: setup.engine.keeper.clone(),
            directory: Arc::clone(&setup.directory),
            names,
            secret: setup.secret,
        }
    }

    /// Fetches one request of a name that was expanded for the digest or commit `resolved`.
    ///
    /// # Errors
    /// When the response is not a `200` that may be kept, or there is no room for it.
    pub async fn capture(
        &self,
        named: &NamedRequest,
        resolved: Option<&str>,
        login: Option<&CallerLogin>,
    ) -> Result<CapturedRequest, String> {
        named.url.check_allowed().map_err(|error| error.to_string())?;
        let fence_position = self.directory.fence_position();
        let url = named.source.as_deref().unwrap_or(&named.url);
        let fetched = self.fetch_for_pin(named, resolved, login).await?;
        let Some((request, mut response, body)) = fetched else {
            return Ok(CapturedRequest { objects: Vec::new(), is_public: true });
        };
        let proof = choose_proof(&request, &mut response, login).await?;
        let CapturedResponse { mut head, body: stream, is_document } = response;
        self.names.record_prefetch((&url.site, &url.authority, &url.target), &head);
        let is_public = on_heap(|| self.pins.is_public(&request, &head, proof)).await?;
        let request = if named.source.is_some() {
            // The response was fetched by digest, and its long lifetime must not apply to the tag.
            head.headers.retain(|it| !matches!(it.name.as_str(), "cache-control" | "expires"));
            self.client.describe_named(&named.url)
        } else {
            request
        };
        if is_sent_as_site(&request, login) && request.policy.shared_digest.is_some() {
            // No probe was sent, and the stored validators may be those of another repository.
            head.headers.retain(|it| !matches!(it.name.as_str(), "etag" | "last-modified"));
        }
        let body = body.map(|it| (head.key, it.manifest().object_id(), it.manifest().length()));
        let mut version =
            if body.is_some() { Vec::new() } else { identify_body(&head, is_document)? };
        if let Some(target) = &named.branch_target {
            version.extend(target.as_bytes());
            head.labels =
                responses::merge_labels(self.build_target_labels(&request, target), &head.labels);
        }
        if request.site.parent_token.is_some()
            && (named.source.is_some() || named.branch_target.is_some())
        {
            // The parent has labelled another URL than the pinned one.
            parent_labels::add_unlabelled(&mut head.labels, &self.secret, request.site.name());
        }
        request.site.stamp_pinned(&mut head.headers);
        let headers = PinHeader { body }.add_to(&request.site, head.headers, is_document);
        let lookup = lookup_key(&self.secret, &request);
        let key = responses::response_key(&self.secret, &lookup, &version, &headers);
        let length = if body.is_some() { Some(0) } else { head.length };
        let pinned =
            set_pinned_lifetime(ObjectHead { key, headers, length, fence_position, ..head });
        if body.is_none() {
            let url = (&*url.site, &*url.authority, &*url.target);
            self.names.record_snapshot(url, head.key, key);
        }
        let metadata = match named.metadata.clone() {
            Some(metadata) => {
                Some(on_heap(|| self.store_metadata(&request, &pinned, metadata)).await?)
            }
            None => None,
        };
        let stored = on_heap(|| self.keeper.put_snapshot(&request, pinned, stream)).await?;
        let pinned = PinnedObject {
            lookup,
            key,
            object: stored.manifest().object_id(),
            bytes: stored.manifest().length(),
        };
        let body = body.map(|body| self.build_body_entry(&request, body));
        let objects = std::iter::once(pinned).chain(body).chain(metadata).collect();
        Ok(CapturedRequest { objects, is_public })
    }

    /// Fetches the response to pin. Returns `None` for a sitemap's entry that no longer exists.
    async fn fetch_for_pin(
        &self,
        named: &NamedRequest,
        resolved: Option<&str>,
        login: Option<&CallerLogin>,
    ) -> Result<Option<CapturedExchange>, String> {
        let url = named.source.as_deref().unwrap_or(&named.url);
        let mut attempts = 1..STORE_ATTEMPTS_MAX;
        let mut has_fallen_back = false;
        loop {
            let (sent, fetched) = if has_fallen_back {
                self.client
                    .retry_while_limited(|| self.client.send_without_fallback(url, login))
                    .await?
            } else {
                on_heap(|| self.client.send_named(url, login, Method::GET)).await?
            };
            has_fallen_back |=
                matches!(&fetched, Fetched::Object(it) if matches!(it.lookup, Lookup::Stale(_)));
            let status = match &fetched {
                Fetched::Object(object) => object.head.status,
                Fetched::Pass(response) => response.status.as_u16(),
            };
            if named.may_be_outdated && is_outdated_entry(status) {
                return Ok(None);
            }
            // The site of `sent` may have the caller's credentials.
            let request = ReadRequest { authorization: None, ..sent }
                .with_base(|base| base.site = Arc::clone(&url.site));
            let mut response = self.accept_response(&request, fetched)?;
            response.check_version(named, resolved).await?;
            match self.store_by_digest(&request, &mut response).await {
                Ok(body) => return Ok(Some((request, response, body))),
                // A response can be complete although its object is not in the store.
                Err(_) if attempts.next().is_some() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// If the response is stored under its digest, reads its body, and returns the whole object.
    async fn store_by_digest(
        &self,
        request: &ReadRequest,
        response: &mut CapturedResponse,
    ) -> Result<Option<HeldObject>, String> {
        let BaseRequest { site, policy, .. } = &*request.base;
        let locator = ContentSource::Linked.locator(policy, &response.head);
        let has_digest = policy.digest.is_some() || locator.is_some();
        let key = request.with_locator(&self.secret, locator).key;
        if response.is_document
            || !site.origin_authorizes()
            || !has_digest
            || response.head.key != key
        {
            return Ok(None);
        }
        let mut body = std::mem::replace(&mut response.body, Box::pin(stream::empty()));

        // Reading a damaged object repairs it.
        if !self.keeper.is_intact(&key) {
            while let Some(piece) = body.next().await {
                piece.map_err(|error| error.to_string())?;
            }
        }
        let stored = self.keeper.keep_whole(&key).await;
        stored.map(Some).ok_or_else(|| "the node has no room for it; raise store.budget".to_owned())
    }

    /// Checks that a response may be pinned.
    fn accept_response(
        &self,
        request: &ReadRequest,
        fetched: Fetched,
    ) -> Result<CapturedResponse, String> {
        let BaseRequest { site, policy, .. } = &*request.base;
        let response = match fetched {
            Fetched::Object(object) => {
                let head = ObjectHead::clone(&object.head);
                CapturedResponse { head, body: object.body(None), is_document: false }
            }
            Fetched::Pass(response) => {
                if response.status == StatusCode::OK && !is_document(site, &response) {
                    return Err(
                        "the site may not store the response, so it cannot be pinned".to_owned()
                    );
                }
                let response = verify_passed(site, policy, response);
                let head = ObjectHead {
                    key: request.key,
                    site: site.name().to_owned(),
                    status: response.status.as_u16(),
                    headers: vary::marked(
                        hop::to_stored(&response.headers),
                        &self.secret,
                        &request.headers,
                    ),
                    length: response.length,
                    chunk_size: chunk_size_for(response.length),
                    freshness: Freshness::default(),
                    fence_position: 0,
                    labels: label::hash_tags(&self.secret, site.name(), (&response.headers, &[])),
                };
                CapturedResponse { head, body: response.body, is_document: true }
            }
        };
        match response.head.status {
            200 if digest::is_encoded(&response.head) => {
                Err("the origin encodes the response, so it cannot be pinned".to_owned())
            }
            200 => Ok(response),
            status => Err(format!("the origin answers {status}")),
        }
    }

    /// The labels by which purges of another target of the request's site match an object.
    fn build_target_labels(&self, request: &ReadRequest, target: &str) -> Labels {
        let BaseRequest { site, client_authority, .. } = &*request.base;
        let labels = label::labels(&self.secret, site.name(), target, (&HeaderMap::new(), &[]));
        let urls = keys_of_all_versions(&self.secret, site, client_authority, target);
        label::add_site_aliases(labels, &self.secret, site, target, &urls)
    }

    /// The entry of the object that has a pinned response's body, given its key, id and length.
    fn build_body_entry(
        &self,
        request: &ReadRequest,
        body: (ObjectKey, ObjectId, u64),
    ) -> PinnedObject {
        let (key, object, bytes) = body;
        // List manifests under their repository, so that a refusal of any tag finds the
        // repository's pins.
        let is_manifest = request.target.contains("/manifests/");
        let repository = if is_manifest { repository_key(&self.secret, request) } else { None };
        PinnedObject { lookup: repository.unwrap_or(key), key, object, bytes }
    }

    /// Stores metadata as an object of its own, which every purge of the described URL covers.
    async fn store_metadata(
        &self,
        request: &ReadRequest,
        described: &ObjectHead,
        metadata: Bytes,
    ) -> Result<PinnedObject, String> {
        let lookup =
            responses::metadata_lookup_key(&self.secret, &lookup_key(&self.secret, request));
        let headers = PinHeader { body: None }.add_to(&request.site, Vec::new(), false);
        let key = responses::response_key(&self.secret, &lookup, &metadata, &headers);
        let bytes = metadata.len() as u64;
        let length = Some(bytes);
        let chunk_size = chunk_size_for(Some(bytes));
        let head = ObjectHead { key, headers, length, chunk_size, ..described.clone() };
        let stored =
            self.keeper.put_snapshot(request, head, Box::pin(stream::iter([Ok(metadata)]))).await?;
        Ok(PinnedObject { lookup, key, object: stored.manifest().object_id(), bytes })
    }
}

/// Gives the head of a pinned response its lifetime, and the chunk size for its length.
fn set_pinned_lifetime(head: ObjectHead) -> ObjectHead {
    let freshness = Freshness {
        response_time_ms: clock::unix_ms(),
        lifetime_ms: PINNED_LIFETIME_MS,
        ..Freshness::default()
    };
    ObjectHead { chunk_size: chunk_size_for(head.length), freshness, ..head }
}

/// Identifies the version of a pinned response's own body: by the strong entity-tag in its headers,
/// or else by a random number.
fn identify_body(head: &ObjectHead, is_document: bool) -> Result<Vec<u8>, String> {
    if !is_document && resume::strong_tag(head).is_some() {
        return Ok(head.key.as_bytes().to_vec());
    }
    Ok(clock::random_u64().map_err(|error| error.to_string())?.to_le_bytes().to_vec())
}

/// What a guest must get for the response to be public. One that is `private`, or was fetched with
/// credentials, may be personal, so the guest must get the same bytes.
async fn choose_proof(
    request: &ReadRequest,
    response: &mut CapturedResponse,
    login: Option<&CallerLogin>,
) -> Result<GuestProof, String> {
    let site = &request.site;
    let headers = hop::from_stored(&response.head.headers);
    let may_be_personal =
        login.is_some() || ResponseDirectives::from_headers(&headers, &site.rules).private;
    Ok(match response.is_document {
        false if may_be_personal || site.credentials.replaces_client_credentials() => {
            GuestProof::SameVersion
        }
        false => GuestProof::SameVersionOrLength,
        true if may_be_personal || request.fills_as_site() => {
            GuestProof::SameDocument(response.buffer_body().await?)
        }
        true => GuestProof::AnyDocument,
    })
}

/// Whether a response that the cache does not store is a document of the upstream's API, rather
/// than a login page or content that the origin or the site forbids storing.
fn is_document(site: &Site, response: &OriginResponse) -> bool {
    site.origin_authorizes()
        && !site.bypass
        && response.headers.is_json()
        && !ResponseDirectives::from_headers(&response.headers, &site.rules).no_store
}
