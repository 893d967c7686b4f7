//! Passes the pipes to the reaper. It opens them through `/proc/PID/fd`, or receives them over a Unix socket if it
//! cannot, as in a minimal container.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::sockopt::socket_peercred;
use rustix::process::geteuid;
use rustix::time::Timespec;

use super::{PROC_SELF_EXE, fd_passing};

/// How long to wait for the reaper to connect before assuming that it has died.
const ACCEPT_TIMEOUT: Timespec = Timespec { tv_sec: 5, tv_nsec: 0 };

/// Returns the argument for [`receive_pipes`]: three `/proc` paths, or the name of a socket.
pub fn offer_pipes(pipes: [BorrowedFd<'_>; 3]) -> io::Result<Vec<String>> {
    // If the user cannot read the executable, the kernel also denies access to `/proc/PID/fd`.
    if File::open(PROC_SELF_EXE).is_ok() {
        return Ok(pipes.map(|pipe| format!("/proc/{}/fd/{}", std::process::id(), pipe.as_raw_fd())).into());
    }
    let [instructions, reports, connection] = pipes.map(|pipe| pipe.try_clone_to_owned());
    Ok(vec![offer_on_socket([instructions?, reports?, connection?])?])
}

/// Returns the pipes for instructions, reports and connection settings.
pub fn receive_pipes(locations: &[String]) -> io::Result<[OwnedFd; 3]> {
    match locations {
        [instructions, reports, connection] => {
            Ok([File::open(instructions)?, File::options().write(true).open(reports)?, File::open(connection)?]
                .map(OwnedFd::from))
        }
        [name] => receive_from_socket(name),
        _ => Err(io::Error::other("--pipe takes three paths or one socket name")),
    }
}

/// Listens on a new abstract socket and returns its name. Sends `pipes` to the first process that connects, provided
/// that it runs as the same user.
fn offer_on_socket(pipes: [OwnedFd; 3]) -> io::Result<String> {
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
fn receive_from_socket(name: &str) -> io::Result<[OwnedFd; 3]> {
    let socket = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name)?)?;
    let received = fd_passing::receive(&socket, &mut [0; 16])?;
    received.descriptors.try_into().map_err(|_| io::Error::other("did not receive the expected pipes"))
}
