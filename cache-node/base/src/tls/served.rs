//! TLS for clients without certificates, at the edge and the admin listener: a default certificate,
//! a directory of certificates that clients select by SNI, or both. The files are reloaded when they
//! change.
//!
//! Invariants: only TLS 1.2 and 1.3. Inconsistent files, for example while both are being replaced,
//! are ignored and the previous ones stay in use. An unusable certificate in the directory affects
//! no other, not even at the start. Open connections keep their certificate.
//!
//! Decided: sessions resume by stateless tickets, whose keys are random, stay in this process and
//! rotate every six hours. Keys derived from the cluster's secret would work on every node, but that
//! secret would then decrypt recorded TLS 1.2 traffic.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::pairing::{PairedFiles, pair_files};
use super::served_files::{
    CertificateFiles, DirectoryFiles, ServedCertificate, ServedError, list_entries, read_directory,
};
use super::sni::CertificateSet;
use super::{HTTP2, TlsAcceptor};
use crate::clock;
use crate::current::Current;

/// The ALPN name of HTTP/1.1 (RFC 7301).
pub const HTTP1: &[u8] = b"http/1.1";
/// Protocols that the edge offers, in order of preference.
const PROTOCOLS: &[&[u8]] = &[HTTP2, HTTP1];
/// Most unusable certificates that one error describes.
const DESCRIBED_ERRORS_MAX: usize = 8;
/// The alert `ShoalCertificateEnding` fires when this percentage of the validity period remains, but at
/// most `ENDING_SECONDS_MAX` before expiry.
const ENDING_PERCENT: i64 = 20;
const ENDING_SECONDS_MAX: i64 = 14 * 86_400;

/// The certificates for clients, replaced when their files change.
pub struct ServedTls {
    directory: Option<PathBuf>,
    /// The directory's last content and its result, so that unchanged keys are not parsed again.
    scanned: Mutex<(DirectoryFiles, PairedFiles)>,
    resolver: Arc<CertificateResolver>,
    acceptor: TlsAcceptor,
}

/// Gives each handshake a certificate of the current set.
#[derive(Debug)]
struct CertificateResolver(Current<CertificateSet>);

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let set = self.0.get();
        let now = Duration::from_millis(clock::wall_ms());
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
        list_entries(directory)?;
        let default = default.and_then(|tls| tls.resolver.0.get().default.clone());
        Self::new(default, Some(directory), PROTOCOLS)
    }

    fn new(
        default: Option<Arc<ServedCertificate>>,
        directory: Option<&Path>,
        protocols: &[&[u8]],
    ) -> Result<Self, ServedError> {
        let mut files = DirectoryFiles::new();
        let mut paired = PairedFiles::default();
        if let Some(directory) = directory {
            files = read_directory(directory);
            paired = pair_files(directory, &files, default.as_deref(), &paired.listed);
        }
        let set = CertificateSet::new(default, paired.listed.clone());
        let resolver = Arc::new(CertificateResolver(set.into()));
        let ticketer = Ticketer::new()
            .map_err(|error| ServedError(format!("TLS tickets are not available: {error}")))?;
        let acceptor = TlsAcceptor::new(|builder| {
            let mut config = builder.with_no_client_auth().with_cert_resolver(resolver.clone());
            config.ticketer = Arc::clone(&ticketer);
            Ok(config)
        })
        .map_err(|error| ServedError(format!("TLS is not available: {error}")))?;
        Ok(Self {
            directory: directory.map(Path::to_owned),
            scanned: Mutex::new((files, paired)),
            resolver,
            acceptor: acceptor.with_protocols(protocols),
        })
    }

    /// The acceptor for a new connection.
    pub fn acceptor(&self) -> TlsAcceptor {
        self.acceptor.clone()
    }

    /// The validity of the certificate in use that most needs renewal, in Unix seconds.
    pub fn lifetime(&self) -> Option<(i64, i64)> {
        let set = self.resolver.0.get();
        let now = Duration::from_millis(clock::wall_ms());
        let all = set.default.iter().chain(set.list_in_use(now));
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        all.filter_map(|certificate| certificate.lifetime).min_by_key(|it| rank_renewal(*it, now_s))
    }

    /// Why clients would refuse the default certificate; `now` is the time since the Unix epoch.
    pub fn fault(&self, now: Duration) -> Option<String> {
        self.resolver.0.get().default.as_ref()?.describe_fault(now)
    }

    /// Why clients would refuse certificates of the directory.
    pub fn directory_faults(&self, now: Duration) -> Vec<String> {
        let set = self.resolver.0.get();
        set.list_in_use(now).into_iter().filter_map(|it| it.describe_fault(now)).collect()
    }

    /// Why files of the directory that may have another purpose are not served.
    pub fn directory_warnings(&self) -> Vec<String> {
        self.scanned.lock().1.warnings.clone()
    }

    /// Describes each certificate in use, starting with the default one.
    pub fn describe_certificates(&self, now: Duration) -> Vec<String> {
        let set = self.resolver.0.get();
        let listed =
            set.list_in_use(now).into_iter().filter(|it| Some(*it) != set.default.as_ref());
        let default = set.default.iter().map(|it| format!("{} (default)", it.describe()));
        default.chain(listed.map(|it| it.describe())).collect()
    }

    /// Loads the files again; returns true if a certificate was added, replaced or removed.
    ///
    /// # Errors
    /// When nothing has changed and files cannot be used. Their previous certificates stay in use.
    pub fn reload(&self) -> Result<bool, ServedError> {
        let before = self.resolver.0.get();
        let mut errors = Vec::new();
        let default = before.default.as_ref().map(|previous| {
            ServedCertificate::load(&previous.files(), Some(previous)).unwrap_or_else(|error| {
                errors.push(error.0);
                Arc::clone(previous)
            })
        });
        let files = self.directory.as_deref().map(read_directory).unwrap_or_default();
        let mut scanned = self.scanned.lock();
        if let Some(directory) = &self.directory
            && (files != scanned.0 || default != before.default)
        {
            let paired = pair_files(directory, &files, default.as_deref(), &before.listed);
            for warning in paired.warnings.iter().filter(|it| !scanned.1.warnings.contains(*it)) {
                tracing::warn!("{warning}");
            }
            *scanned = (files, paired);
        }
        let paired = &scanned.1;
        if default != before.default || paired.listed != before.listed {
            self.resolver.0.set(CertificateSet::new(default, paired.listed.clone()));
            return Ok(true);
        }
        errors.extend(paired.errors.iter().take(DESCRIBED_ERRORS_MAX).cloned());
        if errors.is_empty() { Ok(false) } else { Err(ServedError(errors.join("\n"))) }
    }
}

