//! PURE. Parses the sections of PEM files (RFC 7468) and locates faults by line and kind.
//!
//! The PEM library treats a file with a single bad line as empty, or quotes that line.

use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::SecretFault;

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
/// Longest label, such as "ENCRYPTED PRIVATE KEY", in bytes.
const LABEL_BYTES_MAX: usize = 40;

/// A fault, with its line if known.
type LocatedFault = (Option<usize>, SecretFault);

/// One section, from its `BEGIN` line to its `END` line.
struct Section<'a> {
    line: usize,
    label: &'a [u8],
    text: &'a [u8],
}

/// Parses all certificates; there is at least one.
pub(super) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, LocatedFault> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(section) = next_section(bytes, &mut at)? {
        if section.label == b"CERTIFICATE" {
            let der = CertificateDer::from_pem_slice(section.text);
            let der = der.map_err(|_| (Some(section.line), SecretFault::Base64))?;
            check_length(&der).ok_or((Some(section.line), SecretFault::Short))?;
            found.push(der);
        }
    }
    if found.is_empty() {
        Err((None, classify_missing_section(bytes, SecretFault::NoCertificate)))
    } else {
        Ok(found)
    }
}

/// Parses the first private key.
pub(super) fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, LocatedFault> {
    let mut at = 0;
    while let Some(section) = next_section(bytes, &mut at)? {
        if section.label == b"ENCRYPTED PRIVATE KEY" {
            return Err((Some(section.line), SecretFault::Encrypted));
        }
        if section.label.ends_with(b"PRIVATE KEY") {
            let der = match PrivateKeyDer::from_pem_slice(section.text) {
                Ok(der) => der,
                // A kind of key that TLS does not use.
                Err(pem::Error::NoItemsFound) => continue,
                Err(_) => return Err((Some(section.line), SecretFault::Base64)),
            };
            check_length(der.secret_der()).ok_or((Some(section.line), SecretFault::Short))?;
            return Ok(der);
        }
    }
    Err((None, classify_missing_section(bytes, SecretFault::NoKey)))
}

/// Classifies a file without the wanted section; `missing` if it has others.
fn classify_missing_section(bytes: &[u8], missing: SecretFault) -> SecretFault {
    let is_text = std::str::from_utf8(bytes).is_ok_and(|text| !text.contains('\0'));
    match next_section(bytes, &mut 0) {
        Ok(Some(_)) => missing,
        _ if bytes.trim_ascii().is_empty() => SecretFault::Empty,
        _ if is_text => SecretFault::NoPem,
        _ => SecretFault::Binary,
    }
}

/// Checks that the length of DER data matches its first element (X.690, section 8.1.3).
fn check_length(der: &[u8]) -> Option<()> {
    let (first, rest) = der.get(1..)?.split_first()?;
    let content = match first {
        0..=127 => usize::from(*first),
        count => {
            let count = usize::from(count & 0x7f);
            let length = rest.get(..count)?;
            if count > 4 {
                return None;
            }
            length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)) + count
        }
    };
    (rest.len() == content).then_some(())
}

/// Finds the first section that begins at `at` or later, and advances `at` past it. Lines end with
/// LF, CR LF or CR.
fn next_section<'a>(bytes: &'a [u8], at: &mut usize) -> Result<Option<Section<'a>>, LocatedFault> {
    let end = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let number = |at: usize| bytes[..at].iter().filter(|byte| **byte == end).count() + 1;
    let mut open: Option<(usize, &[u8])> = None;
    while let Some(rest) = bytes.get(*at..).filter(|rest| !rest.is_empty()) {
        let start = *at;
        let line = rest.split(|byte| matches!(byte, b'\n' | b'\r')).next().unwrap_or_default();
        *at += line.len() + 1;
        match (line.strip_prefix(BEGIN), open) {
            (Some(_), Some((first, _))) => return Err((Some(number(first)), SecretFault::NoEnd)),
            (Some(after), None) => {
                let label = label(after).ok_or((Some(number(start)), SecretFault::LineBreaks))?;
                open = Some((start, label));
            }
            (None, None) => {
                if line.windows(BEGIN.len()).any(|window| window == BEGIN) {
                    return Err((Some(number(start)), SecretFault::Indented));
                }
            }
            (None, Some((first, label))) => {
                let Some(after) = line.strip_prefix(END) else {
                    check_line(label, line).map_err(|fault| (Some(number(start)), fault))?;
                    continue;
                };
                if after.windows(BEGIN.len()).any(|window| window == BEGIN) {
                    return Err((Some(number(start)), SecretFault::Joined));
                }
                if after.strip_prefix(label).is_none_or(|rest| rest.trim_ascii_end() != DASHES) {
                    return Err((Some(number(first)), SecretFault::NoEnd));
                }
                let text = &bytes[first..start + line.len()];
                return Ok(Some(Section { line: number(first), label, text }));
            }
        }
    }
    open.map_or(Ok(None), |(first, _)| Err((Some(number(first)), SecretFault::NoEnd)))
}

/// Parses the label after `BEGIN`; `None` if text follows on the same line.
fn label(after: &[u8]) -> Option<&[u8]> {
    let label = after.trim_ascii_end().strip_suffix(DASHES)?;
    let plain = |byte: &u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || *byte == b' ';
    (label.len() <= LABEL_BYTES_MAX && label.iter().all(plain)).then_some(label)
}

/// Checks a line within a section. Sections that are not used may contain anything.
fn check_line(label: &[u8], line: &[u8]) -> Result<(), SecretFault> {
    if label != b"CERTIFICATE" && !label.ends_with(b"PRIVATE KEY") {
        return Ok(());
    }
    if line.starts_with(b"Proc-Type:") {
        return Err(SecretFault::Encrypted);
    }
    let base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=".contains(byte);
    if line.trim_ascii().iter().all(base64) { Ok(()) } else { Err(SecretFault::Base64) }
}
