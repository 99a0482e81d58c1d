//! Variants: which requests a stored response answers, and the keys of other variants.

use bytes::Bytes;
use shoal_proto::{Freshness, Labels};

use super::*;
use crate::headers_tests::headers;

const SECRET: [u8; 32] = [7; 32];
const URL: ObjectKey = ObjectKey::new([1; 32]);

fn stored(vary: &[&str], request: &str) -> ObjectHead {
    let line = |value: &&str| Header {
        name: "vary".into(),
        value: Bytes::copy_from_slice(value.as_bytes()),
    };
    let lines = vary.iter().map(line).collect();
    ObjectHead {
        key: URL,
        site: "docs".into(),
        status: 200,
        headers: marked(lines, &SECRET, &headers(request)),
        length: None,
        chunk_size: 256 * 1024,
        freshness: Freshness::default(),
        fence_position: 0,
        labels: Labels::default(),
    }
}

fn answers(vary: &str, first: &str, then: &str) -> bool {
    selects(&stored(&[vary], first), &SECRET, &headers(then))
}

#[test]
fn named_headers_have_to_be_the_same() {
    for (first, then, same) in [
        ("a: 1", "a: 1", true),
        ("a: 1 | other: 2", "a: 1 | other: 3", true),
        ("", "", true),
        ("a: 1", "a: 2", false),
        ("a: 1", "", false),
        ("", "a: 1", false),
        ("a:", "", false),
        ("a: X", "a: x", false),
        ("a: 1 | b: 2", "a: 1", false),
        ("a: 1 | b: 2", "b: 2 | a: 1", true),
    ] {
        assert_eq!(answers("A, b", first, then), same, "{first} then {then}");
    }
    assert!(selects(&stored(&[], "a: 1"), &SECRET, &headers("a: 2")), "it does not vary");
    assert!(
        selects(&stored(&["", ","], "a: 1"), &SECRET, &headers("a: 2")),
        "an empty Vary does not vary either"
    );
}

#[test]
fn vary_star_matches_no_request() {
    for vary in [&["*"][..], &["a, *"], &["*, a"], &[",*"], &["*,*"], &["a", "*"], &["a b"]] {
        assert!(!selects(&stored(vary, "a: 1"), &SECRET, &headers("a: 1")), "{vary:?}");
        let mut response = HeaderMap::new();
        for line in vary {
            response.append("vary", HeaderValue::from_str(line).unwrap());
        }
        assert!(is_unbounded(&response), "{vary:?}");
    }
    assert!(!is_unbounded(&headers("vary: accept-encoding, ,x | vary: Origin")));
    let many = (0..=NAMES_MAX).map(|n| format!("x-{n},")).collect::<String>();
    assert!(is_unbounded(&headers(&format!("vary: {many}"))));
}

#[test]
fn equivalent_header_values_select_the_same_variant() {
    for (vary, first, then, same) in [
        ("a", "a: 1, 2", "a: 1 | a: 2", true),
        ("a", "a: 1,2", "a:  1 ,\t2 ", true),
        ("a", "a: 2,1", "a: 1,2", false),
        ("a", "a: \"1, 2\"", "a: \"1,2\"", false),
        ("accept-encoding", "accept-encoding: gzip, br", "accept-encoding: BR,gzip", true),
        ("accept-encoding", "accept-encoding: gzip;q=1", "accept-encoding: gzip; q=1", true),
        ("accept-language", "accept-language: en, de", "accept-language: eN,De", true),
        ("accept-language", "accept-language: en, de", "accept-language: de, en", false),
        ("cookie", "cookie: a=1, b", "cookie: a=1,b", false),
    ] {
        assert_eq!(answers(vary, first, then), same, "{first} then {then}");
    }
}

