//! PURE. Tells files from pages by their media type.
//!
//! Invariant: a response without a type, or with one in which applications write about a user, is a page.

use crate::message::hop::HeaderLookup;

/// How the types of styles, scripts and fonts begin.
const CODE_TYPES: [&str; 9] = [
    "text/css",
    "text/javascript",
    "application/javascript",
    "application/x-javascript",
    "application/wasm",
    "font/",
    "application/font-",
    "application/x-font-",
    "application/vnd.ms-fontobject",
];
/// How the types of media begin.
const MEDIA_TYPES: [&str; 4] = ["image/", "video/", "audio/", "text/vtt"];
/// Parts of the types of documents below `application/`.
const DOCUMENT_FORMATS: [&[u8]; 4] = [b"json", b"xml", b"yaml", b"protobuf"];

/// Whether the response is a style, a script or a font.
pub fn is_code(response: &impl HeaderLookup) -> bool {
    CODE_TYPES.iter().any(|start| response.has_type_prefix(start))
}

/// Whether the response is an image, a film or a sound.
pub fn is_media(response: &impl HeaderLookup) -> bool {
    MEDIA_TYPES.iter().any(|start| response.has_type_prefix(start))
}

/// Whether the response is code, an image, a film, a sound or a download.
pub fn is_file(response: &impl HeaderLookup) -> bool {
    let is_download = || {
        let kind = response.value("content-type").unwrap_or_default();
        let mut words = kind.split(|byte| !byte.is_ascii_alphanumeric());
        let is_format = |word: &[u8]| {
            let end = |format: &[u8]| &word[word.len().saturating_sub(format.len())..];
            DOCUMENT_FORMATS.iter().any(|format| end(format).eq_ignore_ascii_case(format))
        };
        (response.has_type_prefix("application/") || response.has_type_prefix("binary/"))
            && !words.any(is_format)
    };
    is_media(response) || is_code(response) || is_download()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;

    #[test]
    fn documents_and_responses_without_a_type_are_pages() {
        let is_file = |kind| is_file(&headers(&format!("content-type: {kind}")));
        for kind in ["Text/CSS; charset=utf-8", "image/svg+xml", "application/pdf", "font/woff2"] {
            assert!(is_file(kind), "{kind}");
        }
        for kind in ["text/html", "text/csv", "application/hal+JSON", "application/x-ndjson", "a"] {
            assert!(!is_file(kind), "{kind}");
        }
        assert!(!super::is_file(&headers("")));
    }
}
