//! Finds the process behind a TCP connection on loopback, from `/proc`.

use procfs::net::{tcp, tcp6};
use procfs::process::{FDTarget, Process as ProcessDir};

use super::Process;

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
    let mut sockets = [tcp, tcp6].into_iter().flat_map(|read| read().unwrap_or_default());
    let socket = sockets.find(|socket| {
        socket.local_address.port() == source_port && socket.remote_address.port() == destination_port
    })?;
    candidates.into_iter().find(|process| {
        let descriptors = ProcessDir::new(process.pid.as_raw_pid()).and_then(|process| process.fd());
        let mut targets = descriptors.into_iter().flatten().flatten().map(|descriptor| descriptor.target);
        targets.any(|target| matches!(target, FDTarget::Socket(inode) if inode == socket.inode))
    })
}
