//! Mutual TLS between members. A member's certificate has two names: [`MEMBER_NAME`], which all
//! members share, and the member's own [`node_name`]. Callers check the name that they expect;
//! servers check the name that a caller claims with [`claims_name`].
//!
//! The files of an identity can be replaced while the member runs. [`Security::reload`] accepts a
//! consistent set of files, and new connections use it; open connections continue as long as
//! the CA covers them.
//!
//! Plain text is possible only with [`Security::Insecure`], which the configuration must request.
//!
//! | file | purpose |
//! |---|---|
//! | `acceptor` | the server's side of a handshake |
//! | `chain` | PURE: joins a private key with its certificate chain |
//! | `check` | PURE: finds reasons why other members would refuse an identity |
//! | `connections` | ends the connections that a replaced CA no longer covers |
//! | [`issuing`] | PURE: the contents of the certificates that Shoal issues |
//! | `origin` | PURE: verifies the certificates of origins |
//! | `pairing` | PURE: pairs the certificates and keys of a directory |
//! | `refused` | PURE: explains why one side of a connection refused the other's certificate |
//! | `served` | TLS for clients without certificates |
//! | `served_files` | finds and reads the certificates that such clients get |
//! | `sni` | PURE: selects a certificate by host name |

mod acceptor;
mod chain;
mod check;
mod connections;
pub mod issuing;
mod origin;
mod pairing;
mod refused;
mod served;
mod served_files;
mod sni;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CipherSuite, ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio_rustls::TlsConnector;

pub use acceptor::TlsAcceptor;
pub use chain::{ChainFault, certify_key};
pub use check::{find_issuing_fault, format_validity};
pub use connections::MemberSocket;
pub use origin::OriginVerifier;
pub use refused::{CertificateFault, CertificateRefusal};
pub use served::{HTTP1, ServedTls};
pub use served_files::ServedError;

use crate::current::Current;
use crate::secrets::{SecretError, SecretFile};
use connections::MemberConnections;

/// The name in every member's certificate.
pub const MEMBER_NAME: &str = "member.shoal.internal";
const NODE_SUFFIX: &str = "node.shoal.internal";
/// A certificate with the name `GROUP` before this suffix is shared by the members `GROUP-*`.
pub const GROUP_SUFFIX: &str = ".group.shoal.internal";
/// The ALPN name of HTTP/2, and therefore of gRPC (RFC 7301).
pub const HTTP2: &[u8] = b"h2";
/// The configuration keys of an identity's files.
const CA: &str = "cluster.tls.ca";
const CERT: &str = "cluster.tls.cert";
const KEY: &str = "cluster.tls.key";

/// The name in the certificate of the member called `name`.
pub fn node_name(name: &str) -> String {
    format!("{name}.{NODE_SUFFIX}")
}

/// The name that a caller expects in the certificate of the member called `name`; an empty name
/// accepts any member.
pub(crate) fn expected_name(name: &str) -> String {
    if name.is_empty() { MEMBER_NAME.to_owned() } else { node_name(name) }
}

/// The validity of a certificate in Unix seconds (RFC 5280, section 4.1.2.5); `None` if it is
/// invalid.
pub fn lifetime(certificate: &CertificateDer<'_>) -> Option<(i64, i64)> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let validity = parsed.validity();
    Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

/// Files of a member's identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The cluster's certificate authority, PEM.
    pub ca: PathBuf,
    /// This member's certificate, PEM.
    pub cert: PathBuf,
    /// Its private key, PEM.
    pub key: PathBuf,
}

/// An identity that cannot be used. The message contains no part of the files' content.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct IdentityError {
    /// The configuration key of the faulty file.
    pub key: &'static str,
    message: String,
}

impl IdentityError {
    /// Returns a function that creates the error for an unreadable or invalid file of configuration
    /// key `key`.
    fn for_key(key: &'static str) -> impl Fn(SecretError) -> Self {
        move |error| Self { key, message: format!("{error}; expected a readable PEM file") }
    }
}

/// How members secure their connections.
#[derive(Clone, Debug)]
pub enum Security {
    /// Mutual TLS.
    Mutual(Arc<MemberIdentity>),
    /// Plain text without authentication, for experiments.
    Insecure,
}

