//! PURE. Expands what is attached to an image's manifests, for a pin: signatures, attestations and
//! other referrers. It queries the same URLs as clients do, and records which of them do not exist.

use http::StatusCode;
use serde::Deserialize;

use super::expander::{DocumentKind, Expander, ManifestUse, PendingDocument};
use super::grammar::{ImageReference, is_digest};
use super::{ReadDocument, find_next_page};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::pins::registry::{
    AttachmentTarget, ManifestMetadata, REFERRERS, Referrer, TAG_SUFFIXES,
};

/// Deepest level of attachments that is pinned. The signature of an attestation has level 2.
const LEVEL_MAX: u8 = 8;

#[derive(Deserialize)]
struct ReferrersPage {
    #[serde(rename = "schemaVersion")]
    _version: u32,
    manifests: Option<Vec<Referrer>>,
}

impl Expander {
    /// Looks for the attachments of a manifest. The image's own manifests have level 0.
    pub(super) fn queue_attachments(
        &mut self,
        image: &ImageReference,
        digest: &str,
        level: u8,
    ) -> Result<(), ResolveError> {
        if !self.is_for_pin() || level >= LEVEL_MAX || self.manifest_metadata.contains_key(digest) {
            return Ok(());
        }
        self.manifest_metadata.insert(digest.to_owned(), ManifestMetadata::default());
        let level = level + 1;
        let referrers = self.image_url(image, REFERRERS, digest)?;
        self.queue_document(referrers, DocumentKind::Referrers { level })?;
        for suffix in TAG_SUFFIXES {
            let url = self.image_url(image, "manifests", &(digest.replace(':', "-") + suffix))?;
            self.queue_manifest(url, ManifestUse::Attachment { level })?;
        }
        Ok(())
    }

    /// Adds a page of referrers. The list is added to the metadata only after its last page.
    pub(super) fn add_referrers(
        &mut self,
        image: &ImageReference,
        url: &ResolvedUrl,
        level: u8,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let page = serde_json::from_slice::<ReferrersPage>(document.body).ok();
        let Some((page, listed)) = page.zip(AttachmentTarget::parse(&url.target)) else {
            return Ok(());
        };
        let referrers = page.manifests.unwrap_or_default();
        for Referrer { digest, .. } in referrers.iter().filter(|it| is_digest(&it.digest)) {
            let url = self.image_url(image, "manifests", digest)?;
            self.queue_manifest(url, ManifestUse::Attachment { level })?;
        }
        let mut all = self.partial_referrers.remove(&listed.subject).unwrap_or_default();
        all.extend(referrers);
        let Some(link) = find_next_page(document) else {
            self.manifest_metadata.entry(listed.subject).or_default().referrers = Some(all);
            return Ok(());
        };
        // Only the link's query is used, so the page belongs to the same list at the same registry.
        let first = self.image_url(image, REFERRERS, &listed.subject)?.target;
        let query = link.split_once('?').map_or("", |(_, query)| query).split('&');
        let query: Vec<_> = query.filter(|pair| !pair.starts_with("ns=")).collect();
        let separator = if first.contains('?') { '&' } else { '?' };
        let next = self.base.url(format!("{first}{separator}{}", query.join("&")))?;
        self.partial_referrers.insert(listed.subject, all);
        if next.target == url.target {
            return Ok(());
        }
        self.queue_document(next, DocumentKind::Referrers { level })
    }

    /// Records a status after which clients conclude that an attachment, or the referrers API, does not
    /// exist. A registry without that API may also redirect to a page that is missing.
    pub(super) fn record_missing(&mut self, pending: &PendingDocument, status: StatusCode) {
        let Some(missing) = AttachmentTarget::parse(&pending.url.target) else { return };
        let is_list = missing.name == REFERRERS;
        let status = match status.as_u16() {
            _ if is_list && self.partial_referrers.contains_key(&missing.subject) => return,
            300..400 if is_list => 404,
            status @ (400 | 404 | 405 | 406) => status,
            _ => return,
        };
        if let Some(metadata) = self.manifest_metadata.get_mut(&missing.subject) {
            metadata.missing.insert(missing.name.to_owned(), status);
        }
    }
}
