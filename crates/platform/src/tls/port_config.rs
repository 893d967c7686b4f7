//! Keeps the handshakes of a port cheap.
//!
//! A rustls server picks P-384 for the key exchange whenever both sides support it. That costs nearly every client a
//! second round trip, and both sides milliseconds of CPU, which is too much when thousands of clients reconnect after a
//! failover. A port therefore offers P-384 only to a client that supports nothing else.
//!
//! A client that is configured to prefer P-384 sends its first key for that group, and so needs the second round trip
//! here. That is deliberate: accepting the key would more than double the node's CPU time for the handshake, and the
//! node's CPU is what all reconnecting clients wait for.

use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::server::Acceptor;
use rustls::{NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::crypto_provider;

const FAST_GROUPS: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct PortConfig {
    fast_groups: Arc<ServerConfig>,
    all_groups: Arc<ServerConfig>,
}

impl PortConfig {
    pub(super) fn new(
        build: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, rustls::Error>,
    ) -> Result<Self, rustls::Error> {
        let mut fast = Arc::unwrap_or_clone(crypto_provider());
        fast.kx_groups.retain(|group| FAST_GROUPS.contains(&group.name()));
        Ok(Self { fast_groups: Arc::new(build(Arc::new(fast))?), all_groups: Arc::new(build(crypto_provider())?) })
    }

    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(self, stream: S) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let offered = start.client_hello().named_groups().unwrap_or_default();
        let is_fast = offered.iter().any(|group| FAST_GROUPS.contains(group));
        start.into_stream(if is_fast { self.fast_groups } else { self.all_groups }).await
    }
}