/// A member's certificate, key and CA, replaced when their files change.
pub struct MemberIdentity {
    /// The files.
    pub files: TlsFiles,
    current: Current<LoadedIdentity>,
    connections: MemberConnections,
}

/// The identity in use, and the TLS settings built from it.
struct LoadedIdentity {
    /// Counts the accepted sets of files.
    generation: u64,
    pem: Pem,
    server: TlsAcceptor,
    client: ClientConfig,
    verifier: Arc<dyn ClientCertVerifier>,
}

/// The contents of an identity's files.
#[derive(PartialEq)]
struct Pem {
    ca: SecretFile,
    cert: SecretFile,
    key: SecretFile,
}

impl Pem {
    fn read(files: &TlsFiles) -> Result<Self, IdentityError> {
        let read = |key, path| SecretFile::read(path).map_err(IdentityError::for_key(key));
        Ok(Self {
            ca: read(CA, &files.ca)?,
            cert: read(CERT, &files.cert)?,
            key: read(KEY, &files.key)?,
        })
    }

    /// Builds the client and server settings, which also validates the files.
    fn load(self, generation: u64) -> Result<LoadedIdentity, IdentityError> {
        let unusable = |error| self.unusable(&error);
        let roots = self.roots()?;
        let chain = self.chain()?;
        let key = self.key.private_key().map_err(IdentityError::for_key(KEY))?;
        let callers = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
        let verifier = callers.build().map_err(|_| self.invalid_ca())?;
        let server = TlsAcceptor::new(|builder| {
            let builder = builder.with_client_cert_verifier(verifier.clone());
            builder.with_single_cert(chain.clone(), key.clone_key())
        });
        let server = server.map_err(unusable)?;
        let client = ClientConfig::builder_with_provider(member_provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(unusable)?;
        Ok(LoadedIdentity { generation, pem: self, server, client, verifier })
    }

    fn roots(&self) -> Result<Arc<RootCertStore>, IdentityError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.ca.certificates().map_err(IdentityError::for_key(CA))? {
            roots.add(certificate).map_err(|_| self.invalid_ca())?;
        }
        Ok(Arc::new(roots))
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
        self.cert.certificates().map_err(IdentityError::for_key(CERT))
    }

    fn invalid_ca(&self) -> IdentityError {
        let path = self.ca.path().display();
        let fault = "has a certificate that cannot be read; expected the cluster's CA";
        IdentityError { key: CA, message: format!("{path} {fault}") }
    }

    /// Translates a rustls error about certificate or key.
    fn unusable(&self, error: &rustls::Error) -> IdentityError {
        let cert = self.cert.path().display();
        let key = self.key.path().display();
        let pair = self.chain().ok().zip(self.key.private_key().ok());
        let has_own = pair.is_some_and(|(chain, key)| certify_key(chain, key).is_ok());
        let (at, message) = match error {
            rustls::Error::InconsistentKeys(_) if has_own => {
                (CERT, format!("{cert} is in the wrong order; put the member's certificate first"))
            }
            rustls::Error::InconsistentKeys(_) => {
                let remedy = "give the two that were issued together";
                (CERT, format!("{CERT} {cert} is not for the key in {KEY} {key}; {remedy}"))
            }
            rustls::Error::InvalidCertificate(_) => {
                (CERT, format!("{cert} has a certificate that cannot be read; issue it again"))
            }
            _ => (KEY, format!("{key} has an unsupported key; expected {}", chain::SUPPORTED_KEYS)),
        };
        IdentityError { key: at, message }
    }
}

impl MemberIdentity {
    pub(crate) fn generation(&self) -> u64 {
        self.current.with(|loaded| loaded.generation)
    }

    /// Returns an acceptor for connections that offer one of `protocols`, which are in order of
    /// preference, and present a certificate from the cluster's CA.
    pub(crate) fn acceptor(&self, protocols: &[&[u8]]) -> TlsAcceptor {
        self.current.get().server.with_protocols(protocols)
    }

    /// Returns a connector to other members. The expected name is given with each connection.
    pub(crate) fn connector(&self, protocols: &[&[u8]]) -> TlsConnector {
        let mut config = self.current.get().client.clone();
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        Arc::new(config).into()
    }
}

impl std::fmt::Debug for MemberIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemberIdentity")
    }
}

