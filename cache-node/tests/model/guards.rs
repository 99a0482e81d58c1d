//! Sites with `signed_urls` or `client_limits`.
//!
//! A client of a signed site signs each request, and repeats it with a forged signature. The history
//! records the signed request without its signature, so all rules of the oracle apply to it. Forged and
//! limited requests are recorded separately, because they must not affect other requests.

use aws_lc_rs::hmac;
use data_encoding::BASE64URL;

use crate::credentials::SECRET_MARK;
use crate::history::{ClientExchange, RunEvents};
use crate::scenario::{Scenario, UpstreamKind};
use crate::wire::WireRequest;
use crate::world::World;

/// The names of the keys that sites list, and of one that they do not.
const KEY_NAMES: [&str; 3] = ["signing-a", "signing-b", "signing-unlisted"];
/// A time in the year 2100.
const FUTURE_S: u128 = 4_102_444_800;

/// Adds the settings to some scenarios. It draws no random number, so the steps of a seed stay the same.
pub(crate) fn add_guards(scenario: &mut Scenario) {
    // Registries cannot have `signed_urls`, and their histories lose the sender of some requests.
    if scenario.kind == UpstreamKind::Registry {
        return;
    }
    let line = match scenario.seed % 23 {
        1..=3 => {
            "signed_urls = { keys = ['signing-a', 'signing-b'], unsigned_prefixes = ['/streams/'] }"
        }
        4 => "client_limits = { requests_per_s = 1, burst_s = 3 }",
        5 => "client_limits = { misses_per_s = 1, burst_s = 2 }",
        6 => "client_limits = { requests_per_s = 1, burst_s = 1, count_only = true }",
        7 => "client_limits = { requests_per_s = 1, burst_s = 1, exempt = ['127.0.0.0/8'] }",
        _ => return,
    };
    scenario.settings.push(line.to_owned());
}

/// The name and content of each key's file.
pub(crate) fn list_key_files() -> [(&'static str, String); 3] {
    KEY_NAMES.map(|name| (name, BASE64URL.encode(derive_key(name).as_bytes())))
}

fn derive_key(name: &str) -> String {
    format!("the key named {name}")
}

/// Signs a request if its site needs that. `serial` selects the form and the key, and makes the
/// signature unique.
pub(crate) fn sign_request(world: &World, request: &WireRequest, serial: u128) -> WireRequest {
    if !world.scenario.sets("signed_urls") {
        return request.clone();
    }
    let key_name = KEY_NAMES[(serial / 3 % 2) as usize];
    let terms = find_valid_terms(world, request, serial);
    add_signature(request, &SignatureTerms { key_name, expires_s: FUTURE_S + serial, ..terms })
}

fn find_valid_terms(world: &World, request: &WireRequest, serial: u128) -> SignatureTerms {
    let directory = format!("{}/", request.path().rsplit_once('/').unwrap().0);
    SignatureTerms::valid(format!("http://{}", world.site_host()), directory, serial)
}

/// The request with a signature that must be refused, if its site needs signatures.
pub(crate) fn forge_request(
    world: &World,
    request: &WireRequest,
    serial: u128,
) -> Option<WireRequest> {
    let valid = find_valid_terms(world, request, serial);
    world.scenario.sets("signed_urls").then(|| match serial / 3 % 5 {
        0 => request.clone(),
        1 => add_signature(request, &SignatureTerms { expires_s: 1_000, ..valid }),
        2 => add_signature(request, &SignatureTerms { key_name: KEY_NAMES[2], ..valid }),
        3 => add_signature(request, &SignatureTerms { base: "http://other.test".into(), ..valid }),
        _ => {
            // The access log must hide the signature.
            let mut forged = request.clone();
            let key = KEY_NAMES[0];
            forged.add_parameter(&format!("Expires=9&KeyName={key}&Signature={SECRET_MARK}"));
            forged
        }
    })
}

/// What a signature covers, and how it is sent.
pub(crate) struct SignatureTerms {
    /// The scheme and the host.
    base: String,
    /// The prefix that the second and third form cover.
    directory: String,
    /// Modulo 3: parameters for one URL, parameters for a prefix, or a cookie.
    form: u128,
    key_name: &'static str,
    expires_s: u128,
}

impl SignatureTerms {
    pub(crate) fn valid(base: String, directory: String, form: u128) -> Self {
        Self { base, directory, form, key_name: KEY_NAMES[0], expires_s: FUTURE_S }
    }
}

pub(crate) fn add_signature(request: &WireRequest, terms: &SignatureTerms) -> WireRequest {
    let SignatureTerms { base, directory, form, key_name, expires_s } = terms;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, derive_key(key_name).as_bytes());
    let sign = |text: &str| BASE64URL.encode(hmac::sign(&key, text.as_bytes()).as_ref());
    let prefix = BASE64URL.encode(format!("{base}{directory}").as_bytes());
    let fields = format!("Expires={expires_s}&KeyName={key_name}");
    let policy = format!("URLPrefix={prefix}&{fields}");
    let mut signed = request.clone();
    match form % 3 {
        0 => {
            signed.add_parameter(&fields);
            let signature = sign(&format!("{base}{}", signed.target));
            signed.add_parameter(&format!("Signature={signature}"));
        }
        1 => signed.add_parameter(&format!("{policy}&Signature={}", sign(&policy))),
        _ => {
            let policy = policy.replace('&', ":");
            let own = format!("Cloud-CDN-Cookie={policy}:Signature={}", sign(&policy));
            signed.headers.append("cookie", &own);
        }
    }
    signed
}

/// Records an exchange in the list whose rules apply to it. A signature never authorises a write.
pub(crate) fn record_exchange(world: &World, events: &mut RunEvents, exchange: ClientExchange) {
    let ClientExchange { request, response, .. } = &exchange;
    if response.reports("too many requests") || response.reports("too many misses") {
        events.limited.push(exchange);
    } else if world.scenario.sets("signed_urls") && request.method == "POST" {
        events.forged.push(exchange);
    } else {
        events.clients.push(exchange);
    }
}
