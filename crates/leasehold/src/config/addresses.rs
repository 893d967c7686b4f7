//! Parses and validates listen addresses, peer addresses and HTTP origins.

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV6};

use leasehold_platform::net::is_loopback;
use leasehold_platform::settings;

use super::raw::RawSettings;
use super::{ConfigError, HTTP_LISTEN_DEFAULT, LISTEN_DEFAULT, PEER_LISTEN_DEFAULT};

pub(super) struct ListenAddresses {
    pub(super) client: String,
    pub(super) peer: String,
    pub(super) http: String,
    /// `None` disables the Redis listener.
    pub(super) redis: Option<String>,
    /// `None` disables the dedicated Sentinel listener.
    pub(super) sentinel: Option<String>,
}

impl ListenAddresses {
    /// `own_peer_address` is the address at which peers connect to this node, or `None` in a single-node cluster.
    pub(super) fn resolve(raw: &RawSettings, own_peer_address: Option<&String>) -> Result<Self, ConfigError> {
        let client = parse_address("listen", raw.listen.as_deref().unwrap_or(LISTEN_DEFAULT))?;
        let has_peer_listen = raw.peer_listen.is_some();
        let peer = parse_address("peer-listen", raw.peer_listen.as_deref().unwrap_or(PEER_LISTEN_DEFAULT))?;
        if let Some(own_peer_address) = own_peer_address.filter(|address| !has_peer_listen && !is_loopback(address)) {
            let problem = format!(
                "required: this node's address in `peers` is {own_peer_address}, but it listens on {PEER_LISTEN_DEFAULT} by \
                 default, which other machines cannot reach"
            );
            return Err(ConfigError::new("peer-listen", problem));
        }
        let http = parse_address("http-listen", raw.http_listen.as_deref().unwrap_or(HTTP_LISTEN_DEFAULT))?;
        let redis = parse_optional_address("redis-listen", raw.redis.listen.as_deref())?;
        let sentinel = parse_optional_address("redis-sentinel-listen", raw.redis.sentinel_listen.as_deref())?;
        if sentinel.is_some() && redis.is_none() {
            let problem = "Sentinel directs clients to the Redis port, which is disabled: set redis-listen too";
            return Err(ConfigError::new("redis-sentinel-listen", problem));
        }
        check_port_conflicts(&[
            ("listen", Some(&client)),
            ("peer-listen", Some(&peer)),
            ("http-listen", Some(&http)),
            ("redis-listen", redis.as_ref()),
            ("redis-sentinel-listen", sentinel.as_ref()),
        ])?;
        Ok(Self { client, peer, http, redis, sentinel })
    }
}

/// Replaces a wildcard host in `listen` with the loopback address.
pub(super) fn connectable_address(listen: &str) -> String {
    match listen.rsplit_once(':') {
        Some(("0.0.0.0" | "[::]" | "", port)) => format!("127.0.0.1:{port}"),
        _ => listen.to_owned(),
    }
}

/// Returns the address to advertise for a listener bound to `bound_address`. A wildcard host is replaced by the host of
/// `peer_address`.
pub(crate) fn client_address(bound_address: SocketAddr, peer_address: &str) -> String {
    match peer_address.rsplit_once(':') {
        Some((host, _)) if bound_address.ip().is_unspecified() => format!("{host}:{}", bound_address.port()),
        _ => bound_address.to_string(),
    }
}

pub(super) fn parse_peers(text: &str) -> Result<BTreeMap<u64, String>, ConfigError> {
    let invalid = |problem: String| ConfigError::new("peers", problem);
    let text = settings::clean_list(text).map_err(|error| invalid(error.to_string()))?;
    // Semicolons and whitespace cannot occur in an address, so accept them as separators.
    let text = text.replace(|c: char| c == ';' || c.is_whitespace(), ",");
    let mut peers = BTreeMap::new();
    for item in text.split(',').filter(|item| !item.is_empty()) {
        let (id, address) =
            item.split_once('=').ok_or_else(|| invalid(format!("{item:?} is not of the form ID=HOST:PORT")))?;
        let number: u64 = id.parse().map_err(|_| invalid(format!("{id:?} is not a valid node id")))?;
        if number == 0 {
            return Err(invalid("node ids start at 1".into()));
        }
        let address = parse_address("peers", address)?;
        if peers.values().any(|other| *other == address) {
            return Err(invalid(format!("{address} is listed twice")));
        }
        if peers.insert(number, address).is_some() {
            return Err(invalid(format!("node {number} is listed twice")));
        }
    }
    if peers.is_empty() { Err(invalid("lists no nodes".into())) } else { Ok(peers) }
}

