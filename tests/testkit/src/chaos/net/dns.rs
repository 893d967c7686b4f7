//! Name servers: each host has one of its own, which knows all nodes.
//!
//! A host asks the servers that the machine's `/etc/resolv.conf` names. In its namespace, what goes to port 53 comes
//! here.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::super::shell::{run, run_with_input};
use super::{HUB_ADDRESS, Host};

const DNS_PORT: u16 = 5_353;
/// How often a server looks whether its run is over.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const HEADER_BYTES: usize = 12;
/// Codes of answers.
const RCODE_NXDOMAIN: u8 = 3;
const RCODE_SERVFAIL: u8 = 2;

/// How a name server is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsServerMode {
    /// It answers after this time.
    RespondAfter(Duration),
    /// It answers that it cannot tell.
    ServFail,
    /// It does not answer.
    NoResponse,
}

/// The name servers of a run. They end with this.
#[derive(Debug, Default)]
pub(super) struct MockDnsServers {
    behaviors: BTreeMap<Host, Arc<Mutex<DnsServerMode>>>,
    stop: Arc<AtomicBool>,
}

/// The name by which others know a node.
#[must_use]
pub fn node_hostname(node: u64) -> String {
    format!("leasehold-{node}")
}

impl MockDnsServers {
    /// Starts the server of a host in its namespace.
    pub(super) fn serve(&mut self, host: Host, namespace: &str) -> Result<()> {
        run(&["ip", "-n", namespace, "route", "add", "default", "via", HUB_ADDRESS])?;
        let rule = format!("udp dport 53 redirect to :{DNS_PORT}");
        let table = format!("table ip names {{\nchain way {{\ntype nat hook output priority -100;\n{rule}\n}}\n}}\n");
        run_with_input(&["nsenter", &format!("--net=/run/netns/{namespace}"), "nft", "-f", "-"], &table)?;
        let path = format!("/run/netns/{namespace}");
        // Only this thread moves.
        let bound = thread::spawn(move || {
            move_into_link_name_space(File::open(path)?.as_fd(), Some(LinkNameSpaceType::Network))?;
            // Answers have to come from where the packet filter sends the questions.
            UdpSocket::bind((Ipv4Addr::LOCALHOST, DNS_PORT))
        });
        let socket = bound.join().ok().context("a name server")??;
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        let behavior = Arc::new(Mutex::new(DnsServerMode::RespondAfter(Duration::ZERO)));
        self.behaviors.insert(host, Arc::clone(&behavior));
        let stop = Arc::clone(&self.stop);
        thread::spawn(move || serve_queries(&Arc::new(socket), &behavior, &stop));
        Ok(())
    }

    pub(super) fn set(&self, host: Host, behavior: DnsServerMode) {
        if let Some(current) = self.behaviors.get(&host) {
            *current.lock().unwrap_or_else(PoisonError::into_inner) = behavior;
        }
    }

    pub(super) fn heal(&self) {
        self.behaviors.keys().for_each(|host| self.set(*host, DnsServerMode::RespondAfter(Duration::ZERO)));
    }
}

impl Drop for MockDnsServers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Whether the programs of this machine ask a server whose packets can be led elsewhere.
#[must_use]
pub fn can_redirect_dns() -> bool {
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let first = text.lines().find_map(|line| line.trim().strip_prefix("nameserver"));
    first.is_none_or(|server| server.trim().parse::<Ipv4Addr>().is_ok())
}

fn serve_queries(socket: &Arc<UdpSocket>, behavior: &Mutex<DnsServerMode>, stop: &AtomicBool) {
    let mut query = [0; 512];
    while !stop.load(Ordering::Relaxed) {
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
        // A client that has gone needs no answer.
        let _ = socket.send_to(&reply, client);
    }
}

/// The answer to a question. It has an address if the question is for that of a node, without a domain.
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
        // The name of the question, an address, for 5 s, of 4 bytes.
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
        assert!(build_reply(&query(&node_hostname(2), 1), None).unwrap().ends_with(&[10, 99, 0, 2]));
        assert_eq!(codes("Leasehold-2", 1, None), Some((0, 1)));
        assert_eq!(codes("leasehold-2", 28, None), Some((0, 0)));
        assert_eq!(codes("leasehold-2.example", 1, None), Some((RCODE_NXDOMAIN, 0)));
        assert_eq!(codes("leasehold-2", 1, Some(RCODE_SERVFAIL)), Some((RCODE_SERVFAIL, 0)));
        assert_eq!(build_reply(&[1, 2], None), None);
    }
}
