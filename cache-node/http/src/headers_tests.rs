//! Headers and stored responses for tests.

use bytes::Bytes;
use http::header::HeaderName;
use http::{HeaderMap, HeaderValue};
use shoal_proto::{Freshness, Header, Labels, ObjectHead, ObjectKey};

/// `"name: value | name: value"`.
pub(crate) fn headers(text: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in text.split('|').filter(|line| !line.trim().is_empty()) {
        let (name, value) = line.split_once(':').unwrap();
        let name: HeaderName = name.trim().parse().unwrap();
        headers.append(name, HeaderValue::from_str(value.trim()).unwrap());
    }
    headers
}

/// The head of a stored response with these headers.
pub(crate) fn stored(lines: &[(&str, &str)]) -> ObjectHead {
    let header = |(name, value): &(&str, &str)| Header {
        name: (*name).into(),
        value: Bytes::copy_from_slice(value.as_bytes()),
    };
    ObjectHead {
        key: ObjectKey::new([0; 32]),
        site: "a".into(),
        status: 200,
        headers: lines.iter().map(header).collect(),
        length: None,
        chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
        freshness: Freshness::default(),
        fence_position: 0,
        labels: Labels::default(),
    }
}
