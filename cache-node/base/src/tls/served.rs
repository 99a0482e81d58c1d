//! TLS for clients without certificates, at the edge and the admin listener: a default certificate,
//! a directory of certificates that clients select by SNI, or both. The files are reloaded when they
//! change.
//!
//! Invariants: only TLS 1.2 and 1.3. Inconsistent files, for example while both are being replaced,
//! are ignored and the previous ones stay in use. An unusable certificate in the directory affects
//! no other, not even at the start. Open connections keep their certificate.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

use super::served_files::{CertificateFiles, ServedCertificate, ServedError, list_directory};
use super::sni::CertificateSet;
use super::{HTTP2, provider};
use crate::clock;
use crate::current::Current;

/// The ALPN name of HTTP/1.1 (RFC 7301).
pub const HTTP1: &[u8] = b"http/1.1";
/// Protocols that the edge offers, in order of preference.
const PROTOCOLS: &[&[u8]] = &[HTTP2, HTTP1];
/// Most certificates that are read from the directory.
const CERTIFICATES_MAX: usize = 1_024;
/// Most unusable certificates that one error describes.
const DESCRIBED_ERRORS_MAX: usize = 8;

/// The certificates for clients, replaced when their files change.
pub struct ServedTls {
    directory: Option<PathBuf>,
    resolver: Arc<CertificateResolver>,
    config: Arc<ServerConfig>,
}

/// Gives each handshake a certificate of the current set.
#[derive(Debug)]
struct CertificateResolver(Current<CertificateSet>);

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (set, now) = (self.0.get(), Duration::from_millis(clock::wall_ms()));
        let selected = set.select(hello.server_name(), hello.signature_schemes(), now)?;
        Some(Arc::clone(&selected.certified))
    }
}

impl std::fmt::Debug for ServedTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ServedTls({:?}, {:?})", self.resolver.0.get().default, self.directory)
    }
}

impl ServedTls {
    /// Loads the files for HTTP/2 and HTTP/1.1.
    ///
    /// # Errors
    /// When the files are not a certificate chain and its key.
    pub fn load(cert: &Path, key: &Path) -> Result<Self, ServedError> {
        Self::load_for(cert, key, PROTOCOLS)
    }

    /// Loads the files for the given protocols.
    ///
    /// # Errors
    /// When the files are not a certificate chain and its key.
    pub fn load_for(cert: &Path, key: &Path, protocols: &[&[u8]]) -> Result<Self, ServedError> {
        let files = CertificateFiles { cert: cert.to_owned(), key: key.to_owned() };
        Self::new(Some(ServedCertificate::load(&files, None)?), None, protocols)
    }

    /// Loads a directory of certificates for HTTP/2 and HTTP/1.1. Clients whose host has none there
    /// get the certificate of `default`. [`Self::reload`] reports unusable files in the directory.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    pub fn load_directory(directory: &Path, default: Option<&Self>) -> Result<Self, ServedError> {
        let default = default.and_then(|tls| tls.resolver.0.get().default.clone());
        Self::new(default, Some(directory), PROTOCOLS)
    }

    fn new(
        default: Option<Arc<ServedCertificate>>,
        directory: Option<&Path>,
        protocols: &[&[u8]],
    ) -> Result<Self, ServedError> {
        let listed = directory.map(|path| load_listed(path, &BTreeMap::new(), &mut Vec::new()));
        let set = CertificateSet::new(default, listed.transpose()?.unwrap_or_default());
        let resolver = Arc::new(CertificateResolver(set.into()));
        let builder = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(|error| ServedError(format!("TLS is not available: {error}")))?;
        let mut config = builder.with_no_client_auth().with_cert_resolver(resolver.clone());
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(Self { directory: directory.map(Path::to_owned), resolver, config: Arc::new(config) })
    }

    /// The acceptor for a new connection.
    pub fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.config).into()
    }

    /// The validity of the certificate that expires first, in Unix seconds.
    pub fn lifetime(&self) -> Option<(i64, i64)> {
        let set = self.resolver.0.get();
        let all = set.default.iter().chain(set.listed.values());
        all.filter_map(|certificate| certificate.lifetime).min_by_key(|(_, to_s)| *to_s)
    }

    /// Why clients would refuse the default certificate; `now` is the time since the Unix epoch.
    pub fn fault(&self, now: Duration) -> Option<String> {
        self.resolver.0.get().default.as_ref()?.describe_fault(now)
    }

    /// Why clients would refuse certificates of the directory.
    pub fn directory_faults(&self, now: Duration) -> Vec<String> {
        let set = self.resolver.0.get();
        set.listed.values().filter_map(|certificate| certificate.describe_fault(now)).collect()
    }

    /// Loads the files again; returns true if a certificate was added, replaced or removed.
    ///
    /// # Errors
    /// When nothing has changed and files cannot be used. Their previous certificates stay in use.
    pub fn reload(&self) -> Result<bool, ServedError> {
        let (before, mut errors) = (self.resolver.0.get(), Vec::new());
        let default = before.default.as_ref();
        let default = default.and_then(|it| load_or_keep(&it.files(), Some(it), &mut errors));
        let listed = self.directory.as_ref().map(|it| load_listed(it, &before.listed, &mut errors));
        let listed = listed.transpose().unwrap_or_else(|error| {
            errors.push(error);
            None
        });
        let listed = listed.unwrap_or_else(|| before.listed.clone());
        if default != before.default || listed != before.listed {
            self.resolver.0.set(CertificateSet::new(default, listed));
            return Ok(true);
        }
        let described: Vec<_> = errors.iter().take(DESCRIBED_ERRORS_MAX).map(|it| &*it.0).collect();
        if described.is_empty() { Ok(false) } else { Err(ServedError(described.join(". "))) }
    }
}

/// Loads a certificate. If that fails, records the error and returns the previous certificate.
fn load_or_keep(
    files: &CertificateFiles,
    previous: Option<&Arc<ServedCertificate>>,
    errors: &mut Vec<ServedError>,
) -> Option<Arc<ServedCertificate>> {
    let loaded = ServedCertificate::load(files, previous).map_err(|error| errors.push(error));
    loaded.ok().or_else(|| previous.cloned())
}

/// Loads the certificates of a directory, by the paths of their chains.
fn load_listed(
    directory: &Path,
    previous: &BTreeMap<PathBuf, Arc<ServedCertificate>>,
    errors: &mut Vec<ServedError>,
) -> Result<BTreeMap<PathBuf, Arc<ServedCertificate>>, ServedError> {
    let (all, mut listed) = (list_directory(directory)?, BTreeMap::new());
    if all.len() > CERTIFICATES_MAX {
        let (path, count) = (directory.display(), all.len());
        errors.push(ServedError(format!(
            "{path} has {count} certificates; only the first {CERTIFICATES_MAX} are used"
        )));
    }
    for files in all.into_iter().take(CERTIFICATES_MAX) {
        match load_or_keep(&files, previous.get(&files.cert), errors) {
            Some(certificate) if certificate.names.is_empty() => errors.push(ServedError(format!(
                "{} has no DNS name, so no client can select it; issue it with subjectAltName",
                files.cert.display()
            ))),
            Some(certificate) => {
                listed.insert(files.cert, certificate);
            }
            None => {}
        }
    }
    Ok(listed)
}