/// Parses a list of origins and normalizes them to the form that browsers send, without a trailing slash.
pub(super) fn parse_origins(text: &str) -> Result<Vec<String>, ConfigError> {
    let items =
        text.split([',', ';', ' ']).map(|item| settings::trim_quotes_and_whitespace(item).trim_end_matches('/'));
    let origins = items.filter(|item| !item.is_empty()).map(|origin| match origin.split_once("://") {
        Some(("http" | "https", host)) if !host.is_empty() && !host.contains(['/', '*', '@']) => Ok(origin.to_owned()),
        _ => {
            let problem = format!("{origin:?} is not a valid origin: use the form https://locks.example.org");
            Err(ConfigError::new("http-origins", problem))
        }
    });
    origins.collect()
}

/// Returns a warning if a peer address in a multi-node cluster has a wildcard host or port 0.
pub(super) fn unreachable_peer_warning(id: u64, address: &str, count: usize) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    let is_wildcard = matches!(host, "0.0.0.0" | "[::]");
    (count > 1 && (is_wildcard || port == "0")).then(|| {
        format!("peers: other nodes cannot reach node {id} at {address}: use an address that they can connect to")
    })
}

/// Fails if two listeners use the same port on overlapping addresses.
fn check_port_conflicts(listeners: &[(&str, Option<&String>)]) -> Result<(), ConfigError> {
    let split = |address: &'_ String| address.rsplit_once(':').map(|(host, port)| (host.to_owned(), port.to_owned()));
    let mut seen: Vec<(&str, String, String)> = Vec::new();
    for (field, address) in listeners {
        let Some((host, port)) = address.and_then(split).filter(|(_, port)| port != "0") else { continue };
        let is_wildcard = |host: &str| matches!(host, "0.0.0.0" | "[::]");
        let conflicts = |(_, other, other_port): &&(&str, String, String)| {
            *other_port == port && (*other == host || is_wildcard(other) || is_wildcard(&host))
        };
        if let Some((other, ..)) = seen.iter().find(conflicts) {
            let problem = format!("port {port} is already used by {other}: choose another port");
            return Err(ConfigError::new(*field, problem));
        }
        seen.push((field, host, port));
    }
    Ok(())
}

/// Like [`parse_address`], for a setting without a default.
pub(super) fn parse_optional_address(field: &str, address: Option<&str>) -> Result<Option<String>, ConfigError> {
    address.map(|address| parse_address(field, address)).transpose()
}

/// Validates a `HOST:PORT` address and returns it without surrounding whitespace or quotes.
pub(super) fn parse_address(field: &str, address: &str) -> Result<String, ConfigError> {
    let address = settings::trim_quotes_and_whitespace(address);
    let port_only = address.strip_prefix("*:").or_else(|| address.strip_prefix(':'));
    if let Some(port) = port_only.or_else(|| address.parse::<u16>().is_ok().then_some(address)) {
        let problem =
            format!("{address:?} has no host: use 127.0.0.1:{port}, or 0.0.0.0:{port} to listen on all interfaces");
        return Err(ConfigError::new(field, problem));
    }
    let problem = || {
        let form = "HOST:PORT (omit http://, and put an IPv6 address in square brackets)";
        ConfigError::new(field, format!("{address:?} is not of the form {form}"))
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(problem)?;
    let zone = host.strip_suffix(']').and_then(|ip| Some(ip.split_once('%')?.1));
    if let Some(zone) = zone.filter(|zone| zone.parse::<u32>().is_err()) {
        let problem = format!("{address:?} has the zone {zone:?}: use the interface's number, which `ip link` shows");
        return Err(ConfigError::new(field, problem));
    }
    let is_valid_host = match host.strip_prefix('[') {
        // An IPv6 address may have a zone, such as %2.
        Some(_) => address.parse::<SocketAddrV6>().is_ok(),
        None => !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/:@[]".contains(c)),
    };
    if is_valid_host && port.parse::<u16>().is_ok() { Ok(address.to_owned()) } else { Err(problem()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_must_be_a_number() {
        assert_eq!(parse_address("listen", "[fe80::1%1]:7400").unwrap(), "[fe80::1%1]:7400");
        let error = parse_address("listen", "[fe80::1%lo]:7400").unwrap_err().to_string();
        assert!(error.contains("use the interface's number"), "{error}");
    }
}
