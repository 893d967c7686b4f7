//! Passes on what the command tells the service manager (`sd_notify(3)`): that it is ready, how it is, that it lives.
//!
//! systemd listens to the main process of a service only, unless its unit says otherwise. Under `leasehold lock` that is
//! this process. So the command gets a socket of this process, and its messages go on from here.

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::net::UCred;
use rustix::net::sockopt::set_socket_passcred;
use rustix::process::{Pid, geteuid, getpid};

use crate::reaper::descendants::parent_of;
use crate::reaper::fd_passing;
use crate::systemd;

/// systemd reads no more of a message.
const MESSAGE_BYTES_MAX: usize = 4_096;
/// Lines that would name another main process, which systemd would then listen to alone.
const MAINPID_PREFIX: &[u8] = b"MAINPID";

/// Opens the socket, and returns what the command finds it by. None if no service manager listens.
pub(super) fn start_relay() -> Option<String> {
    let systemd_address = systemd::notify_socket_address()?;
    // If this fails, the command still has the address of the service manager.
    systemd_address.and_then(|systemd_address| spawn_relay(&systemd_address)).ok()
}

fn spawn_relay(systemd_address: &SocketAddr) -> io::Result<String> {
    let systemd_socket = UnixDatagram::unbound()?;
    systemd_socket.connect_addr(systemd_address)?;
    let (name, address) = fd_passing::new_abstract_address("notify")?;
    let socket = UnixDatagram::bind_addr(&address)?;
    set_socket_passcred(&socket, true)?;
    std::thread::Builder::new().name("notify".to_owned()).spawn(move || {
        let mut message = [0; MESSAGE_BYTES_MAX];
        while let Ok(received) = fd_passing::receive(&socket, &mut message) {
            if received.sender.is_none_or(|sender| !is_trusted_sender(&sender)) {
                continue;
            }
            let text = strip_mainpid(&message[..received.length]);
            let descriptors: Vec<_> = received.descriptors.iter().map(|descriptor| descriptor.as_fd()).collect();
            // The service manager may have ended, or not want this. The command would not hear of that either.
            let _sent = fd_passing::send(&systemd_socket, &text, &descriptors);
        }
    })?;
    Ok(format!("@{name}"))
}

/// Other users of the machine can see the socket. The command may run as another user than this process.
fn is_trusted_sender(sender: &UCred) -> bool {
    let is_descendant = || {
        let mut ancestors = std::iter::successors(Some(sender.pid), |pid: &Pid| parent_of(*pid));
        ancestors.any(|pid| pid == getpid())
    };
    sender.uid == geteuid() || is_descendant()
}

fn strip_mainpid(message: &[u8]) -> Vec<u8> {
    let lines = message.split(|byte| *byte == b'\n').filter(|line| !line.starts_with(MAINPID_PREFIX));
    lines.collect::<Vec<_>>().join(&b'\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mainpid_lines_are_stripped() {
        assert_eq!(strip_mainpid(b"READY=1\nMAINPID=7\nSTATUS=up\n"), b"READY=1\nSTATUS=up\n");
        assert_eq!(strip_mainpid(b"MAINPID=7"), b"");
    }
}
