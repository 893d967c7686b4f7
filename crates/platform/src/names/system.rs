//! Resolves host names with the C library.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::{Resolve, ResolveError, is_localhost};

/// The addresses of `localhost`, unless `/etc/hosts` lists it.
const LOOPBACK_ADDRESSES: [IpAddr; 2] = [IpAddr::V6(Ipv6Addr::LOCALHOST), IpAddr::V4(Ipv4Addr::LOCALHOST)];
/// As in `getent ahosts`: prefer the address families that this machine has.
const LOOKUP_FLAGS: i32 = libc::AI_ADDRCONFIG | libc::AI_V4MAPPED;

#[derive(Debug, Clone, Copy)]
pub(super) struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, host: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        let (sender, receiver) = oneshot::channel();
        // A lookup cannot be canceled, and a runtime waits for its blocking tasks when it shuts down. With a thread of
        // its own, a silent name server does not delay the exit. If the thread cannot start, the sender is dropped.
        let _detached =
            std::thread::Builder::new().name("resolver".to_owned()).spawn(move || sender.send(look_up(&host)));
        receiver.map(|result| result.unwrap_or(Err(ResolveError::Unanswered))).boxed()
    }
}

/// Applies the reserved names of RFC 6761, which the C library leaves to the name servers: `localhost` is always this
/// machine, and `invalid` never exists.
fn look_up(host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    let relative = host.strip_suffix('.').unwrap_or(host);
    if is_localhost(host) {
        // Ask for both families regardless of the machine's addresses, because a node may listen on either.
        let mut listed = look_up_in_libc(relative, 0).unwrap_or_default();
        listed.retain(IpAddr::is_loopback);
        Ok(if listed.is_empty() { LOOPBACK_ADDRESSES.to_vec() } else { listed })
    } else if relative.to_ascii_lowercase().ends_with(".invalid") {
        Err(ResolveError::Unknown)
    } else {
        look_up_in_libc(host, LOOKUP_FLAGS)
    }
}

fn look_up_in_libc(host: &str, flags: i32) -> Result<Vec<IpAddr>, ResolveError> {
    let hints = AddrInfoHints { flags, socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    let found = getaddrinfo(Some(host), None, Some(hints)).map_err(|error| match error.kind() {
        LookupErrorKind::Again | LookupErrorKind::Memory | LookupErrorKind::System => ResolveError::Unanswered,
        LookupErrorKind::Fail => ResolveError::ServerFailure,
        _ => ResolveError::Unknown,
    })?;
    Ok(found.flatten().map(|info| info.sockaddr.ip().to_canonical()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_names_resolve_without_being_listed() {
        let addresses = look_up("Node-1.LocalHost.").unwrap();
        assert!(!addresses.is_empty() && addresses.iter().all(IpAddr::is_loopback), "{addresses:?}");
        assert_eq!(look_up("node.Invalid."), Err(ResolveError::Unknown));
    }
}
