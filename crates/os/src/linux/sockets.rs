//! Finds the process behind a TCP connection on loopback, from `/proc`.

use std::fs::File;
use std::io::{BufRead as _, BufReader};

use procfs::process::{FDTarget, Process as ProcessDir};

use super::Process;

/// The position of the inode in a row of `/proc/net/tcp`.
const INODE_COLUMN: usize = 9;

/// Returns the first of the `candidates` that has a connection from `source_port` to `destination_port`.
pub fn connection_owner(
    source_port: u16,
    destination_port: u16,
    candidates: impl FnOnce() -> Vec<Process>,
) -> Option<Process> {
    let candidates = candidates();
    if let [only] = candidates[..] {
        return Some(only);
    }
    // Java connects to IPv4 addresses from IPv6 sockets.
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    let socket = tables.into_iter().find_map(|table| socket_inode(table, source_port, destination_port))?;
    candidates.into_iter().find(|process| {
        let descriptors = ProcessDir::new(process.pid.as_raw_pid()).and_then(|process| process.fd());
        let mut targets = descriptors.into_iter().flatten().flatten().map(|descriptor| descriptor.target);
        targets.any(|target| matches!(target, FDTarget::Socket(inode) if inode == socket))
    })
}

/// `procfs::net::tcp` would parse every row. The table has one for each connection that the machine has closed in the last
/// minute, so that can take longer than a client waits for its connection.
fn socket_inode(table: &str, source_port: u16, destination_port: u16) -> Option<u64> {
    let (source, destination) = (format!(":{source_port:04X}"), format!(":{destination_port:04X}"));
    BufReader::new(File::open(table).ok()?).lines().map_while(Result::ok).find_map(|row| {
        let mut addresses = row.split_ascii_whitespace().skip(1);
        let is_match = addresses.next()?.ends_with(&source) && addresses.next()?.ends_with(&destination);
        is_match.then(|| row.split_ascii_whitespace().nth(INODE_COLUMN)?.parse().ok())?
    })
}
