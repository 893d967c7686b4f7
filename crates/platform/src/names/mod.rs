//! Host name resolution.
//!
//! A lookup can take seconds while a name server is down, so connections use the host's last known addresses while the
//! lookup runs in the background ([`AddressCache`]).

mod cache;
mod literal;
mod race;
mod system;

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use futures_util::future::BoxFuture;
use rustix::io::Errno;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};

pub use self::cache::AddressCache;
pub(crate) use self::literal::parse_ip_literal;
use self::system::SystemResolver;

/// The listen backlog, which the kernel caps at `net.core.somaxconn`. When a node dies, its clients all reconnect at
/// the same time, and each one that overflows the backlog waits a second for its SYN to be retransmitted. Tokio's
/// default is 128.
const LISTEN_BACKLOG: i32 = i32::MAX;

/// A host name resolver.
pub trait Resolve: Send + Sync + 'static {
    /// Returns at least one address for `host`, in order of preference.
    fn resolve(&self, host: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>>;
}

/// The reason why a host name could not be resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResolveError {
    /// There is no such name, or it has no address.
    Unknown,
    /// The name servers do not respond, or fail temporarily. The C library does not distinguish the two.
    Unanswered,
    /// The name servers respond with a permanent error.
    ServerFailure,
}

impl fmt::Display for ResolveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "cannot resolve the host name: no such host",
            Self::Unanswered => "cannot resolve the host name: no response from any name server, or only errors",
            Self::ServerFailure => "cannot resolve the host name: the name servers returned an error",
        })
    }
}

impl std::error::Error for ResolveError {}

impl From<ResolveError> for io::Error {
    fn from(error: ResolveError) -> Self {
        Self::other(error)
    }
}

impl ResolveError {
    /// Searches the source chain of `error` for a `ResolveError`.
    #[must_use]
    pub fn find(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        std::iter::successors(Some(error), |error| error.source())
            .filter_map(|error| error.downcast_ref::<io::Error>())
            .find_map(|error| error.get_ref()?.downcast_ref().copied())
    }
}

/// Connects to `HOST:PORT` over TCP.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    AddressCache::default().connect(address, TcpStream::connect).await
}

/// Returns the socket addresses of `HOST:PORT`.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Some(address) = parse_ip_literal(address) {
        return Ok(vec![address]);
    }
    let (host, port) = split_host_port(address)?;
    Ok(SystemResolver.resolve(host.to_owned()).await?.into_iter().map(|ip| (ip, port).into()).collect())
}

/// Listens on `HOST:PORT`, using the first of the host's addresses that can be bound. On a machine without IPv6, `[::]`
/// stands for `0.0.0.0`.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    let addresses = resolve(address).await?;
    let listener = match TcpListener::bind(&addresses[..]).await {
        Ok(listener) => listener,
        Err(error) => TcpListener::bind(ipv4_fallback(&addresses, &error).ok_or(error)?).await?,
    };
    SockRef::from(&listener).listen(LISTEN_BACKLOG)?;
    Ok(listener)
}

/// Returns the IPv4 wildcard address if binding the IPv6 wildcard address failed because the kernel has no IPv6.
fn ipv4_fallback(addresses: &[SocketAddr], error: &io::Error) -> Option<SocketAddr> {
    let wildcard = addresses.iter().find(|address| address.ip() == Ipv6Addr::UNSPECIFIED)?;
    (Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT)).then(|| (Ipv4Addr::UNSPECIFIED, wildcard.port()).into())
}

/// Converts `[::ffff:10.0.0.1]:1`, the form in which a listener on `[::]` reports an IPv4 client, to `10.0.0.1:1`.
#[must_use]
pub fn canonical_address(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

fn split_host_port(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not HOST:PORT")))
}

/// Returns whether `host` is `localhost` or a subdomain of it (RFC 6761).
pub(crate) fn is_localhost(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    host == "localhost" || host.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn parse_ips(texts: &[&str]) -> Vec<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn ip_literals_are_parsed_in_standard_and_inet_aton_forms() {
        for (text, expected) in [
            ("10.0.0.1:7400", Some("10.0.0.1:7400")),
            ("[fe80::1%2]:1", Some("[fe80::1%2]:1")),
            ("0:7400", Some("0.0.0.0:7400")),
            ("127.1:1", Some("127.0.0.1:1")),
            ("10.1.258:1", Some("10.1.1.2:1")),
            ("10.1.65536:1", None),
            ("1.2.3.4.5:1", None),
            ("10.0.0.256:1", None),
            ("box-1:1", None),
            ("1.box:1", None),
        ] {
            assert_eq!(parse_ip_literal(text), expected.map(|expected| expected.parse().unwrap()), "{text}");
        }
        assert!(split_host_port("box-1").is_err() && split_host_port("box-1:99999").is_err());
    }

    #[test]
    fn only_ipv6_wildcard_without_ipv6_falls_back_to_ipv4() {
        let fallback = |address: &str, errno: Errno| ipv4_fallback(&[address.parse().unwrap()], &errno.into());
        assert_eq!(fallback("[::]:7400", Errno::AFNOSUPPORT), "0.0.0.0:7400".parse().ok());
        assert_eq!(fallback("[::]:7400", Errno::ADDRINUSE), None);
        assert_eq!(fallback("[::1]:7400", Errno::AFNOSUPPORT), None);
    }

    #[tokio::test]
    async fn ipv6_wildcard_accepts_ipv4_client_under_its_ipv4_address() {
        let mut listener = crate::net::Listener::from(bind("[::]:0").await.unwrap());
        let client = connect(&format!("127.0.0.1:{}", listener.local_addr().unwrap().port())).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn localhost_binds_and_connects_on_loopback() {
        for host in ["localhost", "LocalHost.", "127.0.0.1"] {
            let listener = bind(&format!("{host}:0")).await.unwrap();
            let address = listener.local_addr().unwrap();
            assert!(address.ip().is_loopback());
            connect(&format!("{host}:{}", address.port())).await.unwrap();
        }
    }
}