#[test]
fn variants_have_keys_of_their_own() {
    let first = stored(&["a"], "a: 1");
    let variant_key =
        |url: &ObjectKey, request: &str| key(&SECRET, url, &first, &headers(request)).unwrap();
    assert_eq!(variant_key(&URL, "a: 2"), variant_key(&URL, "a:  2 | b: 3"));
    assert_ne!(variant_key(&URL, "a: 2"), variant_key(&URL, "a: 3"));
    assert_ne!(variant_key(&URL, "a: 2"), variant_key(&ObjectKey::new([2; 32]), "a: 2"));
    assert_ne!(variant_key(&URL, ""), URL);
    let both = stored(&["a, b"], "a: 1");
    assert_ne!(key(&SECRET, &URL, &both, &headers("a: 2")), Some(variant_key(&URL, "a: 2")));
    assert_eq!(key(&SECRET, &URL, &stored(&["*"], ""), &headers("")), None);
}

#[test]
fn mark_depends_on_the_secret_and_replaces_the_old_one() {
    let head = stored(&["a"], "a: secret");
    let mark = head.header(VARIANT_HEADER).unwrap().clone();
    assert!(!String::from_utf8_lossy(&mark).contains("secret"));
    assert!(!selects(&head, &[8; 32], &headers("a: secret")));
    let again = marked(head.headers, &SECRET, &headers("a: 2"));
    let marks: Vec<_> = again.iter().filter(|header| header.name == VARIANT_HEADER).collect();
    assert_eq!(marks.len(), 1);
    assert_ne!(marks[0].value, mark);
}

/// Simulates a cluster's store in front of an origin that compresses whenever it can.
struct CompressingOrigin {
    produces: &'static [&'static str],
    vary: &'static str,
    stored: std::collections::HashMap<ObjectKey, ObjectHead>,
    requests: usize,
}

impl CompressingOrigin {
    fn new(produces: &'static [&'static str]) -> Self {
        Self { produces, vary: "accept-encoding", stored: Default::default(), requests: 0 }
    }

    /// The response that a client gets on the read path; `None` if it is passed through.
    fn get(&mut self, request: &str) -> Option<ObjectHead> {
        let request = headers(request);
        let mut at = URL;
        for _ in 0..4 {
            let Some(head) = self.stored.get(&at) else {
                return Some(self.fetch(at, &request));
            };
            if selects(head, &SECRET, &request) {
                return Some(head.clone());
            }
            at = key(&SECRET, &URL, head, &request).filter(|next| *next != at)?;
        }
        None
    }

    fn fetch(&mut self, at: ObjectKey, request: &HeaderMap) -> ObjectHead {
        self.requests += 1;
        let named = |coding: &&&str| {
            request.contains_key(ACCEPT_ENCODING) && codings::accepts(request, coding.as_bytes())
        };
        let header =
            |name: &str, value: &str| Header { name: name.into(), value: value.to_owned().into() };
        let coding = self.produces.iter().find(named);
        let mut lines = vec![header("vary", self.vary)];
        lines.extend(coding.map(|coding| header("content-encoding", coding)));
        let headers = marked(lines, &SECRET, request);
        let head = ObjectHead { key: at, headers, ..stored(&[], "") };
        self.stored.insert(at, head.clone());
        head
    }
}

const KINDS: [&str; 12] = [
    "",
    "accept-encoding: gzip",
    "accept-encoding: gzip, deflate",
    "accept-encoding: gzip, deflate, br",
    "accept-encoding: gzip, deflate, br, zstd",
    "accept-encoding: br",
    "accept-encoding: identity",
    "accept-encoding:",
    "accept-encoding: deflate, gzip;q=0",
    "accept-encoding: gzip;q=1.0, *;q=0.5",
    "accept-encoding: zstd, identity;q=0.5",
    "accept-encoding: x-gzip",
];

