//! The cluster's own certificate authority: issues members' certificates with the names that
//! members verify, and decides when to renew them. The authority itself is valid for ten years;
//! `plan::authority` decides when to replace it.

use rcgen::{CertificateParams, Issuer, KeyPair};
use shoal_base::tls::issuing::{self, AUTHORITY_VALID_S};

use crate::own_ca::OwnCa;

/// An authority's certificate and key, PEM.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Authority {
    /// The certificate.
    pub cert: String,
    /// The key.
    pub key: String,
}

/// A member's certificate and key, PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedCert {
    /// The certificate, followed by the authority's certificate, for clients that trust only a
    /// parent CA.
    pub cert: String,
    /// The key.
    pub key: String,
    /// When to replace the certificate, in Unix seconds.
    pub renew_at_s: i64,
}

/// How long certificates are valid, and when they are renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertLifetime {
    /// Their validity, in seconds.
    pub valid_s: i64,
    /// How long before expiry they are renewed, in seconds.
    pub renew_before_s: i64,
}

/// Creates an authority for the cluster `cluster_id`.
///
/// # Errors
/// When no key or certificate can be created.
pub fn create_authority(now_s: i64, cluster_id: &str) -> Result<Authority, rcgen::Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let cert = authority_params(cluster_id, now_s, AUTHORITY_VALID_S).self_signed(&key)?.pem();
    Ok(Authority { cert, key: key.serialize_pem() })
}

/// Creates an authority for the cluster `cluster_id`, signed by the user's own CA. It expires no
/// later than that CA.
///
/// # Errors
/// When no key or certificate can be created.
pub fn create_signed_authority(
    now_s: i64,
    cluster_id: &str,
    by: &OwnCa,
) -> Result<Authority, rcgen::Error> {
    let valid_s = AUTHORITY_VALID_S.min(by.expires_s - now_s);
    let mut params = authority_params(cluster_id, now_s, valid_s);
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let cert = params.signed_by(&key, &by.issuer)?.pem();
    Ok(Authority { cert, key: key.serialize_pem() })
}

/// Issues a certificate for the member `name` of the cluster `cluster_id`.
///
/// # Errors
/// When the authority's key cannot be read, or a certificate cannot contain the name.
pub fn issue(
    now_s: i64,
    authority: &Authority,
    cluster_id: &str,
    name: &str,
    terms: CertLifetime,
) -> Result<IssuedCert, rcgen::Error> {
    // The library's own message may quote the key.
    let issuer_key = KeyPair::from_pem(&authority.key);
    let issuer_key = issuer_key.map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
    let issuer = Issuer::new(authority_params(cluster_id, now_s, AUTHORITY_VALID_S), issuer_key);
    let params = issuing::member_params(name, now_s, terms.valid_s)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let cert = params.signed_by(&key, &issuer)?.pem() + &authority.cert;
    let renew_at_s = now_s + (terms.valid_s - terms.renew_before_s).max(0);
    Ok(IssuedCert { cert, key: key.serialize_pem(), renew_at_s })
}

fn authority_params(cluster_id: &str, now_s: i64, valid_s: i64) -> CertificateParams {
    issuing::authority_params(&format!("Shoal CA of {cluster_id}"), now_s, valid_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_S: i64 = 1_790_000_000;
    const LIFETIME: CertLifetime =
        CertLifetime { valid_s: 90 * 86_400, renew_before_s: 30 * 86_400 };

    #[test]
    fn certificate_is_renewed_before_it_expires() {
        let ca = create_authority(NOW_S, "default.demo").unwrap();
        let issued = issue(NOW_S, &ca, "default.demo", "demo-super-x", LIFETIME).unwrap();
        assert_eq!(issued.renew_at_s, NOW_S + 60 * 86_400);
        assert!(issued.cert.starts_with("-----BEGIN CERTIFICATE-----"));
        let again = issue(NOW_S, &ca, "default.demo", "demo-super-x", LIFETIME).unwrap();
        assert_ne!(issued.key, again.key, "every certificate has a key of its own");
    }

    #[test]
    fn a_broken_authority_is_an_error() {
        let broken = Authority { cert: String::new(), key: "nonsense".to_owned() };
        assert!(issue(NOW_S, &broken, "default.demo", "a", LIFETIME).is_err());
    }
}
