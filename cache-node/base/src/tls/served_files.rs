//! Finds and reads the files of certificates for clients.
//!
//! Invariant: hidden entries of a directory are ignored. Kubernetes keeps the versions of a mounted
//! Secret in such entries.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;

use super::check::format_validity;
use super::{lifetime, provider};
use crate::secrets::{SecretError, SecretFile, display_path};

/// The names of chain and key in a subdirectory: those of a Kubernetes Secret, and certbot's.
const SUBDIRECTORY_FILES: [(&str, &str); 2] =
    [("tls.crt", "tls.key"), ("fullchain.pem", "privkey.pem")];
/// Most entries of a directory, including those that are not certificates.
const ENTRIES_MAX: usize = 16_384;
const FILES_EXPECTED: &str = "expected a certificate chain and its private key, PEM";

/// Files that cannot be used. The message contains no part of their content.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServedError(pub(super) String);

impl From<SecretError> for ServedError {
    fn from(error: SecretError) -> Self {
        Self(format!("{error}; {FILES_EXPECTED}"))
    }
}

/// The paths of a certificate chain and of its private key.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CertificateFiles {
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
}

/// Lists the certificates in a directory, ordered by path. A certificate is recognised by its key
/// file, because chains of CAs often lie beside the others.
pub(super) fn list_directory(directory: &Path) -> Result<Vec<CertificateFiles>, ServedError> {
    let unusable = |reason: String| {
        let path = display_path(directory);
        ServedError(format!("{path} {reason}; expected a directory with certificates"))
    };
    let unreadable = |error: std::io::Error| unusable(format!("cannot be read ({error})"));
    let mut found = Vec::new();
    for (index, entry) in std::fs::read_dir(directory).map_err(unreadable)?.enumerate() {
        if index >= ENTRIES_MAX {
            return Err(unusable(format!("has more than {ENTRIES_MAX} entries")));
        }
        let entry = entry.map_err(unreadable)?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            found.extend(find_files(entry.path()));
        }
    }
    found.sort_unstable();
    Ok(found)
}

fn find_files(entry: PathBuf) -> Option<CertificateFiles> {
    if !entry.is_dir() {
        let is_key = entry.extension().is_some_and(|extension| extension == "key");
        return is_key.then(|| CertificateFiles { cert: entry.with_extension("crt"), key: entry });
    }
    // A key that this process may not look up counts as present, so that the error is reported.
    let is_present = |key: &str| entry.join(key).try_exists().unwrap_or(true);
    let (cert, key) = SUBDIRECTORY_FILES.into_iter().find(|(_, key)| is_present(key))?;
    Some(CertificateFiles { cert: entry.join(cert), key: entry.join(key) })
}

/// A certificate chain with its key. Two are equal if their files are.
pub(super) struct ServedCertificate {
    cert: SecretFile,
    key: SecretFile,
    pub(super) certified: Arc<CertifiedKey>,
    /// The DNS names in lower case, including wildcards.
    pub(super) names: Vec<String>,
    /// The validity in Unix seconds.
    pub(super) lifetime: Option<(i64, i64)>,
}

impl PartialEq for ServedCertificate {
    fn eq(&self, other: &Self) -> bool {
        self.cert == other.cert && self.key == other.key
    }
}

impl std::fmt::Debug for ServedCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ServedCertificate({:?})", self.cert)
    }
}

impl ServedCertificate {
    /// Reads the files, and parses them unless they are those of `previous`.
    pub(super) fn load(
        files: &CertificateFiles,
        previous: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, ServedError> {
        let (cert, key) = (SecretFile::read(&files.cert)?, SecretFile::read(&files.key)?);
        match previous.filter(|previous| previous.cert == cert && previous.key == key) {
            Some(unchanged) => Ok(Arc::clone(unchanged)),
            None => Self::parse(cert, key).map(Arc::new),
        }
    }

    pub(super) fn parse(cert: SecretFile, key: SecretFile) -> Result<Self, ServedError> {
        let (chain, private) = (cert.certificates()?, key.private_key()?);
        let lifetime = chain.first().and_then(lifetime);
        let names = chain.first().map(read_dns_names).unwrap_or_default();
        let certified = CertifiedKey::from_der(chain, private, &provider()).map_err(|error| {
            let fault = match error {
                rustls::Error::InconsistentKeys(_) => "do not belong together",
                _ => "cannot be used together",
            };
            let (cert, key) = (cert.path().display(), key.path().display());
            ServedError(format!("{cert} and {key} {fault}; {FILES_EXPECTED}"))
        })?;
        Ok(Self { cert, key, certified: Arc::new(certified), names, lifetime })
    }

    pub(super) fn files(&self) -> CertificateFiles {
        CertificateFiles { cert: self.cert.path().to_owned(), key: self.key.path().to_owned() }
    }

    /// Whether the certificate is valid at `now`, the time since the Unix epoch.
    pub(super) fn is_valid_at(&self, now: Duration) -> bool {
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        self.lifetime.is_none_or(|(from_s, to_s)| (from_s..=to_s).contains(&now_s))
    }

    /// Why clients would refuse the certificate at `now`.
    pub(super) fn describe_fault(&self, now: Duration) -> Option<String> {
        let dates = format_validity(self.lifetime.filter(|_| !self.is_valid_at(now))?)?;
        let cert = self.cert.path().display();
        Some(format!("{cert} is valid {dates}; issue it again, or correct this machine's clock"))
    }
}

fn read_dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(parsed) = webpki::EndEntityCert::try_from(certificate) else { return Vec::new() };
    parsed.valid_dns_names().map(str::to_ascii_lowercase).collect()
}
