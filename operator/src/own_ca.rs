//! Loads and validates a user's own CA, which signs the cluster's CA. Its key is used only for
//! that, and stays in the user's secret.
//!
//! Every fault that would later make members or clients reject certificates is detected here,
//! before anything is signed.
//!
//! The user's CA must be allowed to sign an intermediate CA.

use std::collections::BTreeSet;

use rcgen::string::{Ia5String, PrintableString, TeletexString};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyIdMethod, KeyPair,
    PublicKeyData,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::asn1_rs::Tag;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::x509::X509Name;

use crate::resources::names;

/// A CA that may sign another one.
pub struct OwnCa {
    /// Distinguishes it from other CAs.
    pub id: String,
    /// When its certificate expires, in Unix seconds.
    pub expires_s: i64,
    /// Signs certificates with its key.
    pub issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for OwnCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OwnCa").field("id", &self.id).finish_non_exhaustive()
    }
}

impl OwnCa {
    /// Parses the certificate and the key, PEM.
    ///
    /// # Errors
    /// The fault and its remedy, without any content of the secret.
    pub fn read(now_s: i64, cert: &[u8], key: &[u8]) -> Result<Self, &'static str> {
        let unreadable = "tls.crt has no certificate that can be read: write it as PEM";
        let der = CertificateDer::from_pem_slice(cert).map_err(|_| unreadable)?;
        let (_, cert) = x509_parser::parse_x509_certificate(&der).map_err(|_| unreadable)?;
        check(now_s, &cert)?;
        let key = str::from_utf8(key).ok().and_then(|text| KeyPair::from_pem(text).ok());
        let key =
            key.ok_or("tls.key has no usable key: convert it by `openssl pkcs8 -topk8 -nocrypt`")?;
        if *cert.public_key().subject_public_key.data != *key.der_bytes() {
            return Err("tls.key does not belong to tls.crt: provide a matching pair");
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = copy_subject(cert.subject()).ok_or(
            "the subject of tls.crt has an attribute twice, or in a rare form: issue a simpler one",
        )?;
        let ids = cert.extensions().iter().filter_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        if let Some(id) = ids.into_iter().next() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id);
        }
        Ok(Self {
            id: names::hash(&der),
            expires_s: cert.validity().not_after.timestamp(),
            issuer: Issuer::new(params, key),
        })
    }
}

fn check(now_s: i64, cert: &X509Certificate<'_>) -> Result<(), &'static str> {
    let constraints = cert.basic_constraints().ok().flatten().map(|it| it.value);
    let Some(constraints) = constraints.filter(|it| it.ca) else {
        return Err("tls.crt is not a CA: provide a certificate that can sign others");
    };
    if constraints.path_len_constraint == Some(0) {
        return Err(
            "tls.crt cannot sign an intermediate CA (its path length is 0): issue one with a \
             longer path length",
        );
    }
    if cert.key_usage().ok().flatten().is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err("tls.crt may not sign certificates: issue one with the key usage keyCertSign");
    }
    if cert.name_constraints().ok().flatten().is_some() {
        return Err("tls.crt has name constraints, which members' names would violate: issue one \
             without them");
    }
    let validity = cert.validity();
    if now_s < validity.not_before.timestamp() || now_s >= validity.not_after.timestamp() {
        return Err("tls.crt is not valid now: renew it");
    }
    Ok(())
}

/// Copies the name byte by byte, as issued certificates must contain it; `None` if that is
/// impossible.
fn copy_subject(subject: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut name = DistinguishedName::new();
    let mut known = BTreeSet::new();
    for rdn in subject.iter_rdn() {
        let mut attributes = rdn.iter();
        let (attribute, None) = (attributes.next()?, attributes.next()) else { return None };
        let oid: Vec<u64> = attribute.attr_type().iter()?.collect();
        let text = attribute.as_str().ok()?;
        let value = match attribute.attr_value().tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(PrintableString::try_from(text).ok()?),
            Tag::Ia5String => DnValue::Ia5String(Ia5String::try_from(text).ok()?),
            Tag::TeletexString => DnValue::TeletexString(TeletexString::try_from(text).ok()?),
            _ => return None,
        };
        if !known.insert(oid.clone()) {
            return None;
        }
        name.push(DnType::CustomDnType(oid), value);
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, IsCa, KeyUsagePurpose};

    use super::*;
    use crate::certs::{self, CertLifetime};

    const NOW_S: i64 = 1_790_000_000;
    const LIFETIME: CertLifetime =
        CertLifetime { valid_s: 90 * 86_400, renew_before_s: 30 * 86_400 };

    fn ca(change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
        let mut params = CertificateParams::default();
        let mut subject = DistinguishedName::new();
        let country = PrintableString::try_from("DE").unwrap();
        subject.push(DnType::CountryName, DnValue::PrintableString(country));
        subject.push(DnType::OrganizationName, "Example");
        subject.push(DnType::CommonName, "Example CA");
        params.distinguished_name = subject;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    fn read(ca: &(String, String)) -> Result<OwnCa, &'static str> {
        OwnCa::read(NOW_S, ca.0.as_bytes(), ca.1.as_bytes())
    }

    /// Verifiers compare names byte by byte, and find a CA among several by its key identifier.
    #[test]
    fn the_clusters_ca_names_its_issuer_exactly() {
        let own =
            ca(|params| params.key_identifier_method = KeyIdMethod::PreSpecified(vec![7; 20]));
        let below =
            certs::create_signed_authority(NOW_S, "web.demo", &read(&own).unwrap()).unwrap();
        let [own, below] = [&own.0, &below.cert]
            .map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap());
        let (_, own) = x509_parser::parse_x509_certificate(&own).unwrap();
        let (_, below) = x509_parser::parse_x509_certificate(&below).unwrap();
        assert_eq!(below.issuer().as_raw(), own.subject().as_raw());
        let ids = below.extensions().iter().filter_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                Some(id.key_identifier.clone()?.0.to_vec())
            }
            _ => None,
        });
        assert_eq!(ids.collect::<Vec<_>>(), [vec![7; 20]]);
        assert!(below.is_ca() && below.validity().not_after <= own.validity().not_after);
        let authority =
            certs::create_signed_authority(NOW_S, "web.demo", &read(&ca(|_| ())).unwrap()).unwrap();
        let issued = certs::issue(NOW_S, &authority, "web.demo", "a", LIFETIME).unwrap();
        assert_eq!(
            issued.cert.matches("BEGIN CERTIFICATE").count(),
            2,
            "the chain includes the CA, for clients that trust only the user's CA"
        );
    }

    #[test]
    fn unusable_ca_is_refused_before_signing() {
        let day = |days: i64| {
            let seconds = u64::try_from(NOW_S + days * 86_400).unwrap();
            rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs(seconds)
        };
        let other = ca(|_| ());
        for (own, phrase) in [
            (ca(|params| params.is_ca = IsCa::NoCa), "is not a CA"),
            (ca(|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))), "path length is 0"),
            (ca(|it| it.key_usages = vec![KeyUsagePurpose::CrlSign]), "keyCertSign"),
            (ca(|it| it.not_after = day(-1)), "not valid now"),
            (ca(|it| it.not_before = day(1)), "not valid now"),
            ((other.0.clone(), ca(|_| ()).1), "does not belong"),
            ((other.0, "nonsense".to_owned()), "no usable key"),
            (("nonsense".to_owned(), other.1), "no certificate"),
        ] {
            let why = read(&own).unwrap_err();
            assert!(why.contains(phrase), "{phrase}: {why}");
        }
        assert!(read(&ca(|_| ())).is_ok());
    }
}
