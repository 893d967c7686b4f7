//! Relays the command's `sd_notify(3)` messages to systemd: readiness, status and watchdog pings.
//!
//! By default, systemd accepts messages only from a service's main process, which is `leasehold lock` itself. The
//! command therefore sends them to a socket of this process, which forwards them.

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use rustix::net::UCred;
use rustix::net::sockopt::set_socket_passcred;
use rustix::process::{Pid, geteuid, getpid};

use super::{abstract_address, fd_passing, parent_of};
use crate::notify_socket_address;

/// The maximum message size that systemd reads.
const MESSAGE_BYTES_MAX: usize = 4_096;
/// Lines with this prefix would make another process the service's main process, after which systemd would ignore the
/// relay.
const MAINPID_PREFIX: &[u8] = b"MAINPID";

/// Starts the relay and returns the command's value for `NOTIFY_SOCKET`. Returns `None` if there is no systemd socket
/// or the relay cannot start. `on_message` is called with each message that is relayed.
pub fn start_relay(on_message: impl Fn(&[u8]) + Send + 'static) -> Option<String> {
    let systemd_address = notify_socket_address()?;
    // If this fails, the command inherits systemd's own address.
    systemd_address.and_then(|systemd_address| spawn_relay(&systemd_address, on_message)).ok()
}

fn spawn_relay(systemd_address: &SocketAddr, on_message: impl Fn(&[u8]) + Send + 'static) -> io::Result<String> {
    let systemd_socket = UnixDatagram::unbound()?;
    systemd_socket.connect_addr(systemd_address)?;
    let name = format!("leasehold-notify-{:032x}", rand::random::<u128>());
    let socket = UnixDatagram::bind_addr(&abstract_address(name.as_bytes())?)?;
    set_socket_passcred(&socket, true)?;
    std::thread::Builder::new().name("notify".to_owned()).spawn(move || {
        let mut message = [0; MESSAGE_BYTES_MAX];
        while let Ok(received) = fd_passing::receive(&socket, &mut message) {
            if received.sender.is_none_or(|sender| !is_trusted_sender(&sender)) {
                continue;
            }
            let text = strip_mainpid(&message[..received.length]);
            on_message(&text);
            let descriptors: Vec<_> = received.descriptors.iter().map(|descriptor| descriptor.as_fd()).collect();
            // Ignore errors: systemd may have exited or may reject the message, and `sd_notify` has no replies anyway.
            let _sent = fd_passing::send(&systemd_socket, &text, &descriptors);
        }
    })?;
    Ok(format!("@{name}"))
}

/// Returns whether the sender has the same uid as this process or is one of its descendants. The descendant check
/// covers a command that runs as another user. Senders must be checked because any user can reach an abstract socket.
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
