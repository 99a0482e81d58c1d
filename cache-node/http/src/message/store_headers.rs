//! PURE. The headers by which clients of object stores select bytes or versions. Any site may be
//! backed by such a store.
//!
//! Invariant: none of them is ignored. It becomes its equivalent in HTTP, or the store answers the
//! request itself.

use std::borrow::Cow;

use http::header::{AUTHORIZATION, CONTENT_TYPE, RANGE};
use http::{HeaderMap, HeaderName};
use shoal_proto::ObjectHead;

/// Azure's name for `Range`, over which it takes precedence.
const AZURE_RANGE: HeaderName = HeaderName::from_static("x-ms-range");
/// Allows S3 to append a checksum to the body.
const APPENDED_CHECKSUM: HeaderName = HeaderName::from_static("x-amz-te");
const AZURE_ERROR: HeaderName = HeaderName::from_static("x-ms-error-code");
/// Azure echoes this header, and its SDKs refuse a response with the id of another request.
pub const AZURE_REQUEST_ID: HeaderName = HeaderName::from_static("x-ms-client-request-id");

/// Whether only the store can evaluate this request header.
pub(crate) fn is_selector(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "x-amz-te"
            | "x-goog-if-generation-match"
            | "x-goog-if-metageneration-match"
            | "x-ms-if-tags"
            | "x-ms-lease-id"
            | "x-ms-range"
            | "x-ms-range-get-content-crc64"
            | "x-ms-range-get-content-md5"
            | "x-ms-structured-body"
            | "x-newest"
            | "x-oss-process"
            | "x-oss-range-behavior"
    )
}

/// Whether only the store can answer a request. Some SDKs also send disabled options.
pub(crate) fn needs_store(headers: &HeaderMap) -> bool {
    headers.iter().any(|(name, value)| is_selector(name) && value != "false")
}

/// Replaces the headers of a read that the cache can do without, unless a signature covers them.
pub fn translate_selectors(headers: &mut Cow<'_, HeaderMap>) {
    if !needs_store(headers) {
        return;
    }
    let headers = headers.to_mut();
    if headers.get(AUTHORIZATION).is_some_and(|it| it.as_bytes().starts_with(b"SharedKey")) {
        return;
    }
    if let Some(range) = headers.remove(AZURE_RANGE) {
        headers.insert(RANGE, range);
    }
    if !headers.contains_key(AUTHORIZATION) {
        headers.remove(APPENDED_CHECKSUM);
    }
}

/// Whether every range of a stored response gets 416. Azure's SDKs recognise an empty blob by that
/// status.
pub fn refuses_ranges(stored: &ObjectHead) -> bool {
    stored.length == Some(0) && stored.header("x-ms-blob-type").is_some()
}

/// Whether a header describes an error instead of the content. Azure sends its `304` as an error.
pub(crate) fn describes_error(response: &HeaderMap, name: &str) -> bool {
    (AZURE_ERROR == name || CONTENT_TYPE == name) && response.contains_key(AZURE_ERROR)
}
