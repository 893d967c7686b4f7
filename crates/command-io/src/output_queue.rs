//! Writes output from a dedicated thread, so that a stalled reader cannot block a node, a renewal or a supervisor.
//!
//! Lines are written in order. While too many are queued, further ones are dropped, and a later line reports how many.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use nix::sys::signal::{SIGTTOU, SigSet};

/// The limit per [`LineKind`]. It holds over 20,000 lines of the grant log, from which `chaos` builds its timeline.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// A flush waits for 1 s in several steps, so that a pause of the whole process uses up only one of them.
const FLUSH_STEP: Duration = Duration::from_millis(100);
const FLUSH_STEPS: usize = 10;

static STDERR: OnceLock<Queue> = OnceLock::new();
pub(crate) static STDOUT: OnceLock<Queue> = OnceLock::new();

/// Messages of the commands, final errors and panics.
pub(crate) static MESSAGES: LineKind =
    LineKind::new(|lost| format!("leasehold: dropped {lost} messages, because the output was blocked"));

/// From now on, queues everything that this process writes to stderr, including panics. Call [`flush`] before the
/// process exits. If no thread can be started, writes stay blocking, so that errors can still be reported.
pub fn start_for_stderr() {
    let Ok(queue) = Queue::start(io::stderr()) else { return };
    STDERR.get_or_init(|| queue);
    std::panic::set_hook(Box::new(|panic| {
        let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
        let backtrace =
            if backtrace.status() == BacktraceStatus::Captured { backtrace.to_string() } else { String::new() };
        let name = thread.name().unwrap_or("<unnamed>");
        write_stderr(&MESSAGES, format!("thread '{name}' {panic}\n{backtrace}").as_bytes());
        // The panic may end the process.
        flush();
    }));
}

/// Like [`start_for_stderr`], for a command whose stdout has only status messages. Results must never be dropped.
pub fn start_for_stdout() {
    if let Ok(queue) = Queue::start(io::stdout()) {
        STDOUT.get_or_init(|| queue);
    }
}

/// Writes complete lines to stderr, through the queue if it has been started.
pub fn write_stderr(kind: &'static LineKind, lines: &[u8]) {
    match STDERR.get() {
        Some(queue) => queue.push(kind, lines),
        // There is nowhere else to report a write error.
        None => drop(io::stderr().write_all(lines)),
    }
}

/// Waits until the queued lines have been written, but at most 1 s per stream.
pub fn flush() {
    [&STDOUT, &STDERR].into_iter().filter_map(OnceLock::get).for_each(Queue::flush);
}

/// A kind of line with its own share of the queue, so that a flood of log lines cannot displace an audit line or the
/// final error.
#[derive(Debug)]
pub struct LineKind {
    describe_loss: fn(u64) -> String,
    queued_bytes: AtomicUsize,
    lost_lines: AtomicU64,
}

impl LineKind {
    /// `describe_loss` returns the line, without a newline, that reports a number of dropped lines.
    pub const fn new(describe_loss: fn(u64) -> String) -> Self {
        Self { describe_loss, queued_bytes: AtomicUsize::new(0), lost_lines: AtomicU64::new(0) }
    }
}

enum WriterMessage {
    Lines(&'static LineKind, Vec<u8>),
    /// Acknowledged once all earlier lines have been written.
    Flush(Sender<()>),
}

pub(crate) struct Queue {
    messages: Sender<WriterMessage>,
    /// The acknowledgement of a flush that timed out. Until it arrives, further flushes would only wait in vain.
    overdue_flush: Mutex<Option<Receiver<()>>>,
}

impl Queue {
    fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let (messages, receiver) = channel();
        std::thread::Builder::new().name("output".to_owned()).spawn(move || run_writer(out, &receiver))?;
        Ok(Self { messages, overdue_flush: Mutex::default() })
    }

    pub(crate) fn push(&self, kind: &'static LineKind, lines: &[u8]) {
        if kind.queued_bytes.load(Relaxed) >= QUEUED_BYTES_MAX {
            kind.lost_lines.fetch_add(1, Relaxed);
        } else {
            kind.queued_bytes.fetch_add(lines.len(), Relaxed);
            let _sent = self.messages.send(WriterMessage::Lines(kind, lines.to_vec()));
        }
    }

    fn flush(&self) {
        let mut overdue = self.overdue_flush.lock().unwrap_or_else(PoisonError::into_inner);
        if overdue.as_ref().is_some_and(|written| written.try_recv().is_err()) {
            return;
        }
        let (done, written) = channel();
        let _sent = self.messages.send(WriterMessage::Flush(done));
        let is_written = (0..FLUSH_STEPS).any(|_| written.recv_timeout(FLUSH_STEP).is_ok());
        *overdue = (!is_written).then_some(written);
    }
}

fn run_writer(mut out: impl Write, messages: &Receiver<WriterMessage>) {
    // After `stty tostop`, a write from the background stops the whole process, unless its thread blocks SIGTTOU. The
    // reaper is always in the background, and so is `leasehold lock` while its command has the terminal.
    let _blocked = SigSet::from(SIGTTOU).thread_block();
    for message in messages {
        match message {
            WriterMessage::Lines(kind, lines) => {
                // There is nowhere else to report a write error.
                let _written = out.write_all(&lines);
                kind.queued_bytes.fetch_sub(lines.len(), Relaxed);
                let lost = kind.lost_lines.swap(0, Relaxed);
                if lost > 0 {
                    let _written = out.write_all(((kind.describe_loss)(lost) + "\n").as_bytes());
                }
            }
            WriterMessage::Flush(done) => {
                let _sent = done.send(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_pipe_drops_and_counts_lines_of_flooding_kind_only() {
        static FLOOD: LineKind = LineKind::new(|lost| format!("lost {lost}"));
        let (reader, writer) = io::pipe().unwrap();
        let queue = Queue::start(writer).unwrap();
        // This exceeds the capacity of the pipe, so nothing leaves the queue until the test reads.
        let long_line = "x".repeat(QUEUED_BYTES_MAX - 4);
        for line in [&long_line, "a", "b", "dropped", "dropped"] {
            queue.push(&FLOOD, format!("{line}\n").as_bytes());
        }
        queue.push(&MESSAGES, b"last\n");
        queue.flush();
        drop(queue);
        assert_eq!(io::read_to_string(reader).unwrap().strip_prefix(&long_line), Some("\nlost 2\na\nb\nlast\n"));
    }
}
