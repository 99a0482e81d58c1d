//! Decides when a record is written.

use std::time::Duration;

use http::{Method, StatusCode};
use shoal_base::metrics::StaleReason;
use shoal_http::message::hop;
use shoal_http::rights::public::{
    PublicRecord, RECORD_BYTES_MAX, fresh_period_ms, outage_period_ms, renewal_period_ms,
};
use shoal_message::collect_body;
use shoal_objects::Fetched;
use shoal_proto::ObjectKey;

use super::check::{KnownRecords, PublicCheck};
use super::records::RecordKeys;
use crate::private::earlier::retarget_to_digest;
use crate::request::ReadRequest;

/// How long a scope that has refused a guest is not probed for a record.
const PRIVATE_PERIOD: Duration = Duration::from_secs(60);

/// Whether the record of this URL also answers requests while the origin is up.
pub(super) fn answers_from_record(request: &ReadRequest) -> bool {
    request.policy.digest.is_none() && fresh_period_ms(&request.site) > 0
}

/// Whether `record` must be written although the cluster has the record `known`.
fn is_due(request: &ReadRequest, record: &PublicRecord, known: Option<&PublicRecord>) -> bool {
    let site = &request.site;
    known.is_none_or(|known| match request.policy.digest {
        // The headers of content with a digest vary between the servers of a blob store.
        Some(_) => !known.is_within(renewal_period_ms(site), record.at_ms),
        None if answers_from_record(request) => record.replaces(known, fresh_period_ms(site)),
        None => record.replaces(known, renewal_period_ms(site)),
    })
}

impl PublicCheck {
    /// Whether content that a client with credentials has read needs a guest's probe for its record.
    /// A public scope proves nothing: it may have turned private before this content was added.
    pub(super) fn may_become_public(&self, record: PublicRecord, known: &KnownRecords) -> bool {
        let is_content = record.permission().for_readers(&self.request.policy).is_some();
        let record = record.dated(self.arrival.at_ms, true);
        is_content
            && !self.was_refused_within(PRIVATE_PERIOD)
            && (known.scope.is_none() || is_due(&self.request, &record, known.url.as_ref()))
    }

    /// Records content that was read without credentials.
    pub(super) async fn record_public(&self, record: PublicRecord, known: &KnownRecords) {
        let Some(keys) = self.keys.filter(|keys| keys.applies_to_client) else { return };
        let permission = record.permission();
        if !permission.covers_any(&self.request.policy) && record.document().is_none() {
            return;
        }
        let opened = if permission.proves_scope() { keys.scope } else { None };
        let record = record.dated(self.arrival.at_ms, opened.is_some() || known.scope.is_some());
        if let Some(key) = opened {
            let open = PublicRecord::default().dated(self.arrival.at_ms, false);
            let renewal_ms = renewal_period_ms(&self.request.site);
            if known.scope.as_ref().is_none_or(|scope| open.replaces(scope, renewal_ms)) {
                self.write(key, &open).await;
            }
        }
        if is_due(&self.request, &record, known.url.as_ref()) {
            self.write(keys.url, &record).await;
        }
    }

    /// Records a public manifest that was read by its tag under its digest too, by which other
    /// clients request it. That record contains the manifest, because the tag may move.
    pub(super) async fn record_by_digest(&self) -> Option<()> {
        let guests = &self.guests;
        let request = &self.request;
        let site = &self.request.site;
        let is_tag = request.policy.scope.is_some() && request.policy.digest.is_none();
        let period_ms = outage_period_ms(site)?;
        if !is_tag || request.method != Method::GET {
            return None;
        }
        let of_tag = guests.records.find_public(request, period_ms).await?;
        let by_digest = retarget_to_digest(&guests.secret, request, &of_tag.permission())?;
        let key = RecordKeys::new(&guests.secret, &by_digest)?.url;
        if let Some(known) = guests.records.find_record(site, key).await
            && !is_due(&by_digest, &of_tag, Some(&known))
            && (known.document().is_some()
                || self.guests.inventory.is_known(site, by_digest.key).await)
        {
            return None;
        }
        let read = ReadRequest { fallback: Some(StaleReason::OriginError), ..request.clone() };
        let Fetched::Object(object) = self.guests.private.read_record(&read, &of_tag).await? else {
            return None;
        };
        let body = collect_body(&mut object.body(None), RECORD_BYTES_MAX).await.ok()?;
        if aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &body).as_ref()
            != by_digest.policy.digest?
        {
            return None;
        }
        let headers = hop::from_stored(&object.head.headers);
        let mut record = PublicRecord::with_document(StatusCode::OK, &headers, body.into())?;
        record.labels = object.head.labels.clone();
        guests
            .records
            .write_record(&by_digest, self.arrival, key, &record.dated(of_tag.at_ms, true))
            .await;
        Some(())
    }

    async fn write(&self, key: ObjectKey, record: &PublicRecord) {
        self.guests.records.write_record(&self.request, self.arrival, key, record).await;
    }
}
