//! Records which content an origin serves publicly. Each is stored as a memo.
//!
//! Registry clients send a token even for public images. The node then repeats the probe as a
//! guest, with an anonymous token, and a second record marks the whole scope as public.
//!
//! Remembered permissions would not bridge an outage: they live in one node's memory, and
//! registries issue a new token for each pull. Records cost one index entry per URL and per
//! repository, and an anonymous `HEAD` per manifest and blob. Content that becomes private stays on record
//! until the origin refuses a client.
//!
//! Invariants: a record is based on the origin's response to a request without credentials, for its
//! URL or its scope. It stands in for the origin's permission for `ttl.min_s`, and for
//! `ttl.stale_if_error_s` when the origin fails. At a site with `ttl.min_s`, it also counts as a guest's
//! remembered permission, until it is withdrawn.

use std::sync::Arc;

use bytes::Bytes;
use http::header::ORIGIN;
use http::{HeaderMap, Method};
use shoal_base::clock;
use shoal_base::current::Current;
use shoal_http::caching::serve;
use shoal_http::keys::label;
use shoal_http::rights::PermissionBasis;
use shoal_http::rights::public::{
    PublicRecord, fresh_period_ms, outage_period_ms, record_key, record_period_ms,
};
use shoal_http::site::{Site, Sites};
use shoal_http::upstream;
use shoal_http::upstream::hub_api::find_equivalent;
use shoal_objects::{BaseRequest, Fetched, Memos, NewMemo, Objects, Want, build_labels};
use shoal_proto::ObjectKey;
use shoal_tier::directory::Directory;

use crate::AccessSetup;
use crate::origin::guest::claim_for_guest;
use crate::pins::responses::lookup_key;
use crate::private::PrivateReads;
use crate::private::earlier::retarget;
use crate::request::ReadRequest;

/// When a request arrived. Everything in its response is newer than this.
#[derive(Clone, Copy)]
pub struct RequestArrival {
    pub(super) at_ms: u64,
    fence_position: u64,
}

/// The keys of the records of a request's URL.
#[derive(Clone, Copy)]
pub(super) struct RecordKeys {
    pub(super) url: ObjectKey,
    pub(super) scope: Option<ObjectKey>,
    pub(super) is_anonymous: bool,
    /// The client gets the same content as a guest, so the records apply to it.
    pub(super) applies_to_client: bool,
}

impl RecordKeys {
    /// Returns `None` if the site keeps no records.
    pub(super) fn new(secret: &[u8; 32], request: &ReadRequest) -> Option<Self> {
        let BaseRequest { site, policy, method, headers, .. } = &*request.base;
        record_period_ms(site)?;
        let is_anonymous = site.identity.is_anonymous(request.own_target(), headers);
        // An origin that sees client addresses may trust the node's address more than the client's.
        let has_guests = policy.scope.is_some() && !site.forwarded.is_enabled();
        // Only an outage justifies a guest's extra probe, or a record for content with a digest.
        let has_use = match outage_period_ms(site) {
            Some(_) => is_anonymous || has_guests,
            None => is_anonymous && policy.digest.is_none(),
        };
        let claim = claim_for_guest(secret, request, method);
        let scope = claim.scope.map(|scope| record_key(secret, &scope.readers[1]));
        Some(Self {
            url: record_key(secret, &claim.own),
            scope,
            is_anonymous,
            applies_to_client: has_use && !policy.is_signed,
        })
    }
}

/// Finds, writes and serves public records.
pub struct PublicRecords {
    directory: Arc<Directory>,
    sites: Arc<Current<Sites>>,
    secret: [u8; 32],
    objects: Objects,
    memos: Memos,
    private: Arc<PrivateReads>,
}

impl PublicRecords {
    pub(crate) fn new(setup: &AccessSetup, private: &Arc<PrivateReads>) -> Arc<Self> {
        Arc::new(Self {
            directory: Arc::clone(&setup.directory),
            sites: Arc::clone(&setup.sites),
            secret: setup.secret,
            objects: setup.engine.objects.clone(),
            memos: setup.engine.memos.clone(),
            private: Arc::clone(private),
        })
    }

    /// The other requests for the same content, which have records of their own: `HEAD` for a `GET`
    /// and the reverse, a hub's equivalent document, or in a registry,
    /// the other ways to name that registry.
    pub fn list_equivalents(&self, request: &ReadRequest) -> Vec<ReadRequest> {
        let BaseRequest { site, policy, method, target, .. } = &*request.base;
        if policy.scope.is_none() {
            let method = if method == Method::HEAD { Method::GET } else { Method::HEAD };
            let mut others = vec![request.clone().with_method(method)];
            if site.model_hub {
                others
                    .extend(find_equivalent(target).map(|it| retarget(&self.secret, request, it)));
            }
            return others;
        }
        let Some(base) = self.sites.with(|sites| sites.get(site.name())) else { return Vec::new() };
        let path = target.split_once('?').map_or(&**target, |(path, _)| path);
        let respell = |other: String| {
            let site = Arc::clone(&base).for_target(&other);
            retarget(&self.secret, &request.clone().with_base(|base| base.site = site), other)
        };
        let others = base.spell_for_registry(&site.origin(), path).into_iter();
        let is_same = |other: &ReadRequest| {
            lookup_key(&self.secret, other) == lookup_key(&self.secret, request)
        };
        others.filter(|other| other != target).map(respell).filter(is_same).collect()
    }