impl Security {
    /// Loads an identity for mutual TLS.
    ///
    /// # Errors
    /// When a file cannot be read, or the files do not match.
    pub fn from_files(files: &TlsFiles) -> Result<Self, IdentityError> {
        let current = Current::new(Pem::read(files)?.load(0)?);
        let connections = MemberConnections::default();
        Ok(Self::Mutual(Arc::new(MemberIdentity { files: files.clone(), current, connections })))
    }

    fn loaded(&self) -> Option<Arc<LoadedIdentity>> {
        match self {
            Self::Insecure => None,
            Self::Mutual(member) => Some(member.current.get()),
        }
    }

    /// Counts identities that were loaded since the start; 0 is the first.
    pub fn generation(&self) -> u64 {
        self.loaded().map_or(0, |loaded| loaded.generation)
    }

    /// The validity of the current certificate in Unix seconds.
    pub fn lifetime(&self) -> Option<(i64, i64)> {
        chain::read_chain_lifetime(&self.loaded()?.pem.chain().ok()?)
    }

    /// Reasons why other members would refuse the current identity as that of the member called
    /// `name`, each with the file and the remedy. `now` is the time since the Unix epoch.
    pub fn faults(&self, name: &str, now: Duration) -> Vec<String> {
        self.loaded().map_or_else(Vec::new, |loaded| check::faults(&loaded.pem, name, now))
    }

    /// A warning with the file and the remedy, if the current certificate expires soon. `now` is the
    /// time since the Unix epoch.
    pub fn expiry_warning(&self, now: Duration) -> Option<String> {
        let warning = check::describe_near_expiry(self.lifetime()?, now.as_secs())?;
        Some(format!("{CERT} {} {warning}", self.loaded()?.pem.cert.path().display()))
    }

    /// Loads the files again; returns true if they have changed and are used from now on. Ends the
    /// connections that the CA no longer covers.
    ///
    /// # Errors
    /// When the changed files cannot be used, for example because only one of them has been
    /// replaced so far. The current identity stays in use.
    pub fn reload(&self) -> Result<bool, IdentityError> {
        let Self::Mutual(member) = self else { return Ok(false) };
        let before = member.current.get();
        let now = Pem::read(&member.files)?;
        if now == before.pem {
            return Ok(false);
        }
        member.current.set(now.load(before.generation + 1)?);
        let current = member.current.get();
        if current.pem.ca != before.pem.ca {
            let ended = member.connections.end_refused(&*current.verifier);
            tracing::info!(
                ended,
                "the CA has changed; connections that it does not cover were ended"
            );
        }
        Ok(true)
    }
}

/// The ciphers of every TLS connection. As a client, Shoal prefers the post-quantum key exchange that
/// browsers use. Its greeting also has a key for X25519, so older servers need no second one.
pub fn provider() -> Arc<CryptoProvider> {
    let kx_groups =
        vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() })
}

/// The ciphers with which a member calls another. AES-128 comes first, as in browsers, since it has 10
/// rounds instead of 14, and every chunk between nodes is encrypted and decrypted.
fn member_provider() -> Arc<CryptoProvider> {
    let mut ciphers = Arc::unwrap_or_clone(provider());
    ciphers.cipher_suites.sort_by_key(|it| it.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(ciphers)
}

/// Makes [`provider`] the default of libraries that configure TLS themselves, unless there is one.
pub fn install_provider() {
    let _ = Arc::unwrap_or_clone(provider()).install_default();
}

/// The member's name in its certificate, unless a group shares it.
pub fn member_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let end_entity = webpki::EndEntityCert::try_from(certificate).ok()?;
    let suffix = format!(".{NODE_SUFFIX}");
    let mut names = end_entity.valid_dns_names().filter_map(|name| name.strip_suffix(&suffix));
    names.find(|name| *name != "*").map(str::to_owned)
}

/// Whether a certificate belongs to the member called `name`. A group's certificate has a wildcard,
/// which X.509 cannot limit to a prefix, so that limit is checked here.
pub fn claims_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let certificate = webpki::EndEntityCert::try_from(certificate);
    let group = name.rsplit_once('-').map(|(group, _)| group);
    let name = ServerName::try_from(node_name(name));
    certificate.is_ok_and(|certificate| {
        let mut groups =
            certificate.valid_dns_names().filter_map(|it| it.strip_suffix(GROUP_SUFFIX));
        groups.all(|own| Some(own) == group)
            && name.is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
    })
}
