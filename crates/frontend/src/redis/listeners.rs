//! The ports of the Redis API, and the addresses under which they are announced.

use std::future::pending;
use std::io;
use std::net::SocketAddr;

use leasehold_consensus::{AdvertisedAddress, RedisAddresses};
use leasehold_platform::net::Listener;
use tokio::net::TcpListener;

use super::transport::Transport;
use crate::options::RedisOptions;

/// The bound listeners of the Redis API.
#[derive(Debug)]
pub struct RedisListeners {
    /// Serves locks and Sentinel commands.
    pub data: RedisListener,
    /// Serves only Sentinel commands, for clients that require a Sentinel to identify itself as one.
    pub sentinel: Option<TcpListener>,
}

/// A source of Redis connections.
#[derive(Debug)]
pub enum RedisListener {
    Tcp(TcpListener),
    /// A listener of the simulation. Its connections do not use TLS.
    Simulated(Listener),
}

impl From<TcpListener> for RedisListener {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl RedisListener {
    /// Returns the bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Simulated(listener) => listener.local_addr(),
        }
    }

    async fn accept(&mut self) -> io::Result<(Transport, SocketAddr)> {
        match self {
            Self::Tcp(listener) => accept_tcp(listener).await,
            Self::Simulated(listener) => {
                listener.accept().await.map(|(stream, peer)| (Transport::simulated(stream), peer))
            }
        }
    }
}

async fn accept_tcp(listener: &TcpListener) -> io::Result<(Transport, SocketAddr)> {
    listener.accept().await.map(|(tcp, peer)| (Transport::Tcp(tcp), leasehold_platform::names::canonical_address(peer)))
}

/// The listener that accepted a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortKind {
    Data,
    Sentinel,
}

impl PortKind {
    /// Returns the server mode that `HELLO` and `INFO` report.
    pub(super) fn mode(self) -> &'static str {
        match self {
            Self::Data => "standalone",
            Self::Sentinel => "sentinel",
        }
    }
}

impl RedisListeners {
    /// Accepts a connection on either port. This method is cancel safe.
    pub(super) async fn accept(&mut self) -> (PortKind, io::Result<(Transport, SocketAddr)>) {
        let sentinel = async {
            let Some(listener) = &self.sentinel else { return pending().await };
            accept_tcp(listener).await
        };
        tokio::select! {
            accepted = self.data.accept() => (PortKind::Data, accepted),
            accepted = sentinel => (PortKind::Sentinel, accepted),
        }
    }

    pub(super) fn advertised_addresses(&self, options: &RedisOptions) -> RedisAddresses {
        let node = AdvertisedAddress { address: options.node_address.clone(), is_configured: false };
        let data = advertised_address(options.advertise_address.as_deref(), self.data.local_addr().ok(), &node);
        let sentinel = self.sentinel.as_ref().map(|listener| {
            advertised_address(options.sentinel_advertise_address.as_deref(), listener.local_addr().ok(), &data)
        });
        RedisAddresses { data, sentinel }
    }
}

/// Returns the configured address, or else the bound one, with a wildcard host replaced by the host of `fallback`.
fn advertised_address(
    configured: Option<&str>,
    bound: Option<SocketAddr>,
    fallback: &AdvertisedAddress,
) -> AdvertisedAddress {
    let (address, is_configured) = match (configured, bound, fallback.address.rsplit_once(':')) {
        (Some(address), ..) => (address.to_owned(), true),
        (None, Some(bound), Some((host, _))) if bound.ip().is_unspecified() => {
            (format!("{host}:{}", bound.port()), fallback.is_configured)
        }
        _ => (bound.map(|bound| bound.to_string()).unwrap_or_default(), false),
    };
    AdvertisedAddress { address, is_configured }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wildcard_listener_takes_host_from_fallback() {
        let address = |address: &str, is_configured| AdvertisedAddress { address: address.into(), is_configured };
        let advertise =
            |configured, bound: &str| advertised_address(configured, bound.parse().ok(), &address("a:1", true));
        assert_eq!(advertise(Some("b:3"), "0.0.0.0:2"), address("b:3", true));
        assert_eq!(advertise(None, "0.0.0.0:2"), address("a:2", true));
        assert_eq!(advertise(None, "127.0.0.1:2"), address("127.0.0.1:2", false));
    }
}
