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

use super::super::shell::{feed, run};
use super::{HUB, Host};

const PORT: u16 = 5_353;
/// How often a server looks whether its run is over.
const LOOK_EVERY: Duration = Duration::from_millis(200);
const HEADER_BYTES: usize = 12;
/// Codes of answers.
const NO_SUCH_NAME: u8 = 3;
const SERVER_FAILS: u8 = 2;

/// How a name server is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameService {
    /// It answers after this time.
    Answers(Duration),
    /// It answers that it cannot tell.
    Fails,
    /// It does not answer.
    IsSilent,
}

/// The name servers of a run. They end with this.
#[derive(Debug, Default)]
pub(super) struct NameServers {
    services: BTreeMap<Host, Arc<Mutex<NameService>>>,
    over: Arc<AtomicBool>,
}

/// The name by which others know a node.
#[must_use]
pub fn name_of(node: u64) -> String {
    format!("leasehold-{node}")
}

impl NameServers {
    /// Starts the server of a host in its namespace.
    pub(super) fn serve(&mut self, host: Host, namespace: &str) -> Result<()> {
        run(&["ip", "-n", namespace, "route", "add", "default", "via", HUB])?;
        let rule = format!("udp dport 53 redirect to :{PORT}");
        let table = format!("table ip names {{\nchain way {{\ntype nat hook output priority -100;\n{rule}\n}}\n}}\n");
        feed(&["nsenter", &format!("--net=/run/netns/{namespace}"), "nft", "-f", "-"], &table)?;
        let path = format!("/run/netns/{namespace}");
        // Only this thread moves.
        let bound = thread::spawn(move || {
            move_into_link_name_space(File::open(path)?.as_fd(), Some(LinkNameSpaceType::Network))?;
            // Answers have to come from where the packet filter sends the questions.
            UdpSocket::bind((Ipv4Addr::LOCALHOST, PORT))
        });
        let socket = bound.join().ok().context("a name server")??;
        socket.set_read_timeout(Some(LOOK_EVERY))?;
        let service = Arc::new(Mutex::new(NameService::Answers(Duration::ZERO)));
        self.services.insert(host, Arc::clone(&service));
        let over = Arc::clone(&self.over);
        thread::spawn(move || answer_all(&Arc::new(socket), &service, &over));
        Ok(())
    }

    pub(super) fn set(&self, host: Host, service: NameService) {
        if let Some(known) = self.services.get(&host) {
            *known.lock().unwrap_or_else(PoisonError::into_inner) = service;
        }
    }

    pub(super) fn heal(&self) {
        self.services.keys().for_each(|host| self.set(*host, NameService::Answers(Duration::ZERO)));
    }
}

impl Drop for NameServers {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
    }
}

/// Whether the programs of this machine ask a server whose packets can be led elsewhere.
#[must_use]
pub fn are_possible() -> bool {
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let first = text.lines().find_map(|line| line.trim().strip_prefix("nameserver"));
    first.is_none_or(|server| server.trim().parse::<Ipv4Addr>().is_ok())
}

fn answer_all(socket: &Arc<UdpSocket>, service: &Mutex<NameService>, over: &AtomicBool) {
    let mut question = [0; 512];
    while !over.load(Ordering::Relaxed) {
        let Ok((length, client)) = socket.recv_from(&mut question) else { continue };
        let (question, socket) = (question[..length].to_vec(), Arc::clone(socket));
        match *service.lock().unwrap_or_else(PoisonError::into_inner) {
            NameService::IsSilent => {}
            NameService::Fails => send(&socket, client, reply(&question, Some(SERVER_FAILS))),
            NameService::Answers(Duration::ZERO) => send(&socket, client, reply(&question, None)),
            NameService::Answers(after) => {
                thread::spawn(move || {
                    thread::sleep(after);
                    send(&socket, client, reply(&question, None));
                });
            }
        }
    }
}

fn send(socket: &UdpSocket, client: SocketAddr, reply: Option<Vec<u8>>) {
    if let Some(reply) = reply {
        // A client that has gone needs no answer.
        let _ = socket.send_to(&reply, client);
    }
}

/// The answer to a question. It has an address if the question is for that of a node, without a domain.
fn reply(question: &[u8], code: Option<u8>) -> Option<Vec<u8>> {
    let asked = question.get(HEADER_BYTES..)?;
    let (length, rest) = asked.split_first()?;
    let (name, rest) = rest.split_at_checked((*length).into())?;
    let node = std::str::from_utf8(name).ok()?.to_ascii_lowercase();
    let node: Option<u64> = node.strip_prefix("leasehold-").and_then(|id| id.parse().ok());
    let node = node.filter(|_| rest.first() == Some(&0));
    let is_for_v4 = rest.ends_with(&[0, 1, 0, 1]);
    let address: Option<Ipv4Addr> = node.filter(|_| is_for_v4).and_then(|id| Host::Node(id).address().parse().ok());
    let address = address.filter(|_| code.is_none());
    let code = code.unwrap_or(if node.is_some() { 0 } else { NO_SUCH_NAME });
    let flags = [0x81, 0x80 | code, 0, 1, 0, address.is_some().into(), 0, 0, 0, 0];
    let mut reply = [&question[..2], &flags, asked].concat();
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
    fn nodes_have_addresses_and_nobody_else_has() {
        let question = |name: &str, family: u8| {
            let labels = name.split('.').map(|label| [&[label.len() as u8], label.as_bytes()].concat());
            [&[1, 2, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], &labels.collect::<Vec<_>>().concat(), &[0, 0, family, 0, 1]]
                .concat()
        };
        let codes = |name, family, code| reply(&question(name, family), code).map(|reply| (reply[3] & 15, reply[7]));
        assert!(reply(&question(&name_of(2), 1), None).unwrap().ends_with(&[10, 99, 0, 2]));
        assert_eq!(codes("Leasehold-2", 1, None), Some((0, 1)));
        assert_eq!(codes("leasehold-2", 28, None), Some((0, 0)));
        assert_eq!(codes("leasehold-2.example", 1, None), Some((NO_SUCH_NAME, 0)));
        assert_eq!(codes("leasehold-2", 1, Some(SERVER_FAILS)), Some((SERVER_FAILS, 0)));
        assert_eq!(reply(&[1, 2], None), None);
    }
}
