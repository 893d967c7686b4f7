//! Resolves names by the rules of glibc's `files` and `dns` services, without blocking a thread on the network.
//!
//! A name that `getent ahosts` resolves has the same addresses here; `tests/scenarios.txt` compares the two. The
//! exceptions are the reserved names of RFC 6761: `localhost` is always this machine, and `invalid` is not queried.

mod config;
mod hosts;
mod query;
mod resolv_conf;
mod search;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use self::config::{AddressFamily, ResolverConfig};
use super::system::LOOPBACK_ADDRESSES;
use super::{ResolveError, is_localhost};

pub(super) async fn resolve(host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    let config = tokio::task::spawn_blocking(ResolverConfig::read).await.map_err(|_| ResolveError::Unanswered)?;
    let relative = host.strip_suffix('.').unwrap_or(host);
    if is_localhost(host) {
        // Return both families regardless of the configured interfaces, because a node may listen on either.
        let listed = hosts::find_addresses(&config.hosts_file, relative, AddressFamily::Any);
        return Ok(if listed.is_empty() { LOOPBACK_ADDRESSES.to_vec() } else { listed });
    }
    if !config.is_dns_first
        && let Some(listed) = lookup_in_hosts_file(&config, host)
    {
        return Ok(listed);
    }
    // glibc does not match a name with a trailing dot against /etc/hosts, so that is only a last resort.
    lookup_in_dns(&config, host).await.or_else(|error| {
        lookup_in_hosts_file(&config, host).or_else(|| lookup_in_hosts_file(&config, relative)).ok_or(error)
    })
}

fn lookup_in_hosts_file(config: &ResolverConfig, host: &str) -> Option<Vec<IpAddr>> {
    let mut listed = config.families.iter().map(|family| hosts::find_addresses(&config.hosts_file, host, *family));
    let mut listed = listed.find(|addresses| !addresses.is_empty())?;
    if !config.allows_multiple_addresses {
        listed.truncate(1);
    }
    Some(listed)
}

async fn lookup_in_dns(config: &ResolverConfig, host: &str) -> Result<Vec<IpAddr>, ResolveError> {
    let mut result = Err(ResolveError::Unknown);
    if host.trim_end_matches('.').to_ascii_lowercase().ends_with(".invalid") {
        return result;
    }
    for family in if config.resolv_conf.no_aaaa { &[AddressFamily::V4] } else { config.families } {
        result =
            search::search(&config.resolv_conf, config.resolve_alias(host).as_deref().unwrap_or(host), *family).await;
        if result.is_ok() {
            break;
        }
    }
    // If no name servers are configured, the failure is not a temporary outage.
    result.map_err(|error| if config.resolv_conf.servers.is_empty() { ResolveError::Unknown } else { error })
}
