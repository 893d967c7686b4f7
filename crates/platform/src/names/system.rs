//! Resolves host names using the system configuration.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

#[cfg(target_os = "linux")]
use super::glibc::resolve as resolve_without_libc;
use super::{Resolve, ResolveError};

/// The addresses of `localhost`, unless `/etc/hosts` lists it.
pub(super) const LOOPBACK_ADDRESSES: [IpAddr; 2] = [IpAddr::V6(Ipv6Addr::LOCALHOST), IpAddr::V4(Ipv4Addr::LOCALHOST)];

#[derive(Debug, Clone, Copy)]
pub(super) struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, host: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        async move {
            let mut addresses = match resolve_without_libc(&host).await {
                // Skip the fallback after a timeout: the C library would block a thread on the same unresponsive
                // servers.
                Err(error) if error != ResolveError::Unanswered => resolve_with_libc(&host).await.ok_or(error)?,
                result => result?,
            };
            addresses.sort_by_key(family_rank);
            Ok(addresses)
        }
        .boxed()
    }
}

/// Resolves only `localhost`. Systems other than Linux store their DNS settings elsewhere, so other lookups are left to
/// their C library.
#[cfg(not(target_os = "linux"))]
async fn resolve_without_libc(host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    if super::is_localhost(host) { Ok(LOOPBACK_ADDRESSES.to_vec()) } else { Err(ResolveError::Unknown) }
}

/// Calls `getaddrinfo` on a blocking thread, for other sources such as mDNS and LDAP.
#[cfg(not(all(target_env = "gnu", target_feature = "crt-static")))]
async fn resolve_with_libc(host: &str) -> Option<Vec<IpAddr>> {
    Some(tokio::net::lookup_host((host, 0)).await.ok()?.map(|address| address.ip()).collect())
}

/// Disabled in static builds: glibc would load the machine's NSS modules, which can crash the process if they were
/// built for a different glibc version.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
async fn resolve_with_libc(_: &str) -> Option<Vec<IpAddr>> {
    None
}

/// Orders address families as the C library does. The order matters because a listener binds the first usable address.
fn family_rank(address: &IpAddr) -> u8 {
    match address {
        IpAddr::V6(address) if address.is_unique_local() => 2,
        IpAddr::V6(_) => 0,
        IpAddr::V4(_) => 1,
    }
}
