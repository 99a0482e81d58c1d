//! Decodes compressed bodies. The model test includes this file too.

use std::io::Read;

/// The longest decoded body in zstd, in bytes.
const ZSTD_BYTES_MAX: usize = 4 << 20;

/// The body without its `Content-Encoding`; `None` if it is not in that coding.
pub(crate) fn decode_body(coding: &str, packed: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    let length = match coding {
        "gzip" => flate2::read::GzDecoder::new(packed).read_to_end(&mut body).ok()?,
        "br" => brotli::Decompressor::new(packed, 4096).read_to_end(&mut body).ok()?,
        "zstd" => {
            body = vec![0; ZSTD_BYTES_MAX];
            zstd_safe::decompress(body.as_mut_slice(), packed).ok()?
        }
        _ => return None,
    };
    body.truncate(length);
    Some(body)
}
