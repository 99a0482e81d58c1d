//! PURE. Object stores with the API of S3: which requests read an object, and what clients'
//! signatures cover.
//!
//! Invariants: a permission covers one object and one method. Everything that a signature covers
//! reaches the store unchanged.

use http::HeaderMap;
use http::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, RANGE};
use percent_encoding::percent_decode_str;

use super::cloud_stores;
use super::kind::{Upstream, UpstreamKind};
use super::policy::{AllowedConditions, RequestPolicy};
use super::registry::Registry;
use super::targets::{decode_leniently, split_query};
use crate::config::credentials::Scheme;
use crate::message::digest::UrlDigest;
use crate::message::hop::conditional;
use crate::site::{HostHeader, Site, host_of};
use crate::uri::resource::ResourceKind;

/// Query parameters that list objects, versions or uploads, in lower case.
const LISTINGS: &str = "continuation-token delimiter encoding-type list-type marker max-keys prefix \
                        start-after uploadid uploads versions";
/// Query parameters that read a setting instead of the object, in lower case.
const SETTINGS: &str = "abac accelerate acl action analytics attributes billing cors encryption \
                        events intelligent-tiering inventory legal-hold lifecycle location logging \
                        metadataconfiguration metadatatable metrics notification object-lock \
                        ownershipcontrols policy policystatus publicaccessblock replication \
                        requestpayment retention session tagging torrent versioning website";
/// Prefixes of the response headers that describe an object.
const OBJECT_HEADERS: &str = "x-amz-expiration x-amz-meta- x-amz-mp-parts-count x-amz-restore \
                              x-amz-server-side-encryption x-amz-storage-class x-amz-version-id \
                              x-amz-website-redirect-location x-goog-generation x-goog-meta \
                              x-goog-storage-class x-goog-stored-content- x-ms-blob-type x-ms-meta- \
                              x-ms-version-id";
/// The response headers that name one write of an object.
const WRITE_HEADERS: [&str; 4] =
    ["last-modified", "x-amz-version-id", "x-goog-generation", "x-ms-version-id"];
/// Prefixes of `Authorization` in the signature schemes of object stores.
const SCHEMES: [&str; 5] = ["AWS4-", "AWS ", "GOOG", "OSS", "SharedKey"];

/// An object store.
pub(super) struct ObjectStore;

impl Upstream for ObjectStore {
    fn serves(&self, site: &Site) -> bool {
        let signs = site.credentials.scheme == Scheme::S3 && site.credentials.service == "s3";
        let has_identity =
            site.credentials.scheme == Scheme::Bearer && site.credentials.identity.is_some();
        signs || has_identity || site.preset.as_deref() == Some("s3")
    }

    fn kind(&self) -> UpstreamKind {
        UpstreamKind::ObjectStore
    }

    fn resource(&self, site: &Site, target: &str) -> ResourceKind {
        let is_bucket = is_bucket(site, split_query(target).0);
        let in_cloud = cloud_stores::classify_target(site.credentials.identity, target);
        let target = decode_leniently(target).replace(';', "&");
        let has = |list: &str| {
            split_query(&target).1.any(|name| list.split(' ').any(|listed| listed == name))
        };
        let path = split_query(&target).0;
        if has(SETTINGS) || path.starts_with("/minio/admin/") || in_cloud == ResourceKind::Control {
            ResourceKind::Control
        } else if has(LISTINGS) || is_bucket || in_cloud == ResourceKind::Listing {
            ResourceKind::Listing
        } else {
            ResourceKind::Content
        }
    }

    /// A bucket may hold a static copy of a registry. That does not widen the permissions for its
    /// objects.
    fn digest(&self, path: &str) -> Option<UrlDigest> {
        Registry.digest(path)
    }

    fn refine(&self, _: &Site, _: &str, policy: &mut RequestPolicy) {
        policy.tags_all_content = true;
    }

    fn describes_content(&self, name: &str) -> bool {
        OBJECT_HEADERS.split(' ').any(|start| name.starts_with(start))
    }

    fn write_headers(&self) -> &'static [&'static str] {
        &WRITE_HEADERS
    }
}

