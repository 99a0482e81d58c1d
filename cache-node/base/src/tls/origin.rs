//! PURE. Verifies the certificates of origins, and explains refusals.
//!
//! Decided: an origin may present a trust anchor itself, even one that is marked as a CA, as those
//! of `openssl req -x509` are. The handshake proves that it has the anchor's key, with which it
//! could issue itself any certificate. That does not hold for an anchor with name constraints.
//!
//! Invariant: name, validity, purpose and the handshake's signature are always checked. A common
//! name never counts as a host name (RFC 9525, section 2).

use std::error::Error;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::chain::parse_x509;
use super::{CertificateFault, lifetime, provider};

/// Accepts certificates that a trust anchor has issued, and the anchors themselves.
#[derive(Debug)]
pub struct OriginVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl OriginVerifier {
    /// Trusts `roots`. If there are none, every certificate is refused.
    pub fn new(roots: Arc<RootCertStore>) -> Self {
        Self { roots, algorithms: provider().signature_verification_algorithms }
    }

    fn is_anchor(&self, leaf: &CertificateDer<'_>) -> bool {
        webpki::anchor_from_trusted_cert(leaf).is_ok_and(|anchor| {
            anchor.name_constraints.is_none() && self.roots.roots.contains(&anchor.to_owned())
        })
    }

    fn check_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let all = self.algorithms.all;
        if self.is_anchor(leaf) {
            check_validity_and_purpose(leaf, now)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, issuers, now, all)?;
        }
        verify_server_name(&parsed, name)
    }
}

impl ServerCertVerifier for OriginVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Err(error) = self.check_certificate(leaf, issuers, name, now) else {
            return Ok(ServerCertVerified::assertion());
        };
        let Some(cause) = explain_refusal(&error, leaf, name) else { return Err(error) };
        let message: Box<dyn Error + Send + Sync> = cause.into();
        Err(rustls::Error::Other(OtherError(message.into())))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn check_validity_and_purpose(
    leaf: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let (from_s, to_s) = lifetime(leaf).ok_or(CertificateError::BadEncoding)?;
    let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let parsed = parse_x509(leaf).ok_or(CertificateError::BadEncoding)?;
    let usage = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if now_s < from_s {
        Err(CertificateError::NotValidYet)
    } else if now_s > to_s {
        Err(CertificateError::Expired)
    } else if usage.is_some_and(|usage| !usage.value.server_auth) {
        Err(CertificateError::InvalidPurpose)
    } else {
        Ok(())
    }
}

