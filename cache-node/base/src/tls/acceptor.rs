//! The server's side of a TLS handshake.
//!
//! Decided: the key exchange is the client's first choice among ours, because its greeting already has a
//! key for that one. rustls would choose P-384 whenever a client lists it, as all browsers do. That costs
//! a further round trip, and several times the CPU time of X25519. So there is one configuration for each
//! key exchange, and the greeting selects one.

use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::server::ClientHello;
use rustls::{ConfigBuilder, NamedGroup, ServerConfig, WantsVerifier};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::provider;

/// Accepts connections with TLS 1.2 and 1.3. Clones are cheap.
#[derive(Clone)]
pub struct TlsAcceptor(Arc<[(NamedGroup, Arc<ServerConfig>)]>);

impl TlsAcceptor {
    /// Creates an acceptor whose configurations `configure` completes.
    pub(super) fn new(
        configure: impl Fn(
            ConfigBuilder<ServerConfig, WantsVerifier>,
        ) -> Result<ServerConfig, rustls::Error>,
    ) -> Result<Self, rustls::Error> {
        let all = provider();
        let configs = all.kx_groups.iter().map(|&group| {
            let only = CryptoProvider { kx_groups: vec![group], ..CryptoProvider::clone(&all) };
            let builder = ServerConfig::builder_with_provider(Arc::new(only))
                .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?;
            Ok((group.name(), Arc::new(configure(builder)?)))
        });
        configs.collect::<Result<_, _>>().map(Self)
    }

    /// Returns an acceptor that offers `protocols`, which are in order of preference.
    pub(super) fn with_protocols(&self, protocols: &[&[u8]]) -> Self {
        let configs = self.0.iter().map(|(group, config)| {
            let mut config = ServerConfig::clone(config);
            config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
            (*group, Arc::new(config))
        });
        Self(configs.collect())
    }

    /// Performs the handshake.
    ///
    /// # Errors
    /// When the connection ends, or one side refuses the other.
    pub async fn accept<S>(&self, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let greeted = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let config = self.select(&greeted.client_hello());
        greeted.into_stream(config).await
    }

    /// If no key exchange is common, any configuration sends the client the alert for that.
    fn select(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let has_tls13 = hello.cipher_suites().iter().any(|suite| u16::from(*suite) >> 8 == 0x13);
        let offered = hello.named_groups().unwrap_or_default().iter();
        // TLS 1.2 has no post-quantum key exchange, but its clients may list one.
        let mut usable = offered.filter(|name| has_tls13 || **name != NamedGroup::X25519MLKEM768);
        let common = usable.find_map(|name| self.0.iter().find(|(group, _)| group == name));
        Arc::clone(&common.unwrap_or(&self.0[0]).1)
    }
}