    /// The response to a client's connectivity check in an outage, if the site can serve anything then.
    pub fn find_ping_headers(
        &self,
        request: &ReadRequest,
    ) -> Option<&'static [(&'static str, &'static str)]> {
        let site = &request.site;
        let headers = upstream::ping_headers(site, &request.target)?;
        (outage_period_ms(site).is_some() || self.directory.has_site_pins(site.name()))
            .then_some(headers)
    }

    /// Notes the arrival of a request, before the origin gets it.
    pub fn note_arrival(&self) -> RequestArrival {
        RequestArrival { at_ms: clock::unix_ms(), fence_position: self.directory.fence_position() }
    }

    /// The record that applies to a request, if it is younger than `period_ms` and its scope is still
    /// public.
    pub async fn find_public(&self, request: &ReadRequest, period_ms: u64) -> Option<PublicRecord> {
        let keys = RecordKeys::new(&self.secret, request).filter(|keys| keys.applies_to_client)?;
        let site = &request.site;
        let record = self.find_record(site, keys.url).await?;
        let has_scope = !record.needs_scope || self.find_record(site, keys.scope?).await.is_some();
        (has_scope && record.is_within(period_ms, clock::unix_ms())).then_some(record)
    }

    /// The newest record under a key, here or on another node.
    pub(super) async fn find_record(&self, site: &Site, key: ObjectKey) -> Option<PublicRecord> {
        let own = self.memos.read_own_memo(key).await;
        let own = own.and_then(|(id, body)| Some((id, PublicRecord::decode(&body)?)));
        let (known, own) = own.unzip();
        if own.as_ref().is_some_and(|own| own.is_within(fresh_period_ms(site), clock::unix_ms())) {
            return own;
        }
        let other = self.memos.read_peer_memo(site, key, known).await;
        let other = other.and_then(|body| PublicRecord::decode(&body));
        own.into_iter().chain(other).max_by_key(|it| it.at_ms)
    }

    /// Stores and publishes a record, and requests its copies.
    pub(super) async fn write_record(
        &self,
        request: &ReadRequest,
        arrival: RequestArrival,
        key: ObjectKey,
        record: &PublicRecord,
    ) {
        let BaseRequest { site, target, client_authority, .. } = &*request.base;
        let Some(body) = record.encode().filter(|_| !record.is_stale).map(Bytes::from) else {
            return;
        };
        let request = Want::new(
            Arc::clone(site),
            Arc::default(),
            key,
            target.clone(),
            client_authority.clone(),
        );
        let labels =
            label::merge(build_labels(&self.secret, &request, &HeaderMap::new()), &record.labels);
        let record = NewMemo {
            body,
            at_ms: record.at_ms,
            lifetime_ms: record_period_ms(site).unwrap_or(0),
            fence_position: arrival.fence_position,
            labels,
        };
        self.memos.store_memo(request, record).await;
    }

    /// Serves the request from a record that is younger than `ttl.min_s`. An older one may still
    /// save the request its probe. Content with a digest needs none, since its permissions are remembered.
    pub async fn read_by_fresh_record(&self, request: &ReadRequest) -> Option<Fetched> {
        let period_ms = fresh_period_ms(&request.site);
        if period_ms == 0
            || request.policy.digest.is_some()
            || serve::wants_origin(&request.client)
            || !self.objects.trusts_copies(&request.site)
        {
            return None;
        }
        let record = self.find_public(request, request.site.rights.remember_s * 1_000).await?;
        if record.is_within(period_ms, clock::unix_ms()) {
            return self.private.read_record(request, &record).await;
        }
        request.adopt_permission(&record);
        None
    }
}

impl ReadRequest {
    /// Gives a guest the permission that the record's own node remembers, which suffices for content with
    /// a lifetime. A request with `Origin` needs CORS headers of its own.
    fn adopt_permission(&self, record: &PublicRecord) {
        if let Some(authorization) = &self.authorization
            && authorization.grant().is_none()
            && record.document().is_none()
            && !self.is_from_node
            && !self.headers.contains_key(ORIGIN)
            && self.site.identity.is_anonymous(self.own_target(), &self.headers)
        {
            authorization.set_permission(Some(record.permission()), PermissionBasis::Remembered);
        }
    }
}
