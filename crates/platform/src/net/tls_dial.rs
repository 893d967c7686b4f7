//! Outgoing TLS connections.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rustls::ClientConfig;
use rustls::pki_types::{IpAddr, ServerName};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::dial::{connect_tcp, lookup_future, reach_future};
use super::port::{PlaintextMode, TlsPolicy};
use super::{ByteStream, Dial, Dialer, IoPoll, host_of};
use crate::names::{AddressCache, parse_ip_literal};
use crate::tls::{ClientTls, NodeTls, VerifiedChain, describe_tls_error};

impl Dialer {
    /// Returns a dialer that uses TLS and only accepts nodes that `tls` trusts.
    #[must_use]
    pub fn encrypted(self, tls: &ClientTls) -> Self {
        Self { transport: Arc::new(ClientTlsDial(tls.clone(), self.hosts.clone())), ..self }
    }

    /// Returns a dialer that fails every connection with the given message.
    #[must_use]
    pub fn unusable(self, reason: String) -> Self {
        Self { transport: Arc::new(FailingDial(reason)), ..self }
    }

    /// Returns the message of an [unusable](Self::unusable) dialer.
    #[must_use]
    pub fn unusable_reason(&self) -> Option<&str> {
        self.transport.unusable_reason()
    }

    /// Returns the dialer that a node uses for its peers. If plaintext is allowed, it falls back to plaintext for peers
    /// that do not use TLS yet.
    #[must_use]
    pub fn between_peers(security: &TlsPolicy) -> Self {
        let hosts = AddressCache::default();
        let dial = PeerDial {
            policy: security.clone(),
            address_cache: hosts.clone(),
            secret_names: security.tls.secret_names(),
        };
        Self { transport: Arc::new(dial), hosts, ..Self::default() }
    }
}

impl ClientTls {
    /// Performs the handshake on a connection to any client port of a node. It offers no application protocol.
    pub async fn handshake(&self, tcp: TcpStream) -> io::Result<Box<dyn ByteStream>> {
        let name = ServerName::IpAddress(tcp.peer_addr()?.ip().into());
        Ok(Box::new(TlsConnector::from(self.without_alpn().0).connect(name, tcp).await?))
    }

    fn without_alpn(&self) -> Self {
        let mut config = ClientConfig::clone(&self.0);
        config.alpn_protocols.clear();
        Self(Arc::new(config))
    }
}

/// Dials nodes over TLS on behalf of a client.
struct ClientTlsDial(ClientTls, AddressCache);

impl Dial for ClientTlsDial {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (config, hosts) = (Arc::clone(&self.0.0), self.1.clone());
        async move {
            let stream = handshake(config, &hosts, &address).await?.map_err(explain_handshake_error)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        }
        .boxed()
    }

    fn dial_any_protocol(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        Self(self.0.without_alpn(), self.1.clone()).dial(address)
    }

    fn reach(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        reach_future(&self.1, address)
    }

    fn look_up(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        lookup_future(&self.1, address)
    }

    fn with_address_cache(&self, hosts: AddressCache) -> Option<Arc<dyn Dial>> {
        Some(Arc::new(Self(self.0.clone(), hosts)))
    }

    fn is_encrypted(&self) -> bool {
        true
    }
}

/// Fails every connection. Used when the client's settings are invalid.
struct FailingDial(String);

impl Dial for FailingDial {
    fn unusable_reason(&self) -> Option<&str> {
        Some(&self.0)
    }

    fn dial(&self, _: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let error = io::Error::new(ErrorKind::InvalidInput, self.0.clone());
        async move { Err(error) }.boxed()
    }

    /// Returns true, because nothing is ever sent.
    fn is_encrypted(&self) -> bool {
        true
    }
}

/// Dials peers on behalf of a node.
struct PeerDial {
    policy: TlsPolicy,
    address_cache: AddressCache,
    secret_names: Vec<String>,
}

impl Dial for PeerDial {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (security, hosts) = (self.policy.clone(), self.address_cache.clone());
        async move {
            match handshake(Arc::clone(&security.tls.configs().peer_client), &hosts, &address).await? {
                Err(error) if security.allows_plaintext_peers() && is_non_tls_server(&error) => {
                    Ok(Box::new(connect_tcp(&hosts, &address).await?) as Box<dyn ByteStream>)
                }
                result => Ok(Box::new(PeerStream::new(result.map_err(explain_handshake_error)?, security.tls))
                    as Box<dyn ByteStream>),
            }
        }
        .boxed()
    }

    fn reach(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        reach_future(&self.address_cache, address)
    }

    fn encryption(&self) -> &'static str {
        match self.policy.plaintext {
            PlaintextMode::Allowed => "optional",
            PlaintextMode::Rejected => "required",
        }
    }

    fn secrets(&self) -> &[String] {
        &self.secret_names
    }

    fn present_secrets(&self) -> Vec<String> {
        self.policy.tls.secret_names()
    }

    fn certificate_expires_in(&self) -> Option<Duration> {
        self.policy.tls.expires_in()
    }
}

