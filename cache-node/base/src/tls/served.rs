//! TLS for clients without certificates, at the edge and the admin listener: one certificate, from
//! files that are reloaded when they change.
//!
//! Invariants: only TLS 1.2 and 1.3. Inconsistent files, for example while both are being replaced,
//! are ignored and the previous ones stay in use. Open connections keep their certificate. Several
//! certificates, selected by SNI, are not supported.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

use super::check::format_validity;
use super::{HTTP2, lifetime, provider};
use crate::current::Current;
use crate::secrets::{SecretError, SecretFile};

/// The ALPN name of HTTP/1.1 (RFC 7301).
pub const HTTP1: &[u8] = b"http/1.1";
/// Protocols that the edge offers, in order of preference.
const PROTOCOLS: &[&[u8]] = &[HTTP2, HTTP1];

/// Files that cannot be used. The message contains no part of their content.
#[derive(Debug, thiserror::Error)]
#[error("{0}; expected a certificate chain and its private key, PEM")]
pub struct ServedError(String);

impl From<SecretError> for ServedError {
    fn from(error: SecretError) -> Self {
        Self(error.to_string())
    }
}

/// The certificate for clients, replaced when its files change.
pub struct ServedTls {
    protocols: &'static [&'static [u8]],
    current: Current<LoadedCertificate>,
}

struct LoadedCertificate {
    cert: SecretFile,
    key: SecretFile,
    config: Arc<ServerConfig>,
    lifetime: Option<(i64, i64)>,
}

impl std::fmt::Debug for ServedTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ServedTls({:?})", self.current.get().cert)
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
    pub fn load_for(
        cert: &Path,
        key: &Path,
        protocols: &'static [&'static [u8]],
    ) -> Result<Self, ServedError> {
        let loaded = parse(SecretFile::read(cert)?, SecretFile::read(key)?, protocols)?;
        Ok(Self { protocols, current: loaded.into() })
    }

    /// The acceptor for a new connection.
    pub fn acceptor(&self) -> TlsAcceptor {
        self.current.with(|current| Arc::clone(&current.config)).into()
    }

    /// The validity of the current certificate in Unix seconds.
    pub fn lifetime(&self) -> Option<(i64, i64)> {
        self.current.with(|current| current.lifetime)
    }

    /// Why clients would refuse the current certificate; `now` is the time since the Unix epoch.
    pub fn fault(&self, now: Duration) -> Option<String> {
        let current = self.current.get();
        let (from_s, to_s) = current.lifetime?;
        if (from_s..=to_s).contains(&i64::try_from(now.as_secs()).ok()?) {
            return None;
        }
        let (cert, dates) = (current.cert.path().display(), format_validity((from_s, to_s))?);
        Some(format!("{cert} is valid {dates}; issue it again, or correct this machine's clock"))
    }

    /// Loads the files again; returns true if the certificate has changed.
    ///
    /// # Errors
    /// When the changed files cannot be used. The current certificate stays in use.
    pub fn reload(&self) -> Result<bool, ServedError> {
        let before = self.current.get();
        let cert = SecretFile::read(before.cert.path())?;
        let key = SecretFile::read(before.key.path())?;
        if (&cert, &key) == (&before.cert, &before.key) {
            return Ok(false);
        }
        self.current.set(parse(cert, key, self.protocols)?);
        Ok(true)
    }
}

fn parse(
    cert: SecretFile,
    key: SecretFile,
    protocols: &[&[u8]],
) -> Result<LoadedCertificate, ServedError> {
    let (chain, private) = (cert.certificates()?, key.private_key()?);
    let lifetime = chain.first().and_then(lifetime);
    let config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, private));
    let mut config = config.map_err(|error| {
        let fault = match error {
            rustls::Error::InconsistentKeys(_) => "do not belong together",
            _ => "cannot be used together",
        };
        ServedError(format!("{} and {} {fault}", cert.path().display(), key.path().display()))
    })?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(LoadedCertificate { cert, key, config: Arc::new(config), lifetime })
}