/// Returns the cause and the remedy; `None` if nothing can be added to `error`.
fn explain_refusal(error: &rustls::Error, leaf: &[u8], name: &ServerName<'_>) -> Option<String> {
    let rustls::Error::InvalidCertificate(error) = error else { return None };
    let parsed = parse_x509(leaf)?;
    let kind = if matches!(name, ServerName::IpAddress(_)) { "IP" } else { "DNS" };
    let issue = format!(
        "issue it again, for example with `openssl req -x509 -newkey rsa:2048 -nodes -days 365 \
         -subj /CN=origin -addext subjectAltName={kind}:{} -addext basicConstraints=CA:FALSE \
         -keyout origin.key -out origin.pem`, and name origin.pem in origin_tls.ca",
        name.to_str()
    );
    let has_no_names = matches!(parsed.subject_alternative_name(), Ok(None));
    let is_self_signed = parsed.subject().as_raw() == parsed.issuer().as_raw();
    let is_constrained = matches!(parsed.name_constraints(), Ok(Some(_)));
    let is_refused_as_ca = matches!(error, CertificateError::Other(other)
        if other.0.downcast_ref::<webpki::Error>() == Some(&webpki::Error::CaUsedAsEndEntity));
    let fault = CertificateFault::from_error(error);
    let is_unknown = fault == CertificateFault::Authority || is_refused_as_ca;
    let is_unsupported = matches!(
        error,
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
    );
    let cause = match fault {
        _ if has_no_names => {
            format!("has no subjectAltName, and a common name does not identify a host; {issue}")
        }
        _ if is_unknown && is_self_signed && !is_constrained => {
            "is self-signed and not trusted; name a copy of it in origin_tls.ca".to_owned()
        }
        _ if is_unsupported => "is from a CA with an unsupported key or hash, such as Ed448 or \
                                SHA-1; use a CA with RSA, P-256 or P-384 and SHA-256, or name \
                                the origin's own certificate in origin_tls.ca"
            .to_owned(),
        _ if is_refused_as_ca => format!("is marked as a CA; {issue}"),
        CertificateFault::Authority => "is from an unknown CA; name the CA's certificate in \
                                        origin_tls.ca, or let the origin send its whole chain"
            .to_owned(),
        CertificateFault::Name => {
            format!("is for another host ({error}); set origin_tls.server_name, or {issue}")
        }
        CertificateFault::Dates => {
            format!("is not valid now ({error}); renew it, or correct this machine's clock")
        }
        CertificateFault::Purpose => format!("is not for servers ({error}); {issue}"),
        _ => return None,
    };
    Some(format!("the origin's certificate {cause}"))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, GeneralSubtree, IsCa, KeyPair};
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, ServerConfig};
    use rustls_pki_types::PrivateKeyDer;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::tls::chain::load_key;

    /// A self-signed certificate for `a.test` that is marked as a CA.
    fn issue(key: &KeyPair, change: fn(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        params.self_signed(key).unwrap().der().clone()
    }

    /// Asserts the outcome of a handshake in both versions of TLS.
    async fn assert_handshake(
        trusted: &CertificateDer<'static>,
        shown: &CertificateDer<'static>,
        key: &KeyPair,
        expected: &str,
    ) {
        for version in [&TLS12, &TLS13] {
            let (key, _) = load_key(PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap();
            let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![shown.clone()], key));
            let server = ServerConfig::builder_with_provider(provider())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(resolver));
            let mut roots = RootCertStore::empty();
            roots.add(trusted.clone()).unwrap();
            let client = ClientConfig::builder_with_provider(provider())
                .with_safe_default_protocol_versions()
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(OriginVerifier::new(Arc::new(roots))))
                .with_no_client_auth();
            let (near, far) = tokio::io::duplex(1 << 16);
            let name = ServerName::try_from("a.test").unwrap();
            let connecting = TlsConnector::from(Arc::new(client)).connect(name, near);
            let accepting = TlsAcceptor::from(Arc::new(server)).accept(far);
            let (result, _) = tokio::join!(connecting, accepting);
            let outcome = result.map_or_else(|it| it.to_string(), |_| "connected".to_owned());
            assert!(outcome.contains(expected), "{expected}: {outcome}");
        }
    }

    #[test]
    fn an_unsupported_key_of_a_ca_is_explained() {
        let error = CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
            signature_algorithm_id: Vec::new(),
            public_key_algorithm_id: Vec::new(),
        };
        let leaf = issue(&KeyPair::generate().unwrap(), |_| {});
        let name = ServerName::try_from("a.test").unwrap();
        let cause = explain_refusal(&error.into(), &leaf, &name).unwrap();
        assert!(cause.contains("Ed448"), "{cause}");
    }

    #[tokio::test]
    async fn an_anchor_is_accepted_only_with_its_name_validity_and_purpose() {
        let key = KeyPair::generate().unwrap();
        let for_clients = issue(&key, |it| {
            it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        });
        let for_address = issue(&key, |it| {
            it.subject_alt_names = vec![rcgen::SanType::IpAddress("192.0.2.1".parse().unwrap())];
        });
        for (own, expected) in [
            (issue(&key, |_| {}), "connected"),
            (issue(&key, |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1)), "not valid now"),
            (issue(&key, |it| it.not_before = rcgen::date_time_ymd(4000, 1, 1)), "not valid now"),
            (issue(&key, |it| it.subject_alt_names.clear()), "has no subjectAltName"),
            (for_clients, "not for servers"),
            (for_address, "for another host"),
        ] {
            assert_handshake(&own, &own, &key, expected).await;
        }
    }

    #[tokio::test]
    async fn an_anchor_needs_its_key_and_keeps_its_constraints() {
        let key = KeyPair::generate().unwrap();
        let other_key = KeyPair::generate().unwrap();
        let own = issue(&key, |_| {});
        let other = issue(&other_key, |_| {});
        assert_handshake(&own, &own, &other_key, "BadSignature").await;
        assert_handshake(&own, &other, &other_key, "self-signed and not trusted").await;
        let constrained = issue(&key, |it| {
            it.name_constraints = Some(rcgen::NameConstraints {
                permitted_subtrees: vec![GeneralSubtree::DnsName("b.test".to_owned())],
                excluded_subtrees: Vec::new(),
            });
        });
        assert_handshake(&constrained, &constrained, &key, "marked as a CA").await;
        assert_handshake(&constrained, &own, &key, "not trusted").await;
    }
}
