//! Numeric addresses, which need no lookup.

use std::net::{Ipv4Addr, SocketAddr};

use super::split_host_port;

/// Parses `HOST:PORT` if the host is numeric.
pub(crate) fn parse_ip_literal(address: &str) -> Option<SocketAddr> {
    address.parse().ok().or_else(|| {
        let (host, port) = split_host_port(address).ok()?;
        Some((parse_ipv4(host)?, port).into())
    })
}

/// Parses the forms of `inet_aton`, such as `127.1`, `0x7f.1` and `0177.0.0.1`. Zero-padded numbers that are not valid
/// octal, as in `010.000.000.009`, make the whole address decimal.
fn parse_ipv4(host: &str) -> Option<Ipv4Addr> {
    parse_ipv4_with_radix(host, 8).or_else(|| parse_ipv4_with_radix(host, 10))
}

fn parse_ipv4_with_radix(host: &str, padded_radix: u32) -> Option<Ipv4Addr> {
    let number = |part: &str| {
        let (digits, radix) = match part.strip_prefix("0x").or_else(|| part.strip_prefix("0X")) {
            Some(digits) => (digits, 16),
            None => (part, if part.starts_with('0') { padded_radix } else { 10 }),
        };
        u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))
    };
    let numbers: Vec<u32> = host.split('.').map(number).collect::<Option<_>>()?;
    let (last, first) = numbers.split_last().filter(|(_, first)| first.len() < 4)?;
    // The last number fills all remaining bytes.
    let mut bytes = last.to_be_bytes();
    for (byte, number) in bytes.iter_mut().zip(first) {
        *byte = u8::try_from(*number).ok().filter(|_| *byte == 0)?;
    }
    Some(bytes.into())
}
