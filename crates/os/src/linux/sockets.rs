//! Finds the process behind a TCP connection on loopback, from `/proc`.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;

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
    let (source, destination) = (format!(":{source_port:04X}"), format!(":{destination_port:04X}"));
    let socket_link = |line: String| match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        [_, local, remote, _, _, _, _, _, _, inode, ..]
            if local.ends_with(&source) && remote.ends_with(&destination) =>
        {
            Some(PathBuf::from(format!("socket:[{inode}]")))
        }
        _ => None,
    };
    // Java connects to IPv4 addresses from IPv6 sockets.
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(File::open);
    let socket = tables.flat_map(|table| BufReader::new(table).lines().map_while(Result::ok)).find_map(socket_link)?;
    candidates.into_iter().find(|process| {
        let mut descriptors = fs::read_dir(format!("/proc/{}/fd", process.pid.as_raw_nonzero())).into_iter().flatten();
        descriptors.any(|entry| entry.and_then(|entry| fs::read_link(entry.path())).is_ok_and(|link| link == socket))
    })
}
