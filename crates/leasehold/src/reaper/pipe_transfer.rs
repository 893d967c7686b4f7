//! Passes the pipes to the reaper over a Unix socket when it cannot open them through `/proc`, as in a minimal
//! container.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::sockopt::socket_peercred;
use rustix::process::geteuid;
use rustix::time::Timespec;

use super::fd_passing;

/// How long to wait for the reaper to connect before assuming that it has died.
const ACCEPT_TIMEOUT: Timespec = Timespec { tv_sec: 5, tv_nsec: 0 };

/// Listens on a new abstract socket and returns its name. Sends `pipes` to the first process that connects, provided
/// that it runs as the same user.
pub(super) fn offer_pipes(pipes: [OwnedFd; 3]) -> io::Result<String> {
    let (name, address) = fd_passing::new_abstract_address("reaper")?;
    let listener = UnixListener::bind_addr(&address)?;
    std::thread::Builder::new().name("hand-over".to_owned()).spawn(move || {
        let ready = poll(&mut [PollFd::new(&listener, PollFlags::IN)], Some(&ACCEPT_TIMEOUT));
        if ready.is_ok_and(|ready| ready > 0)
            && let Ok((reaper, _)) = listener.accept()
            && socket_peercred(&reaper).is_ok_and(|peer| peer.uid == geteuid())
        {
            // If this fails, the reaper reports the error and exits.
            let _sent = fd_passing::send(&reaper, b"pipes", &pipes.each_ref().map(OwnedFd::as_fd));
        }
    })?;
    Ok(name)
}

/// Receives the pipes offered on the abstract socket `name`.
pub(super) fn receive_pipes(name: &str) -> io::Result<[OwnedFd; 3]> {
    let socket = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name)?)?;
    let received = fd_passing::receive(&socket, &mut [0; 16])?;
    received.descriptors.try_into().map_err(|_| io::Error::other("did not receive the expected pipes"))
}
