//! Notices that nobody reads the output any more, while a verb waits and prints nothing.
//!
//! A program in a pipeline usually learns that when it writes next. A verb that waits may not write for hours, and the
//! shell waits for it, as in `leasehold watch | grep -m1 released`.

use std::future::pending;
use std::io;
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::sync::{SetOnce, oneshot};

/// Set once this process has waited for long, and told why.
static WAIT_REPORTED: SetOnce<()> = SetOnce::const_new();

/// Returns once standard output is a pipe, or the like, without a reader.
pub async fn wait_for_stdout_closed() {
    wait_for_pipe_closed(io::stdout()).await;
}

/// Notes that this process waits for something, and has told why.
pub fn mark_wait_reported() {
    let _already_set = WAIT_REPORTED.set(());
}

/// Returns once this process waits and nobody will read what it prints: the result, or the notes on the wait. Says
/// which of them matter.
pub async fn wait_for_output_closed_while_blocked(watch_stdout: bool, watch_stderr: bool) {
    WAIT_REPORTED.wait().await;
    tokio::select! {
        () = wait_for_pipe_closed(io::stdout()), if watch_stdout => {}
        () = wait_for_pipe_closed(io::stderr()), if watch_stderr => {}
        else => pending().await,
    }
}

async fn wait_for_pipe_closed(stream: impl AsFd + Send + 'static) {
    let (closed_tx, closed_rx) = oneshot::channel();
    // A thread, because the runtime can only watch what it may also change.
    let thread = std::thread::Builder::new().name("reader-watch".to_owned());
    let thread = thread.spawn(move || if block_until_hangup(&stream) { closed_tx.send(()) } else { Ok(()) });
    // It is no reader that has gone if there is no thread, or nothing to watch.
    if thread.is_err() || closed_rx.await.is_err() {
        pending().await
    }
}

/// Returns true once the reader has gone.
fn block_until_hangup(stream: &impl AsFd) -> bool {
    loop {
        // This waits for nothing but an end. A file has none.
        let mut polled = [PollFd::new(stream, PollFlags::empty())];
        match poll(&mut polled, None) {
            Ok(_) => return polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP),
            Err(Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}