/// Whether a path names a bucket or the whole store. A single segment is a key if the bucket is part of
/// the host name. If neither the host nor the name is conclusive, [`is_api_document`] decides.
fn is_bucket(site: &Site, path: &str) -> bool {
    let path = percent_decode_str(path).decode_utf8_lossy();
    let name = path.trim_matches('/');
    let is_bucket_name = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    name.is_empty() || (is_bucket_name && find_host_bucket(site).is_none())
}

/// The bucket in the host of the site's origin, as in `BUCKET.s3.amazonaws.com`. Paths then begin
/// with the key.
pub(crate) fn find_host_bucket(site: &Site) -> Option<String> {
    let host = (site.host_header() == HostHeader::Origin).then(|| site.host_for(""))?;
    let labels: Vec<&str> = host_of(&host).split('.').collect();
    // `minio.s3` and `minio.s3.svc` are a Kubernetes service in the namespace `s3`.
    let is_endpoint = |pair: &[&str]| {
        matches!(pair[0].split('-').next(), Some("s3" | "s3express")) && pair[1] != "svc"
    };
    let endpoint = labels.windows(2).rposition(is_endpoint).filter(|at| *at > 0)?;
    Some(labels[..endpoint].join("."))
}

/// Whether a successful response is a document of the store's API. Every object has an entity-tag.
pub(super) fn is_api_document(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    !headers.contains_key(ETAG) && (kind.contains("xml") || kind.contains("json"))
}

fn authorization(headers: &HeaderMap) -> &str {
    headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether a client has signed its request for an object store.
pub(super) fn is_signed(headers: &HeaderMap) -> bool {
    SCHEMES.iter().any(|scheme| authorization(headers).starts_with(scheme))
}

/// Which conditions and ranges may be sent for a request. Stores refuse a range together with
/// `partNumber`, which names one part of a multipart upload.
pub(super) fn conditions(target: &str, headers: &HeaderMap) -> AllowedConditions {
    let signed = signed_conditions(headers);
    match split_query(target).1.any(|name| name == "partNumber") {
        false => signed,
        true if signed == AllowedConditions::Fixed || headers.contains_key(RANGE) => {
            AllowedConditions::Fixed
        }
        true => AllowedConditions::Slice,
    }
}

/// Which of `Range` and the conditions the client's signature covers. AWS and Google list them in
/// `SignedHeaders`; Azure's `SharedKey` always covers all of them.
fn signed_conditions(headers: &HeaderMap) -> AllowedConditions {
    let value = authorization(headers);
    if value.starts_with("SharedKey ") {
        return AllowedConditions::Fixed;
    }
    let Some((_, signed)) = value.split_once("SignedHeaders=") else {
        return AllowedConditions::Free;
    };
    let signed = signed.split([',', ' ']).next().unwrap_or_default();
    let is_covered = |name: &str| {
        headers.contains_key(name)
            && signed.split(';').any(|listed| listed.eq_ignore_ascii_case(name))
    };
    if conditional().any(is_covered) { AllowedConditions::Signed } else { AllowedConditions::Free }
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    #[test]
    fn signatures_cover_what_they_name() {
        const SIGNED: &str = "AWS4-HMAC-SHA256 Credential=A/20130524/us-east-1/s3/aws4_request, \
                              SignedHeaders=host;range;x-amz-date, Signature=12";
        let googles = SIGNED.replace("AWS4", "GOOG4").replace(", ", ",");
        for (authorization, header, expected) in [
            (SIGNED, "range", AllowedConditions::Signed),
            (googles.as_str(), "range", AllowedConditions::Signed),
            (SIGNED, "if-none-match", AllowedConditions::Free),
            (SIGNED, "accept", AllowedConditions::Free),
            ("SharedKey account:c2ln", "range", AllowedConditions::Fixed),
            ("SharedKey account:c2ln", "accept", AllowedConditions::Fixed),
            ("AWS AKID:c2ln", "range", AllowedConditions::Free),
            ("Bearer range", "range", AllowedConditions::Free),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(HeaderName::from_static(header), "bytes=0-1".parse().unwrap());
            assert_eq!(signed_conditions(&headers), AllowedConditions::Free);
            headers.insert(AUTHORIZATION, authorization.parse().unwrap());
            assert_eq!(signed_conditions(&headers), expected, "{authorization}, {header}");
            assert_eq!(is_signed(&headers), !authorization.starts_with("Bearer"));
        }
    }
}