#[test]
fn an_origin_is_asked_once_for_each_encoding_it_produces() {
    let mut seed = 1_u64;
    for produces in [&[][..], &["gzip"], &["br", "gzip"], &["gzip", "br"]] {
        for _ in 0..500 {
            let mut origin = CompressingOrigin::new(produces);
            let mut order = Vec::new();
            for _ in 0..40 {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let kind = KINDS[(seed >> 33) as usize % KINDS.len()];
                order.push(kind);
                let got = origin.get(kind).unwrap_or_else(|| panic!("{order:?} passes"));
                let encoding = got.header("content-encoding").map_or(&b""[..], |e| e.as_ref());
                let request = headers(kind);
                assert!(codings::accepts(&request, encoding), "{kind} gets {encoding:?}");
                let silent = request.get(ACCEPT_ENCODING).is_none();
                assert!(!silent || encoding.is_empty(), "the client did not request {encoding:?}");
            }
            // If the origin compresses nothing, one more request is needed to find that out.
            let most = (produces.len() + 1).max(2);
            assert!(
                origin.requests <= most,
                "{} times for {produces:?}: {order:?}",
                origin.requests
            );
        }
    }
}

#[test]
fn other_vary_headers_select_together_with_the_encoding() {
    let mut origin =
        CompressingOrigin { vary: "Accept-Encoding, Origin", ..CompressingOrigin::new(&["gzip"]) };
    let mut count_requests = |request: &str| {
        origin.get(request).unwrap();
        origin.requests
    };
    assert_eq!(count_requests("accept-encoding: gzip | origin: a"), 1);
    assert_eq!(count_requests("accept-encoding: gzip, br | origin: a"), 1);
    assert_eq!(count_requests("accept-encoding: gzip, br | origin: b"), 2);
    assert_eq!(count_requests("accept-encoding: gzip | origin: b"), 2);
    assert_eq!(count_requests("accept-encoding: gzip"), 3, "no Origin: a new variant");
    assert_eq!(count_requests("origin: b"), 4);
}

#[test]
fn variants_of_release_0_1_are_found_by_their_single_mark() {
    let names = [ACCEPT_ENCODING];
    let request = headers("accept-encoding: gzip, br");
    let mut head = stored(&["accept-encoding"], "accept-encoding: gzip, br");
    head.headers.truncate(2);
    let expected = mark(&SECRET, &names, &request).to_hex();
    assert_eq!(
        head.header(VARIANT_HEADER).unwrap().as_ref(),
        expected.as_bytes(),
        "release 0.1 reads the same mark"
    );
    assert!(selects(&head, &SECRET, &request) && selects(&head, &SECRET, &headers("")));
    let other = headers("accept-encoding: gzip");
    assert!(!selects(&head, &SECRET, &other), "the origin may not have been asked with gzip");
    let exact = variant(&SECRET, &URL, b"shoal variant v1", b"", mark(&SECRET, &names, &other));
    assert_eq!(key(&SECRET, &URL, &head, &other), Some(exact));
}

#[test]
fn validation_without_gzip_keeps_the_gzip_mark() {
    let first = stored(&["accept-encoding"], "accept-encoding: gzip");
    let validated = marked(first.headers, &SECRET, &headers(""));
    let head = ObjectHead { headers: validated, ..stored(&[], "") };
    assert!(selects(&head, &SECRET, &headers("accept-encoding: gzip, br")));
}

#[test]
fn clients_that_a_guests_copy_excludes_can_share_another() {
    let first = stored(&["accept", LOGIN_HEADERS], "");
    let find_key = |other: &ObjectHead, request| key(&SECRET, &URL, other, &headers(request));
    let shared = find_key(&first, "cookie: _ga=1").unwrap();
    assert_eq!(find_key(&first, "cookie: _ga=2"), Some(shared));
    assert_ne!(find_key(&first, "accept: a/b"), Some(shared));
    let second = ObjectHead { key: shared, ..stored(&[LOGIN_HEADERS], "cookie: _ga=1") };
    assert_ne!(find_key(&second, "cookie: _ga=2"), Some(shared));
}
