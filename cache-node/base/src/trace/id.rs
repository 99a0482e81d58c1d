//! PURE. Request ids: taken from the client if valid, otherwise generated.

use std::sync::atomic::{AtomicU64, Ordering};

use http::{HeaderMap, HeaderName, HeaderValue};

/// The header with the request id.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// Longest id that is taken from a client, in bytes.
pub const REQUEST_ID_BYTES_MAX: usize = 128;

/// The client's request id, if it sent exactly one and that is safe for logs and messages.
pub fn client_request_id(headers: &HeaderMap) -> Option<HeaderValue> {
    // Most requests have none: return after a single lookup.
    let id = headers.get(REQUEST_ID)?;
    let alone = headers.get_all(REQUEST_ID).iter().nth(1).is_none();
    if alone { checked(id.clone()) } else { None }
}

/// Accepts ids made of the characters of UUIDs, hexadecimal and base64, which are safe for logs and
/// messages.
pub(super) fn checked(id: HeaderValue) -> Option<HeaderValue> {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.+/=".contains(byte);
    let bytes = id.as_bytes();
    let is_valid = (1..=REQUEST_ID_BYTES_MAX).contains(&bytes.len()) && bytes.iter().all(plain);
    is_valid.then_some(id)
}

/// Generates request ids that are unique across processes.
#[derive(Debug)]
pub struct RequestIds {
    /// A random number for this process.
    seed: u64,
    counter: AtomicU64,
}

impl RequestIds {
    /// Creates the generator from a random number for this process.
    pub fn new(seed: u64) -> Self {
        Self { seed, counter: AtomicU64::new(seed.rotate_left(32)) }
    }

    /// Generates an id of 32 hexadecimal digits that does not reveal how many came before.
    pub fn next(&self) -> HeaderValue {
        let count = self.counter.fetch_add(GOLDEN, Ordering::Relaxed);
        let number = (u128::from(mix(self.seed)) << 64) | u128::from(mix(count));
        let digit = |at: usize| b"0123456789abcdef"[(number >> (124 - 4 * at)) as usize % 16];
        let text: [u8; 32] = std::array::from_fn(digit);
        // Hexadecimal digits are always a valid header value.
        HeaderValue::from_bytes(&text).unwrap_or_else(|_| HeaderValue::from_static("0"))
    }
}

/// An odd step, so that the counter visits every number before it repeats.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The finaliser of SplitMix64, a bijection.
fn mix(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ids_of_clients_are_short_and_plain() {
        let request_id = |sent: &[&[u8]]| {
            let mut headers = HeaderMap::new();
            for value in sent {
                headers.append(REQUEST_ID, HeaderValue::from_bytes(value).unwrap());
            }
            client_request_id(&headers)
        };
        for right in ["5b1f1d3e-0c1a-4a87-8f10-3c2f6a3c9d11", "Zm9v+/==", "a", &"a".repeat(128)] {
            assert_eq!(request_id(&[right.as_bytes()]).unwrap(), right);
        }
        let long = "a".repeat(129);
        for wrong in ["", "a b", "a\tb", "\"a\"", "a{b}", "a%0a", "a?b", &long] {
            assert_eq!(request_id(&[wrong.as_bytes()]), None, "{wrong}");
        }
        assert_eq!(request_id(&[b"\xff"]), None);
        assert_eq!(request_id(&[b"a", b"b"]), None, "duplicate ids are ignored");
        assert_eq!(request_id(&[]), None);
    }

    #[test]
    fn generated_ids_are_distinct_and_valid() {
        let ids = RequestIds::new(7);
        let others = RequestIds::new(8);
        let made: BTreeSet<_> = (0..1_000)
            .flat_map(|_| [ids.next(), others.next()])
            .map(|id| id.as_bytes().to_vec())
            .collect();
        assert_eq!(made.len(), 2_000);
        assert!(made.iter().all(|id| id.len() == 32));
        assert!(checked(ids.next()).is_some());
    }
}
