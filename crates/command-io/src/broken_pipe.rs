//! Detects a closed output pipe while a subcommand is blocked and printing nothing.
//!
//! A program in a pipeline normally finds out on its next write. A blocked subcommand may not write for hours, and the
//! shell waits for it to exit, as in `leasehold watch | grep -m1 released`.

use std::future::pending;
use std::io;
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use tokio::sync::{SetOnce, oneshot};

/// Set once this process has been blocked for a while and has printed a notice that explains the wait.
static WAIT_NOTICE_PRINTED: SetOnce<()> = SetOnce::const_new();

/// Returns once stdout is a pipe (or similar) whose read end has been closed.
pub async fn wait_for_stdout_closed() {
    wait_for_pipe_closed(io::stdout()).await;
}

/// Records that this process is blocked and has printed the reason.
pub fn record_wait_notice() {
    let _already_set = WAIT_NOTICE_PRINTED.set(());
}

/// Returns once this process has reported that it is blocked and one of the selected output streams has been closed by
/// its reader.
pub async fn wait_for_broken_pipe(watch_stdout: bool, watch_stderr: bool) {
    WAIT_NOTICE_PRINTED.wait().await;
    tokio::select! {
        () = wait_for_pipe_closed(io::stdout()), if watch_stdout => {}
        () = wait_for_pipe_closed(io::stderr()), if watch_stderr => {}
        else => pending().await,
    }
}

async fn wait_for_pipe_closed(stream: impl AsFd + Send + 'static) {
    let (closed_tx, closed_rx) = oneshot::channel();
    // Use a thread, because the runtime can only poll descriptors that it may switch to non-blocking mode.
    let thread = std::thread::Builder::new().name("reader-watch".to_owned());
    let thread = thread.spawn(move || if block_until_hangup(&stream) { closed_tx.send(()) } else { Ok(()) });
    // If the thread could not be spawned or the stream cannot be polled, assume that the reader is still there.
    if thread.is_err() || closed_rx.await.is_err() {
        pending().await
    }
}

/// Blocks until the read end is closed, and returns true. Returns false if the stream cannot be polled.
fn block_until_hangup(stream: &impl AsFd) -> bool {
    loop {
        // With no events requested, `poll` waits only for an error or a hangup. A regular file never reports either.
        let mut polled = [PollFd::new(stream, PollFlags::empty())];
        match poll(&mut polled, None) {
            Ok(_) => return polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP),
            Err(Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}
