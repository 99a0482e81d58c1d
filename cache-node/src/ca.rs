//! Creates a cluster's CA, certificates and secrets. Members' certificates carry the names that
//! [`crate::tls`] checks.
//!
//! This module does not rotate or revoke certificates. In Kubernetes, they are issued externally.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};

use crate::clock;
use crate::files::{self, FileError, PLAIN_MODE, SECRET_MODE};
use crate::secrets::{SecretError, SecretFile};
use crate::tls::{MEMBER_NAME, TlsFiles, node_name};

/// Bytes of a cluster's secret.
pub const SECRET_BYTES: usize = 32;
/// Validity period of a member's certificate.
const VALID_S: u64 = 365 * 24 * 3600;
/// The CA outlives the members' certificates, which are reissued at each start.
const AUTHORITY_VALID_S: u64 = 10 * VALID_S;
/// Certificates are backdated, so that members with slow clocks accept them.
const CLOCK_SKEW_S: u64 = 3600;

/// Why a certificate or secret could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file of the authority is damaged.
    #[error("{0}; move the folder away so that a new CA is created")]
    Damaged(#[from] SecretError),
    /// The CA's certificate exists, but its key is missing. The key is often stored elsewhere.
    #[error("{0} has no ca.key beside it; put the key there, or use another folder")]
    NoKey(PathBuf),
    /// Key or certificate could not be made or read.
    #[error("certificate of {subject}: {source}")]
    Certificate {
        /// The certificate's subject.
        subject: String,
        /// What went wrong.
        source: rcgen::Error,
    },
    /// The system's random number generator failed.
    #[error("cannot generate a random secret: {0}")]
    Random(std::io::Error),
}

/// A certificate authority kept in one folder as `ca.pem` and `ca.key`.
pub struct CertificateAuthority {
    certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Opens the CA in `folder`, or creates it. `subject` must be the same on every call.
    ///
    /// # Errors
    /// When its files cannot be read or written.
    pub fn open(folder: &Path, subject: &str) -> Result<Self, CaError> {
        let failed = |source| CaError::Certificate { subject: subject.to_owned(), source };
        let (cert_path, key_path) = (folder.join("ca.pem"), folder.join("ca.key"));
        let params = authority_params(subject);
        let existing = (files::read_small(&cert_path)?, files::read_small(&key_path)?);
        if matches!(existing, (Some(_), None)) {
            return Err(CaError::NoKey(cert_path));
        }
        if let (Some(certificate_pem), Some(key)) = existing {
            SecretFile::from_bytes(&cert_path, certificate_pem.clone().into_bytes())
                .certificates()?;
            let key = SecretFile::from_bytes(&key_path, key.into_bytes()).private_key()?;
            let key = KeyPair::try_from(&key).map_err(failed)?;
            return Ok(Self { certificate_pem, issuer: Issuer::new(params, key) });
        }
        let key = KeyPair::generate().map_err(failed)?;
        let certificate_pem = params.self_signed(&key).map_err(failed)?.pem();
        files::make_folder(folder)?;
        files::write_atomically(&key_path, key.serialize_pem().as_bytes(), SECRET_MODE)?;
        files::write_atomically(&cert_path, certificate_pem.as_bytes(), PLAIN_MODE)?;
        Ok(Self { certificate_pem, issuer: Issuer::new(params, key) })
    }

    /// Issues a certificate for the member called `name` and stores it in `folder`.
    ///
    /// # Errors
    /// When the name is not valid in a certificate or a file cannot be written.
    pub fn issue(&self, folder: &Path, name: &str) -> Result<TlsFiles, CaError> {
        let tls = TlsFiles {
            ca: folder.join("ca.pem"),
            cert: folder.join("cert.pem"),
            key: folder.join("key.pem"),
        };
        files::make_folder(folder)?;
        self.write(&tls, name)?;
        files::write_atomically(&tls.ca, self.certificate_pem.as_bytes(), PLAIN_MODE)?;
        Ok(tls)
    }

    /// Issues a certificate for the member called `name` and writes it and its key to these files.
    ///
    /// # Errors
    /// As for [`CertificateAuthority::issue`].
    pub fn write(&self, tls: &TlsFiles, name: &str) -> Result<(), CaError> {
        let failed = |source| CaError::Certificate { subject: name.to_owned(), source };
        let params = member_params(name).map_err(failed)?;
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        files::write_atomically(&tls.key, key.serialize_pem().as_bytes(), SECRET_MODE)?;
        Ok(files::write_atomically(&tls.cert, certificate.pem().as_bytes(), PLAIN_MODE)?)
    }
}

fn authority_params(subject: &str) -> CertificateParams {
    let mut params = params(subject, AUTHORITY_VALID_S);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn member_params(name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params = params(name, VALID_S);
    params.subject_alt_names = vec![
        SanType::DnsName(node_name(name).try_into()?),
        SanType::DnsName(MEMBER_NAME.try_into()?),
        SanType::DnsName("localhost".try_into()?),
        SanType::IpAddress(IpAddr::V4(Ipv4Addr::LOCALHOST)),
    ];
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// The parameters that all certificates share: the name and the validity period.
fn params(common_name: &str, valid_s: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let now_s = clock::unix_ms() / 1000;
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(now_s.saturating_sub(CLOCK_SKEW_S));
    params.not_after = epoch + Duration::from_secs(now_s + valid_s);
    params
}

/// Writes a new cluster secret, [`SECRET_BYTES`] in hexadecimal, unless `path` exists.
///
/// # Errors
/// When it cannot be read or written.
pub fn ensure_secret(path: &Path) -> Result<(), CaError> {
    if files::read_small(path)?.is_some() {
        return Ok(());
    }
    let mut secret = [0u8; SECRET_BYTES];
    clock::random(&mut secret).map_err(CaError::Random)?;
    let mut text = blake3::Hash::from_bytes(secret).to_hex().to_string();
    text.push('\n');
    Ok(files::write_atomically(path, text.as_bytes(), SECRET_MODE)?)
}

#[cfg(test)]
mod tests;
