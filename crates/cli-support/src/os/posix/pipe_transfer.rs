//! Passes the pipes to the reaper over a Unix socket in a private directory.

use std::fs::Permissions;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};

use rustix::cmsg_space;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::time::Timespec;

/// How long to wait for the reaper to connect before assuming that it has died.
const ACCEPT_TIMEOUT: Timespec = Timespec { tv_sec: 5, tv_nsec: 0 };
/// `TMPDIR` may be too long: macOS limits the path of a socket to 104 bytes.
const SOCKET_PARENT_DIR: &str = "/tmp";

/// Returns the argument for [`receive_pipes`]: the path of a socket that only this user can reach.
pub fn offer_pipes(pipes: [BorrowedFd<'_>; 3]) -> io::Result<Vec<String>> {
    let pipes = pipes.iter().map(BorrowedFd::try_clone_to_owned).collect::<io::Result<Vec<_>>>()?;
    let mut builder = tempfile::Builder::new();
    let dir = builder.prefix("leasehold-").permissions(Permissions::from_mode(0o700)).tempdir_in(SOCKET_PARENT_DIR)?;
    let path = format!("{}/reaper", dir.path().display());
    let listener = UnixListener::bind(&path)?;
    // If this thread fails, the reaper reports the error and exits.
    std::thread::Builder::new().name("pipe-transfer".to_owned()).spawn(move || -> io::Result<usize> {
        if retry_on_intr(|| poll(&mut [PollFd::new(&listener, PollFlags::IN)], Some(&ACCEPT_TIMEOUT)))? == 0 {
            return Err(Errno::TIMEDOUT.into());
        }
        let (reaper, _) = listener.accept()?;
        // Once the reaper has the pipes, this process may exit at any time.
        drop(dir);
        let pipes: Vec<_> = pipes.iter().map(OwnedFd::as_fd).collect();
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(3))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&pipes));
        Ok(sendmsg(&reaper, &[IoSlice::new(b"pipes")], &mut control, SendFlags::empty())?)
    })?;
    Ok(vec![path])
}

/// The pipes are close-on-exec only once this returns, so no other thread may spawn a process in the meantime.
pub fn receive_pipes(locations: &[String]) -> io::Result<[OwnedFd; 3]> {
    let [path] = locations else { return Err(io::Error::other("--pipe takes one socket path")) };
    let socket = UnixStream::connect(path)?;
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(3))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(&socket, &mut [IoSliceMut::new(&mut [0; 16])], &mut control, RecvFlags::empty())?;
    let pipes: Vec<OwnedFd> = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(pipes)) => pipes.collect(),
        _ => Vec::new(),
    };
    pipes.iter().try_for_each(|pipe| fcntl_setfd(pipe, FdFlags::CLOEXEC))?;
    pipes.try_into().map_err(|_| io::Error::other("did not receive the expected pipes"))
}
