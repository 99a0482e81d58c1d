//! Finds and reads the files of certificates for clients.
//!
//! Invariant: hidden entries of a directory are ignored. Kubernetes keeps the versions of a mounted
//! Secret in such entries.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;

use super::chain::{certify_key, read_chain_lifetime};
use super::check::{describe_wrong_dates, format_validity};
use crate::secrets::{SecretError, SecretFile, display_path};

/// The extensions of files that are read. Other files are backups, signing requests or settings.
const EXTENSIONS: [&str; 5] = ["pem", "crt", "cer", "cert", "key"];
/// Most levels of subdirectories. This also bounds symlink loops.
const LEVELS_MAX: usize = 4;
/// Most entries of a directory and its subdirectories, including those that are not read.
const ENTRIES_MAX: usize = 16_384;
/// Most bytes of all files together.
const DIRECTORY_BYTES_MAX: usize = 64 << 20;
const FILES_EXPECTED: &str = "expected a certificate chain and its private key, PEM";

/// Files that cannot be used, one per line. The message contains no part of their content.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ServedError(pub(super) String);

impl From<SecretError> for ServedError {
    fn from(error: SecretError) -> Self {
        Self(format!("{error}; {FILES_EXPECTED}"))
    }
}

/// The paths of a certificate chain and of its private key.
pub(super) struct CertificateFiles {
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
}

/// The content of each file, or why a file or directory was not read.
pub(super) type DirectoryFiles = BTreeMap<PathBuf, Result<SecretFile, String>>;

/// Lists the visible entries in order. Beyond [`ENTRIES_MAX`], the list is incomplete.
pub(super) fn list_entries(directory: &Path) -> Result<Vec<PathBuf>, ServedError> {
    let unreadable = |error: std::io::Error| {
        let path = display_path(directory);
        let expected = "expected a directory with certificates";
        ServedError(format!("{path} cannot be read ({error}); {expected}"))
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            found.push(entry.path());
        }
        if found.len() > ENTRIES_MAX {
            break;
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Reads the files that may have certificates or keys, level by level.
pub(super) fn read_directory(directory: &Path) -> DirectoryFiles {
    let mut files = DirectoryFiles::new();
    let mut entries = 0_usize;
    let mut bytes = 0_usize;
    let mut folders = VecDeque::from([(directory.to_owned(), 0_usize)]);
    while let Some((folder, level)) = folders.pop_front() {
        let paths = list_entries(&folder).unwrap_or_else(|error| {
            files.insert(folder.clone(), Err(error.0));
            Vec::new()
        });
        for path in paths {
            entries += 1;
            if entries > ENTRIES_MAX || bytes > DIRECTORY_BYTES_MAX {
                let error = format!(
                    "{} has more than {ENTRIES_MAX} entries or {DIRECTORY_BYTES_MAX} bytes, and the \
                     rest is not read; remove unused files",
                    directory.display()
                );
                files.insert(directory.to_owned(), Err(error));
                return files;
            }
            let is_wanted =
                path.extension().is_some_and(|own| EXTENSIONS.iter().any(|it| own == *it));
            match fs::metadata(&path) {
                // certbot keeps all versions in `archive`, and links the current ones in `live`.
                _ if path.ends_with("archive") && folder.join("live").is_dir() => {}
                Ok(found) if found.is_dir() && level < LEVELS_MAX => {
                    folders.push_back((path, level + 1))
                }
                // Opening a pipe would block.
                Ok(found) if !found.is_file() => {}
                _ if is_wanted => {
                    let file = SecretFile::read(&path).map_err(|error| error.to_string());
                    bytes += file.as_ref().map_or(0, |file| file.bytes().len());
                    files.insert(path, file);
                }
                _ => {}
            }
        }
    }
    files
}

/// A certificate chain with its key. Two are equal if their files are.
pub(super) struct ServedCertificate {
    pub(super) cert: SecretFile,
    pub(super) key: SecretFile,
    pub(super) certified: Arc<CertifiedKey>,
    /// The DNS names in lower case, including wildcards.
    pub(super) names: Vec<String>,
    /// The period in which both the certificate and its direct issuer are valid, in Unix seconds.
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
        let cert = SecretFile::read(&files.cert)?;
        let key = SecretFile::read(&files.key)?;
        match previous.filter(|previous| previous.cert == cert && previous.key == key) {
            Some(unchanged) => Ok(Arc::clone(unchanged)),
            None => Self::parse(cert, key).map(Arc::new),
        }
    }

    pub(super) fn parse(cert: SecretFile, key: SecretFile) -> Result<Self, ServedError> {
        let certified = certify_key(cert.certificates()?, key.private_key()?).map_err(|fault| {
            let cert = cert.path().display();
            let key = key.path().display();
            ServedError(format!("{cert} and {key} {fault}; {FILES_EXPECTED}"))
        })?;
        let lifetime = read_chain_lifetime(&certified.cert);
        let names = certified.cert.first().map(read_dns_names).unwrap_or_default();
        Ok(Self { cert, key, certified: Arc::new(certified), names, lifetime })
    }

    /// The leaf certificate, DER.
    pub(super) fn leaf(&self) -> &[u8] {
        self.certified.cert.first().map(|leaf| &leaf[..]).unwrap_or_default()
    }

    /// Whether it is in Caddy's directory for a test CA, which clients do not trust.
    pub(super) fn is_staging(&self) -> bool {
        self.cert
            .path()
            .iter()
            .any(|segment| segment.as_encoded_bytes().starts_with(b"acme-staging-"))
    }

    /// The file, the names and the validity.
    pub(super) fn describe(&self) -> String {
        let names =
            if self.names.is_empty() { "no DNS name".to_owned() } else { self.names.join(" ") };
        let dates = self.lifetime.and_then(format_validity).unwrap_or_default();
        format!("{} for {names}, valid {dates}", self.cert.path().display())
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
        if self.is_valid_at(now) {
            return None;
        }
        let fault = describe_wrong_dates(&self.certified.cert, now.as_secs())?;
        Some(format!("{} {fault}", self.cert.path().display()))
    }
}

pub(super) fn read_dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(parsed) = webpki::EndEntityCert::try_from(certificate) else { return Vec::new() };
    parsed.valid_dns_names().map(str::to_ascii_lowercase).collect()
}