/// Orders validity periods: expired ones first, then by when their alert begins.
fn rank_renewal((from_s, to_s): (i64, i64), now_s: i64) -> (bool, i64) {
    (to_s >= now_s, to_s - ((to_s - from_s) * ENDING_PERCENT / 100).min(ENDING_SECONDS_MAX))
}

#[cfg(test)]
mod tests {
    use rustls::NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1};
    use rustls::crypto::CryptoProvider;
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, HandshakeKind, NamedGroup, RootCertStore};
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::tls::provider;

    /// Asserts that a client with this `provider` agrees on `groups` in TLS 1.3 and 1.2, without a second
    /// greeting.
    async fn assert_key_exchange(provider: Arc<CryptoProvider>, groups: [NamedGroup; 2]) {
        let folder = tempfile::tempdir().unwrap();
        let [cert, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name));
        let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        std::fs::write(&cert, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let acceptor = ServedTls::load(&cert, &key).unwrap().acceptor();
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        for (version, group) in [&TLS13, &TLS12].into_iter().zip(groups) {
            let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_no_client_auth();
            let (near, far) = tokio::io::duplex(1 << 16);
            let connecting =
                TlsConnector::from(Arc::new(client)).connect("a.test".try_into().unwrap(), near);
            let (near, _far) = tokio::try_join!(connecting, acceptor.accept(far)).unwrap();
            let (_, session) = near.get_ref();
            let agreed = session.negotiated_key_exchange_group().map(|it| it.name());
            let expected = (Some(group), Some(HandshakeKind::Full));
            assert_eq!((agreed, session.handshake_kind()), expected, "{version:?}");
        }
    }

    #[tokio::test]
    async fn a_client_gets_its_first_choice_of_key_exchange() {
        let supported = provider();
        let find = |name| *supported.kx_groups.iter().find(|it| it.name() == name).unwrap();
        for offered in [
            &[X25519, secp256r1, secp384r1][..],
            &[secp256r1, secp384r1],
            &[secp384r1, X25519],
            &[secp384r1],
        ] {
            let kx_groups = offered.iter().copied().map(find).collect();
            let client = CryptoProvider { kx_groups, ..CryptoProvider::clone(&supported) };
            assert_key_exchange(Arc::new(client), [offered[0]; 2]).await;
        }
    }

    #[tokio::test]
    async fn shoal_as_a_client_prefers_the_post_quantum_key_exchange() {
        assert_key_exchange(provider(), [X25519MLKEM768, X25519]).await;
    }

    #[tokio::test]
    async fn a_server_of_release_0_4_needs_no_second_greeting() {
        let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let kx_groups = vec![rustls::crypto::aws_lc_rs::kx_group::X25519];
        let earlier = CryptoProvider { kx_groups, ..CryptoProvider::clone(&provider()) };
        let key = rustls_pki_types::PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let server = rustls::ServerConfig::builder_with_provider(Arc::new(earlier))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let (near, far) = tokio::io::duplex(1 << 16);
        let connecting =
            TlsConnector::from(Arc::new(client)).connect("a.test".try_into().unwrap(), near);
        let accepting = tokio_rustls::TlsAcceptor::from(Arc::new(server)).accept(far);
        let (near, _far) = tokio::try_join!(connecting, accepting).unwrap();
        let (_, session) = near.get_ref();
        let agreed = session.negotiated_key_exchange_group().map(|it| it.name());
        assert_eq!((agreed, session.handshake_kind()), (Some(X25519), Some(HandshakeKind::Full)));
    }

    #[test]
    fn a_fresh_short_certificate_does_not_hide_an_ending_one() {
        let hours = [(-13, -1), (-88 * 24, 48), (0, 12)];
        assert!(hours.map(|(from, to)| rank_renewal((from * 3_600, to * 3_600), 0)).is_sorted());
    }
}
