//! Passes pipes or sockets to a child, over a socket that is its stdin until it has received them.
//!
//! command-fds would let the child inherit the pipes, but has no receiving side. Taking over an inherited descriptor
//! needs either `unsafe` code or `/proc`, which a container may lack.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use rustix::cmsg_space;
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::stdio::dup2_stdin;

/// The most descriptors in one transfer, including stdin.
const DESCRIPTORS_MAX: usize = 4;
/// Linux limits a user's descriptors in transit to the limit on open files. Hundreds of commands that start at once can
/// exceed it until their reapers run, so sending is retried.
const SEND_RETRIES_MAX: u32 = 500;
const SEND_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Returns the stdin for a process that calls [`receive_pipes`]. That call replaces it with `stdin`.
pub fn offer_pipes<const N: usize>(stdin: BorrowedFd<'_>, pipes: [BorrowedFd<'_>; N]) -> io::Result<Stdio> {
    const { assert!(N < DESCRIPTORS_MAX) };
    let (sender, receiver) = UnixStream::pair()?;
    let descriptors = [&pipes[..], &[stdin]].concat();
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    let mut retries = 0;
    while let Err(error) = sendmsg(&sender, &[IoSlice::new(b"pipes")], &mut control, SendFlags::empty()) {
        if error != Errno::TOOMANYREFS || retries == SEND_RETRIES_MAX {
            return Err(error.into());
        }
        retries += 1;
        std::thread::sleep(SEND_RETRY_DELAY);
    }
    Ok(OwnedFd::from(receiver).into())
}

/// The pipes are close-on-exec only once this returns, so no other thread may spawn a process in the meantime.
pub fn receive_pipes<const N: usize>() -> io::Result<[OwnedFd; N]> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(io::stdin(), &mut [IoSliceMut::new(&mut [0; 16])], &mut control, RecvFlags::empty())?;
    let mut descriptors: Vec<OwnedFd> = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    };
    let (Some(stdin), Ok(pipes)) = (descriptors.pop(), <[OwnedFd; N]>::try_from(descriptors)) else {
        return Err(io::Error::other("did not receive the expected pipes"));
    };
    dup2_stdin(stdin)?;
    pipes.iter().try_for_each(|pipe| fcntl_setfd(pipe, FdFlags::CLOEXEC))?;
    Ok(pipes)
}
