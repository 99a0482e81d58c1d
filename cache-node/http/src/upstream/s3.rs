//! PURE. Object stores with the API of S3: which requests read an object, and what clients'
//! signatures cover.
//!
//! Invariants: a permission covers one object and one method. Everything that a signature covers
//! reaches the store unchanged, unless the signature is removed because no store could accept it.

use std::borrow::Cow;

use http::HeaderMap;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION, RANGE};
use percent_encoding::percent_decode_str;

use super::cloud_stores;
use super::kind::{Upstream, UpstreamKind};
use super::policy::{AllowedConditions, RequestPolicy};
use super::registry::Registry;
use super::targets::{decode_leniently, split_query};
use crate::config::client_credentials::OPERATION_NAME;
use crate::config::credentials::Scheme;
use crate::message::digest::UrlDigest;
use crate::message::hop::{HeaderLookup, conditional};
use crate::site::{HostHeader, Site, host_of};
use crate::uri::resource::ResourceKind;
use crate::uri::target::with_parameters;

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
/// The headers that make up a signature of version 4.
const SIGNATURE_HEADERS: [&str; 4] =
    ["authorization", "x-amz-content-sha256", "x-amz-date", "x-amz-security-token"];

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

    fn refine(&self, site: &Site, _: &str, policy: &mut RequestPolicy) {
        // SDKs test by `HEAD` whether the bucket exists, and whether a name is an object or a folder.
        let serves_stale = site.ttl.stale_if_error_s.is_some_and(|seconds| seconds > 0);
        policy.fills_for_head =
            serves_stale && policy.resource == ResourceKind::Listing && site.credentials.listings;
        policy.fills_for_missing_head = serves_stale
            && !site.origin_authorizes()
            && site.rules.negative_ttl_s.contains_key("404");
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
pub(super) fn is_api_document(headers: &impl HeaderLookup) -> bool {
    let kind = String::from_utf8_lossy(headers.value("content-type").unwrap_or_default());
    headers.value("etag").is_none() && (kind.contains("xml") || kind.contains("json"))
}

/// A store's target without [`OPERATION_NAME`]; `None` if it lacks that parameter.
pub(super) fn remove_operation_name(site: &Site, target: &str) -> Option<String> {
    if !ObjectStore.serves(site) {
        return None;
    }
    let (path, query) = target.split_once('?')?;
    let (named, kept): (Vec<_>, Vec<_>) = query.split('&').partition(|it| *it == OPERATION_NAME);
    (!named.is_empty()).then(|| with_parameters(path, &kept).into_owned())
}

/// A store's target as the other SDKs spell it. With `access = "origin"`, no release had
/// [`OPERATION_NAME`] in its keys.
pub(super) fn toggle_operation_name(site: &Site, target: &str) -> Option<String> {
    if !ObjectStore.serves(site) || site.origin_authorizes() {
        return None;
    }
    let separator = if target.contains('?') { '&' } else { '?' };
    remove_operation_name(site, target)
        .or_else(|| Some(format!("{target}{separator}{OPERATION_NAME}")))
}

/// The store's document for a `403`.
pub(super) fn describe_denial(message: &str) -> String {
    let text = message.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    format!("<Error><Code>AccessDenied</Code><Message>{text}</Message></Error>\n")
}

/// Lets the SDKs of S3 read a bucket that the site's credentials open to everybody.
///
/// They list `/BUCKET`, whereas `credentials.paths` names `/BUCKET/*`. They also sign with any key that
/// they find. That signature covers `authority`, so it is void if the store gets another `Host`.
///
/// Some SDKs accept gzip and others do not, which would keep their copies apart. Only Google's store
/// changes an object for that header.
pub fn settle_open_read(
    site: &Site,
    authority: &str,
    target: &mut Cow<'_, str>,
    headers: &mut Cow<'_, HeaderMap>,
) {
    if !site.credentials.is_open_to_all() || !ObjectStore.serves(site) {
        return;
    }
    let is_open = |target: &str| {
        site.credentials.may_read(target, ObjectStore.resource(site, &site.sent_target(target)))
    };
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    if site.credentials.listings && path.rfind('/') == Some(0) && !is_open(target) {
        let folder = format!("{path}/{query}");
        if find_host_bucket(site).is_none() && is_open(&folder) {
            *target = Cow::Owned(folder);
        }
    }
    let is_void = authorization(headers).starts_with("AWS4-")
        && !site.host_for(authority).eq_ignore_ascii_case(authority);
    if is_void && is_open(target) {
        SIGNATURE_HEADERS.iter().for_each(|name| drop(headers.to_mut().remove(*name)));
    }
    let is_from_sdk = is_void || target.contains(OPERATION_NAME);
    let has_signature = headers.contains_key(AUTHORIZATION) || site.identity.is_signed(target);
    if is_from_sdk && !has_signature && !site.authority().host().ends_with(".googleapis.com") {
        headers.to_mut().remove(ACCEPT_ENCODING);
    }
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
