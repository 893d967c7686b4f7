//! Mock DNS servers, one per host, that resolve the node hostnames.
//!
//! All hosts share one `/etc/resolv.conf`. Each has the address in that file on its own loopback interface.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::super::shell::run;
use super::Host;

/// As in `tests/scripts/lib/namespaces`.
const NAME_SERVER: &str = "10.0.1.53";
const DNS_PORT: u16 = 53;
const HEADER_BYTES: usize = 12;
const RCODE_NXDOMAIN: u8 = 3;
const RCODE_SERVFAIL: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsServerMode {
    /// Responds after this delay.
    RespondAfter(Duration),
    /// Responds with SERVFAIL.
    ServFail,
    NoResponse,
}

/// The DNS servers of a run. They end with the process.
#[derive(Debug, Default)]
pub(super) struct MockDnsServers {
    modes: BTreeMap<Host, Arc<Mutex<DnsServerMode>>>,
}

#[must_use]
pub fn node_hostname(node: u64) -> String {
    format!("leasehold-{node}")
}

impl MockDnsServers {
    /// Starts the DNS server for `host` in its namespace.
    pub(super) fn serve(&mut self, host: Host) -> Result<()> {
        run(&["ip", "-n", &host.namespace(), "address", "add", NAME_SERVER, "dev", "lo"])?;
        // Use a separate thread so that only that thread enters the namespace.
        let bound = thread::spawn(move || {
            move_into_link_name_space(File::open(host.namespace_path())?.as_fd(), Some(LinkNameSpaceType::Network))?;
            UdpSocket::bind((NAME_SERVER, DNS_PORT))
        });
        let socket = bound.join().ok().context("a name server")??;
        let behavior = Arc::new(Mutex::new(DnsServerMode::RespondAfter(Duration::ZERO)));
        self.modes.insert(host, Arc::clone(&behavior));
        thread::spawn(move || serve_queries(&Arc::new(socket), &behavior));
        Ok(())
    }

    pub(super) fn set_mode(&self, host: Host, behavior: DnsServerMode) {
        if let Some(current) = self.modes.get(&host) {
            *current.lock().unwrap_or_else(PoisonError::into_inner) = behavior;
        }
    }

    pub(super) fn heal(&self) {
        self.modes.keys().for_each(|host| self.set_mode(*host, DnsServerMode::RespondAfter(Duration::ZERO)));
    }
}

fn serve_queries(socket: &Arc<UdpSocket>, behavior: &Mutex<DnsServerMode>) {
    let mut query = [0; 512];
    loop {
        let Ok((length, client)) = socket.recv_from(&mut query) else { continue };
        let (query, socket) = (query[..length].to_vec(), Arc::clone(socket));
        match *behavior.lock().unwrap_or_else(PoisonError::into_inner) {
            DnsServerMode::NoResponse => {}
            DnsServerMode::ServFail => send_reply(&socket, client, build_reply(&query, Some(RCODE_SERVFAIL))),
            DnsServerMode::RespondAfter(Duration::ZERO) => send_reply(&socket, client, build_reply(&query, None)),
            DnsServerMode::RespondAfter(after) => {
                thread::spawn(move || {
                    thread::sleep(after);
                    send_reply(&socket, client, build_reply(&query, None));
                });
            }
        }
    }
}

fn send_reply(socket: &UdpSocket, client: SocketAddr, reply: Option<Vec<u8>>) {
    if let Some(reply) = reply {
        // The client may already be gone.
        let _ = socket.send_to(&reply, client);
    }
}

/// Builds the reply to a DNS query. It contains an address only if the query is for the A record of an unqualified node
/// hostname.
fn build_reply(query: &[u8], code: Option<u8>) -> Option<Vec<u8>> {
    let question_section = query.get(HEADER_BYTES..)?;
    let (length, rest) = question_section.split_first()?;
    let (name, rest) = rest.split_at_checked((*length).into())?;
    let node = std::str::from_utf8(name).ok()?.to_ascii_lowercase();
    let node: Option<u64> = node.strip_prefix("leasehold-").and_then(|id| id.parse().ok());
    let node = node.filter(|_| rest.first() == Some(&0));
    let is_a_record_query = rest.ends_with(&[0, 1, 0, 1]);
    let address: Option<Ipv4Addr> =
        node.filter(|_| is_a_record_query).and_then(|id| Host::Node(id).address().parse().ok());
    let address = address.filter(|_| code.is_none());
    let code = code.unwrap_or(if node.is_some() { 0 } else { RCODE_NXDOMAIN });
    let flags = [0x81, 0x80 | code, 0, 1, 0, address.is_some().into(), 0, 0, 0, 0];
    let mut reply = [&query[..2], &flags, question_section].concat();
    if let Some(address) = address {
        // Answer record: pointer to the queried name, type A, class IN, TTL of 5 s, data length of 4 bytes.
        reply.extend([0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4]);
        reply.extend(address.octets());
    }
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_node_hostnames_resolve() {
        let query = |name: &str, record_type: u8| {
            let labels = name.split('.').map(|label| [&[label.len() as u8], label.as_bytes()].concat());
            [
                &[1, 2, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..],
                &labels.collect::<Vec<_>>().concat(),
                &[0, 0, record_type, 0, 1],
            ]
            .concat()
        };
        let codes = |name, record_type, code| {
            build_reply(&query(name, record_type), code).map(|reply| (reply[3] & 15, reply[7]))
        };
        assert!(build_reply(&query(&node_hostname(2), 1), None).unwrap().ends_with(&[10, 0, 0, 2]));
        assert_eq!(codes("Leasehold-2", 1, None), Some((0, 1)));
        assert_eq!(codes("leasehold-2", 28, None), Some((0, 0)));
        assert_eq!(codes("leasehold-2.example", 1, None), Some((RCODE_NXDOMAIN, 0)));
        assert_eq!(codes("leasehold-2", 1, Some(RCODE_SERVFAIL)), Some((RCODE_SERVFAIL, 0)));
        assert_eq!(build_reply(&[1, 2], None), None);
    }
}
