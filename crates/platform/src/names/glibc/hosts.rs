//! Parsing of `/etc/hosts`.

use std::net::{IpAddr, Ipv4Addr};

use super::config::{AddressFamily, split_fields};

/// Returns the addresses of all lines that list `host`, in the order of the file.
pub(super) fn find_addresses(text: &str, host: &str, family: AddressFamily) -> Vec<IpAddr> {
    let address = |line| {
        let mut words = split_fields(line);
        let address = words.next()?;
        words.find(|name| name.eq_ignore_ascii_case(host))?;
        match (family, address.parse().ok()?) {
            (AddressFamily::V4, IpAddr::V6(address)) if address.is_loopback() => Some(Ipv4Addr::LOCALHOST.into()),
            (AddressFamily::V4, IpAddr::V6(address)) => address.to_ipv4_mapped().map(IpAddr::V4),
            (AddressFamily::V6, IpAddr::V4(_)) => None,
            (_, address) => Some(address),
        }
    };
    text.lines().filter_map(address).collect()
}
