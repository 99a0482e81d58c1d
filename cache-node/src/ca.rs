//! Creates a cluster's CA, certificates and secrets. Members' certificates carry the names that
//! [`shoal_base::tls`] checks.
//!
//! This module does not rotate or revoke certificates. In Kubernetes, they are issued externally.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{Certificate, Issuer, KeyPair};
use shoal_base::clock;
use shoal_base::files::{self, FileError, PLAIN_MODE, SECRET_MODE};
use shoal_base::secrets::{SecretError, SecretFile};
use shoal_base::tls::issuing::{AUTHORITY_VALID_S, authority_params, member_params};
use shoal_base::tls::{ChainFault, TlsFiles, certify_key, find_issuing_fault, lifetime};

/// Bytes of a cluster's secret.
pub const SECRET_BYTES: usize = 32;
/// Validity period of a member's certificate.
const VALID_S: i64 = 365 * 24 * 3600;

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
    /// The CA's key exists, but its certificate is missing or has another name.
    #[error("{0} has no ca.pem beside it; put the CA's certificate there, or use another folder")]
    NoCertificate(PathBuf),
    /// The CA's key has a format that cannot sign here.
    #[error("{0} is not in PKCS #8; convert it with `openssl pkey`")]
    UnsupportedKey(PathBuf),
    /// The CA's files in this folder cannot be used together.
    #[error("ca.pem and ca.key in {0} {1}; restore both files of the CA, or use another folder")]
    Unusable(PathBuf, ChainFault),
    /// Members would refuse the certificates of the CA in this file.
    #[error("members would refuse what the CA in {0} issues ({1}); use another folder")]
    Refused(PathBuf, String),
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
    /// When the CA is valid, in Unix seconds.
    validity: Option<(i64, i64)>,
}

impl CertificateAuthority {
    /// Opens the CA in `folder`, or creates it with this `subject`.
    ///
    /// # Errors
    /// When its files cannot be read or written, or do not belong together.
    pub fn open(folder: &Path, subject: &str) -> Result<Self, CaError> {
        let failed = |source| CaError::Certificate { subject: subject.to_owned(), source };
        let cert_path = folder.join("ca.pem");
        let key_path = folder.join("ca.key");
        let existing = (files::read_small(&cert_path)?, files::read_small(&key_path)?);
        let (certificate_pem, key_pem) = match existing {
            (Some(certificate_pem), Some(key_pem)) => (certificate_pem, key_pem),
            (Some(_), None) => return Err(CaError::NoKey(cert_path)),
            (None, Some(_)) => return Err(CaError::NoCertificate(key_path)),
            (None, None) => {
                let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
                let params = authority_params(subject, now_s(), AUTHORITY_VALID_S);
                let certificate_pem = params.self_signed(&key).map_err(failed)?.pem();
                files::make_folder(folder)?;
                files::write_atomically(&key_path, key.serialize_pem().as_bytes(), SECRET_MODE)?;
                files::write_atomically(&cert_path, certificate_pem.as_bytes(), PLAIN_MODE)?;
                (certificate_pem, key.serialize_pem())
            }
        };
        let trusted = SecretFile::from_bytes(&cert_path, certificate_pem.clone().into_bytes())
            .certificates()?;
        let key = SecretFile::from_bytes(&key_path, key_pem.into_bytes()).private_key()?;
        let unusable = |fault| CaError::Unusable(folder.into(), fault);
        let chain = certify_key(trusted.clone(), key.clone_key()).map_err(unusable)?;
        let own = chain.cert.first().ok_or_else(|| unusable(ChainFault::Damaged))?;
        let key = KeyPair::try_from(&key).map_err(|_| CaError::UnsupportedKey(key_path))?;
        let issuer = Issuer::from_ca_cert_der(own, key).map_err(failed)?;
        let authority = Self { certificate_pem, issuer, validity: lifetime(own) };
        // A sample shows the CA's constraints before any member's files are replaced.
        let (sample, _) = authority.sign("sample")?;
        let now = Duration::from_millis(clock::unix_ms());
        match find_issuing_fault(sample.der(), trusted, now) {
            Some(fault) => Err(CaError::Refused(cert_path, fault)),
            None => Ok(authority),
        }
    }

    /// The CA's validity, if it does not cover that of the certificates which it issues now.
    pub fn find_short_validity(&self) -> Option<(i64, i64)> {
        self.validity.filter(|(from_s, to_s)| *from_s > now_s() || *to_s < now_s() + VALID_S)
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
        let (certificate, key) = self.sign(name)?;
        files::write_atomically(&tls.key, key.serialize_pem().as_bytes(), SECRET_MODE)?;
        Ok(files::write_atomically(&tls.cert, certificate.pem().as_bytes(), PLAIN_MODE)?)
    }

    fn sign(&self, name: &str) -> Result<(Certificate, KeyPair), CaError> {
        let failed = |source| CaError::Certificate { subject: name.to_owned(), source };
        let params = member_params(name, now_s(), VALID_S).map_err(failed)?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        Ok((params.signed_by(&key, &self.issuer).map_err(failed)?, key))
    }
}

fn now_s() -> i64 {
    (clock::unix_ms() / 1000).cast_signed()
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
