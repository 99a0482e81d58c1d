//! A second implementation of AWS Signature Version 4, independent of Shoal's. It signs clients'
//! requests, and verifies requests at the mock origin.

use sha2::{Digest, Sha256};

use crate::common::ScriptedRequest;

pub(super) const KEY_ID: &str = "akid";
pub(super) const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
const TIME: &str = "20261224T041500Z";
/// The hash of an empty body.
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

fn sha256(bytes: &[u8]) -> Vec<u8> {
    Sha256::digest(bytes).to_vec()
}

/// RFC 2104 for keys of up to 64 bytes.
fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let pad = |byte: u8| -> Vec<u8> {
        (0..64).map(|at| key.get(at).copied().unwrap_or_default() ^ byte).collect()
    };
    let inner = sha256(&[&pad(0x36), text.as_bytes()].concat());
    sha256(&[pad(0x5c), inner].concat())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Percent-decodes and re-encodes a text, as an object store does before it compares signatures.
fn reencode(text: &str, kept: char) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let digits = [rest.next().unwrap(), rest.next().unwrap()];
                u8::from_str_radix(std::str::from_utf8(&digits).unwrap(), 16).unwrap()
            }
            byte => byte,
        });
    }
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || "-_.~".contains(char::from(byte));
    let encode = |byte: u8| {
        if plain(byte) || char::from(byte) == kept {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    bytes.into_iter().map(encode).collect()
}

pub(super) fn hash_payload(body: &str) -> String {
    hex(&sha256(body.as_bytes()))
}

/// The signature with [`SECRET`] of a request without a body.
fn signature(
    request: (&str, &str),
    time_and_scope: (&str, &str),
    signed: &str,
    header: impl Fn(&str) -> String,
) -> String {
    let (method, target) = request;
    let (time, scope) = time_and_scope;
    let hash = if target.contains("X-Amz-") { "UNSIGNED-PAYLOAD" } else { EMPTY };
    compute_signature(SECRET, SignatureInput { method, target, hash, time, scope }, signed, header)
}

/// The parts of a request that a signature covers, besides its headers.
pub(super) struct SignatureInput<'a> {
    pub(super) method: &'a str,
    pub(super) target: &'a str,
    /// The hash of the body.
    pub(super) hash: &'a str,
    pub(super) time: &'a str,
    pub(super) scope: &'a str,
}

pub(super) fn compute_signature(
    secret: &str,
    SignatureInput { method, target, hash, time, scope }: SignatureInput<'_>,
    signed: &str,
    header: impl Fn(&str) -> String,
) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut query: Vec<_> = query
        .split('&')
        .filter(|pair| !pair.is_empty() && !pair.starts_with("X-Amz-Signature="))
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(name, value)| format!("{}={}", reencode(name, '~'), reencode(value, '~')))
        .collect();
    query.sort();
    let lines: String =
        signed.split(';').map(|name| format!("{name}:{}\n", header(name))).collect();
    let request = format!(
        "{method}\n{}\n{}\n{lines}\n{signed}\n{hash}",
        reencode(path, '/'),
        query.join("&")
    );
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(&sha256(request.as_bytes())));
    let key =
        scope.split('/').fold(format!("AWS4{secret}").into_bytes(), |key, part| hmac(&key, part));
    hex(&hmac(&key, &text))
}

/// The headers of a client's request, with a signature that covers them all, as boto3 signs.
pub(super) fn sign(
    method: &str,
    target: &str,
    host: &str,
    headers: &[(&str, &str)],
) -> Vec<(String, String)> {
    let own = [("host", host), ("x-amz-content-sha256", EMPTY), ("x-amz-date", TIME)];
    let mut all: Vec<_> = headers.iter().copied().chain(own).collect();
    all.sort_unstable();
    let signed = all.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let scope = format!("{}/eu-west-1/s3/aws4_request", &TIME[..8]);
    let value = |name: &str| all.iter().find(|(own, _)| *own == name).unwrap().1.to_owned();
    let signature = signature((method, target), (TIME, &scope), &signed, value);
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope}, SignedHeaders={signed}, Signature={signature}"
    );
    let sent = all.into_iter().filter(|(name, _)| *name != "host");
    let sent = sent.map(|(name, value)| (name.to_owned(), value.to_owned()));
    sent.chain([("authorization".to_owned(), authorization)]).collect()
}

/// Returns the path and query of a presigned URL, which needs no headers.
pub(super) fn presign(path: &str, host: &str) -> String {
    let scope = format!("{}/eu-west-1/s3/aws4_request", &TIME[..8]);
    let target = format!(
        "{path}?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={KEY_ID}%2F{}&X-Amz-Date={TIME}&\
         X-Amz-Expires=600&X-Amz-SignedHeaders=host",
        scope.replace('/', "%2F")
    );
    let signature = signature(("GET", &target), (TIME, &scope), "host", |_| host.to_owned());
    format!("{target}&X-Amz-Signature={signature}")
}

/// Whether the request that arrived at the origin has a valid signature.
pub(super) fn is_valid(request: &ScriptedRequest) -> bool {
    let method = request.head.split(' ').next().unwrap().to_ascii_uppercase();
    let header = |name: &str| {
        let lines = request.head.lines().skip(1).filter_map(|line| line.split_once(": "));
        let found = lines.clone().find(|(own, _)| *own == name);
        let value = found.map_or(String::new(), |(_, value)| value.to_owned());
        // The origin keeps heads in lower case.
        if name == "x-amz-date" { value.to_ascii_uppercase() } else { value }
    };
    let target = request.target.as_str();
    if let Some((_, signature_sent)) = target.split_once("X-Amz-Signature=") {
        let scope = format!("{}/eu-west-1/s3/aws4_request", &TIME[..8]);
        return signature((&method, target), (TIME, &scope), "host", header) == signature_sent;
    }
    let authorization = header("authorization");
    let part = |name: &str| {
        let (_, rest) = authorization.split_once(name)?;
        Some(rest.split(',').next()?.to_owned())
    };
    let (Some(credential), Some(signed), Some(sent)) =
        (part("credential="), part("signedheaders="), part("signature="))
    else {
        return false;
    };
    let Some((KEY_ID, scope)) = credential.split_once('/') else { return false };
    // Object stores refuse unsigned `x-amz-` headers.
    let names = request.head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let mut amz_headers = names.map(|(name, _)| name).filter(|name| name.starts_with("x-amz-"));
    let all_signed = amz_headers.all(|name| signed.split(';').any(|own| own == name));
    let time = header("x-amz-date");
    all_signed && signature((&method, target), (&time, scope), &signed, header) == sent
}
