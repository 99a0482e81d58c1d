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
const AZURE_BLOB_TYPE: &str = "x-ms-blob-type";
/// The MD5 of a whole blob, in Azure's response for a range of it.
const AZURE_BLOB_MD5: &str = "x-ms-blob-content-md5";
const CONTENT_MD5: &str = "content-md5";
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
    // Every hit comes here twice, so most names must fail at their first byte.
    let mut selectors =
        headers.keys().filter(|name| name.as_str().starts_with('x') && is_selector(name));
    selectors.any(|name| headers.get_all(name).iter().any(|value| value != "false"))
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
    stored.length == Some(0) && stored.header(AZURE_BLOB_TYPE).is_some()
}

/// Copies the MD5 of a whole blob to the header in which Azure's SDKs expect it for a range.
pub(super) fn keep_blob_md5(whole: &mut HeaderMap) {
    if whole.contains_key(AZURE_BLOB_TYPE)
        && let Some(md5) = whole.get(CONTENT_MD5).cloned()
    {
        whole.insert(AZURE_BLOB_MD5, md5);
    }
}

/// Gives headers that were derived from a `partial` response the MD5 of the whole blob. The
/// `Content-MD5` of a partial response covers only its range.
pub(crate) fn restore_blob_md5(partial: &HeaderMap, whole: &mut HeaderMap) {
    if let Some(md5) = partial.get(AZURE_BLOB_MD5) {
        whole.insert(CONTENT_MD5, md5.clone());
    }
}

/// Whether a header describes an error instead of the content. Azure sends its `304` as an error.
pub(crate) fn describes_error(response: &HeaderMap, name: &str) -> bool {
    (AZURE_ERROR == name || CONTENT_TYPE == name) && response.contains_key(AZURE_ERROR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caching::parts::{range_response_headers, whole_headers};
    use crate::headers_tests::headers;
    use crate::message::range::remove_digests;

    fn read_md5s(response: &HeaderMap) -> [&str; 2] {
        [CONTENT_MD5, AZURE_BLOB_MD5]
            .map(|it| response.get(it).map_or("", |it| it.to_str().unwrap()))
    }

    #[test]
    fn a_blobs_md5_is_in_the_header_that_azure_would_send() {
        let blob = "x-ms-blob-type: BlockBlob";
        let mut whole = headers(&format!("{blob}|content-md5: all"));
        remove_digests(&mut whole);
        assert_eq!(read_md5s(&whole), ["", "all"]);

        let mut partial = headers(&format!("{blob}|content-md5: range|{AZURE_BLOB_MD5}: all"));
        assert_eq!(read_md5s(&whole_headers(&partial)), ["all", "all"]);
        assert_eq!(read_md5s(&range_response_headers(&partial, &(0..1), 9)), ["", "all"]);
        partial.remove(AZURE_BLOB_MD5);
        assert_eq!(read_md5s(&whole_headers(&partial)), ["", ""]);
    }
}
