//! PURE. Joins a private key with its certificate chain.
//!
//! Decided: the public key identifies the leaf certificate, so a chain may have any order. The
//! certificate's version and extensions are left to the other side, which verifies it.

use std::sync::Arc;

use rustls::sign::{CertifiedKey, SigningKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;

use super::{lifetime, provider};

/// Why a chain and a key cannot be used. The message follows the names of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainFault {
    /// The key's algorithm or size is not supported.
    #[error("cannot be used: the key is not {}", SUPPORTED_KEYS)]
    UnsupportedKey,
    /// The chain is empty, or has a section that is not X.509.
    #[error("cannot be used: a certificate is damaged")]
    Damaged,
    /// No certificate of the chain matches the key.
    #[error("do not belong together")]
    Mismatch,
}

pub(super) const SUPPORTED_KEYS: &str =
    "RSA (2048 to 8192 bits), ECDSA (P-256, P-384, P-521) or Ed25519";
/// Most issuers that are put in order; further certificates keep their order.
const ORDERED_ISSUERS_MAX: usize = 8;

/// Returns the key with its certificate, followed by the issuers and any other certificates.
///
/// # Errors
/// When the key is not supported, or no certificate matches it.
pub fn certify_key(
    mut chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, ChainFault> {
    let (key, public) = load_key(key).ok_or(ChainFault::UnsupportedKey)?;
    let own = chain.iter().position(|it| read_public_key(it).as_ref() == Some(&public));
    let Some(own) = own else {
        let is_damaged = chain.is_empty() || chain.iter().any(|it| parse_x509(it).is_none());
        return Err(if is_damaged { ChainFault::Damaged } else { ChainFault::Mismatch });
    };
    let mut ordered = vec![chain.remove(own)];
    for _ in 0..ORDERED_ISSUERS_MAX {
        let Some(issuer) = ordered.last().and_then(|last| find_issuer(last, &chain)) else { break };
        ordered.push(chain.remove(issuer));
    }
    ordered.extend(chain);
    Ok(CertifiedKey::new(ordered, key))
}

fn find_issuer(certificate: &[u8], others: &[CertificateDer<'_>]) -> Option<usize> {
    let parsed = parse_x509(certificate)?;
    let issuer = parsed.issuer().as_raw();
    others.iter().position(|it| parse_x509(it).is_some_and(|it| it.subject().as_raw() == issuer))
}

/// When both the first certificate and its direct issuer are valid, in Unix seconds. Higher
/// certificates are ignored: clients bypass an expired cross-signature with a root of their own.
pub(super) fn read_chain_lifetime(chain: &[CertificateDer<'_>]) -> Option<(i64, i64)> {
    let (leaf, others) = chain.split_first()?;
    let own = lifetime(leaf)?;
    let name = read_issued_names(leaf).map(|(_, issuer)| issuer);
    let issuers = others.iter().filter(|der| {
        parse_x509(der).is_some_and(|it| Some(it.subject().as_raw()) == name.as_deref())
    });
    let issuer = issuers.filter_map(lifetime).max_by_key(|(_, to_s)| *to_s).unwrap_or(own);
    Some((own.0.max(issuer.0), own.1.min(issuer.1)))
}

/// A certificate's subject and issuer, DER; `None` if it is its own issuer.
pub(super) fn read_issued_names(certificate: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let parsed = parse_x509(certificate)?;
    let names = (parsed.subject().as_raw().to_vec(), parsed.issuer().as_raw().to_vec());
    (names.0 != names.1).then_some(names)
}

/// Returns a supported key, and its public key in the form of [`read_public_key`].
pub(super) fn load_key(key: PrivateKeyDer<'static>) -> Option<(Arc<dyn SigningKey>, Vec<u8>)> {
    let key = provider().key_provider.load_private_key(key).ok()?;
    let public = key.public_key()?.to_vec();
    Some((key, public))
}

/// A certificate's `SubjectPublicKeyInfo`, DER.
pub(super) fn read_public_key(certificate: &[u8]) -> Option<Vec<u8>> {
    parse_x509(certificate).map(|parsed| parsed.public_key().raw.to_vec())
}

/// Parses a certificate of any version.
pub(super) fn parse_x509(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(certificate).ok().map(|(_, parsed)| parsed)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

    use super::*;

    #[test]
    fn a_chain_in_any_order_starts_with_the_certificate_of_the_key() {
        let parties = ["host", "intermediate", "root"].map(|name| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            (params, KeyPair::generate().unwrap())
        });
        let chain = [(0_usize, 1_usize), (1, 2), (2, 2)].map(|(own, issuer)| {
            let issuer = Issuer::from_params(&parties[issuer].0, &parties[issuer].1);
            parties[own].0.signed_by(&parties[own].1, &issuer).unwrap().der().clone()
        });
        let certify = |order: &[usize]| {
            let key = PrivateKeyDer::Pkcs8(parties[0].1.serialize_der().into());
            certify_key(order.iter().map(|at| chain[*at].clone()).collect(), key)
        };
        for order in [[0, 1, 2], [0, 2, 1], [2, 1, 0], [1, 0, 2]] {
            assert_eq!(certify(&order).unwrap().cert, chain, "{order:?}");
        }
        assert_eq!(certify(&[1, 2]).unwrap_err(), ChainFault::Mismatch);
        assert_eq!(certify(&[]).unwrap_err(), ChainFault::Damaged);
    }
}