/// Connects and performs the TLS handshake. The outer error is from connecting, the inner one from the handshake.
async fn handshake(
    config: Arc<ClientConfig>,
    hosts: &AddressCache,
    address: &str,
) -> io::Result<io::Result<TlsStream<TcpStream>>> {
    let tcp = connect_tcp(hosts, address).await?;
    let name = match parse_ip_literal(address) {
        Some(address) => ServerName::IpAddress(IpAddr::from(address.ip())),
        None => ServerName::try_from(host_of(address).to_owned()).map_err(io::Error::other)?,
    };
    Ok(TlsConnector::from(config).connect(name, tcp).await)
}

/// A connection to a peer. Reads and writes fail once the peer is no longer trusted.
struct PeerStream {
    stream: TlsStream<TcpStream>,
    tls: NodeTls,
    verified_chain: Option<VerifiedChain>,
}

impl PeerStream {
    fn new(stream: TlsStream<TcpStream>, tls: NodeTls) -> Self {
        let verified_chain = tls.verify_node_chain(stream.get_ref().1.peer_certificates().unwrap_or_default());
        Self { stream, tls, verified_chain }
    }

    fn stream(&mut self) -> io::Result<Pin<&mut TlsStream<TcpStream>>> {
        ensure_still_trusted(&self.tls, self.verified_chain.as_mut())?;
        Ok(Pin::new(&mut self.stream))
    }
}

/// Returns an error if the remote side presented a node certificate that is no longer trusted.
pub(super) fn ensure_still_trusted(tls: &NodeTls, verified_chain: Option<&mut VerifiedChain>) -> io::Result<()> {
    let is_trusted = verified_chain.is_none_or(|verified_chain| tls.is_still_trusted(verified_chain));
    let untrusted = || io::Error::new(ErrorKind::PermissionDenied, "peer certificate is no longer trusted");
    is_trusted.then_some(()).ok_or_else(untrusted)
}

impl AsyncRead for PeerStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> IoPoll<()> {
        // A TLS error can surface on a read: in TLS 1.3, the other node rejects our certificate only after our side of
        // the handshake has completed.
        self.stream()?.poll_read(cx, buf).map_err(reword_tls_error)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> IoPoll<usize> {
        self.stream()?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> IoPoll<()> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> IoPoll<usize> {
        self.stream()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

pub(super) fn as_tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns whether the server responded with something other than TLS, or closed the connection during the handshake.
fn is_non_tls_server(error: &io::Error) -> bool {
    match as_tls_error(error) {
        Some(error) => matches!(error, rustls::Error::InvalidMessage(_)),
        None => matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
    }
}

fn explain_handshake_error(error: io::Error) -> io::Error {
    let text = match (is_non_tls_server(&error), as_tls_error(&error)) {
        (false, _) => return reword_tls_error(error),
        (true, Some(_)) => {
            "the server does not use TLS: if it is a node, start it with --secret-file, or connect without TLS"
        }
        (true, None) => {
            "the connection was closed during the TLS handshake: a proxy there reaches no node, or the server does \
             not use TLS"
        }
    };
    io::Error::new(error.kind(), text)
}

/// Replaces the message of a TLS error with a readable one. Other errors are returned unchanged.
fn reword_tls_error(error: io::Error) -> io::Error {
    match as_tls_error(&error) {
        Some(cause) => io::Error::new(error.kind(), RewordedTlsError(cause.clone())),
        None => error,
    }
}

/// A TLS error with a readable message. It reports no source, because callers show the last error of the chain.
#[derive(Debug)]
struct RewordedTlsError(rustls::Error);

impl fmt::Display for RewordedTlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_tls_error(&self.0))
    }
}

impl std::error::Error for RewordedTlsError {}

/// Returns whether a dial failed because one of this crate's verifiers rejected the server's certificate. They report
/// that as `General`, with a message that includes the remedy.
#[must_use]
pub fn is_certificate_rejected(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<RewordedTlsError>());
    matches!(cause, Some(RewordedTlsError(rustls::Error::General(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_certificate_is_recognized_after_its_error_is_reworded() {
        let explain = |error: rustls::Error| explain_handshake_error(io::Error::new(ErrorKind::InvalidData, error));
        let rejected = explain(rustls::Error::General("unknown issuer".to_owned()));
        assert!(is_certificate_rejected(&rejected));
        assert_eq!(rejected.to_string(), "unknown issuer");
        let alert = explain(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired));
        assert!(!is_certificate_rejected(&alert));
    }
}
