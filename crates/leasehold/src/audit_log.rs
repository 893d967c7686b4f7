//! Where the audit lines of the log go: through a queue to a thread of their own.
//!
//! An act never waits for whoever reads the log. If nobody does, lines are dropped, and a later line says how many.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_consensus::AUDIT_TARGET;

/// Lines that wait to be written, at most.
const QUEUED_LINES_MAX: usize = 1_024;
/// How long a process that ends waits for its last lines.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// The queue of the process.
static QUEUE: OnceLock<AuditLog> = OnceLock::new();

enum Message {
    Line(Vec<u8>),
    /// Answered once all lines before it are written.
    Finish(SyncSender<()>),
}

/// Takes lines without waiting.
#[derive(Clone)]
pub(crate) struct AuditLog {
    queue: SyncSender<Message>,
    lost_lines: Arc<AtomicU64>,
}

impl AuditLog {
    /// The queue to standard error.
    pub(crate) fn to_stderr() -> io::Result<Self> {
        let log = Self::start(io::stderr())?;
        Ok(QUEUE.get_or_init(|| log).clone())
    }

    fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let (queue, lines) = sync_channel(QUEUED_LINES_MAX);
        let log = Self { queue, lost_lines: Arc::default() };
        let lost = Arc::clone(&log.lost_lines);
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || run_writer(out, &lines, &lost))?;
        Ok(log)
    }

    fn finish(&self) {
        let (done, written) = sync_channel(1);
        if self.queue.try_send(Message::Finish(done)).is_ok() {
            // Late or not, the process ends.
            let _written = written.recv_timeout(FINISH_TIMEOUT);
        }
    }
}

/// Waits briefly until all lines are written. The process ends afterwards.
pub(crate) fn finish() {
    if let Some(log) = QUEUE.get() {
        log.finish();
    }
}

/// A whole line comes in each call.
impl Write for AuditLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Err(TrySendError::Full(_)) = self.queue.try_send(Message::Line(line.to_vec())) {
            self.lost_lines.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn run_writer(mut out: impl Write, lines: &Receiver<Message>, lost: &AtomicU64) {
    for message in lines {
        match message {
            Message::Line(line) => {
                // There is nowhere else to tell of a failure.
                let _written = out.write_all(&line);
                let lost = lost.swap(0, Ordering::Relaxed);
                if lost > 0 {
                    let _written = writeln!(out, r#"{{"act":"lose_lines","lost":{lost},"target":"{AUDIT_TARGET}"}}"#);
                }
            }
            Message::Finish(done) => {
                let _sent = done.send(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// Writes nothing before the test lets it.
    struct BlockedWriter {
        unblock: Receiver<()>,
        lines: Sender<String>,
    }

    impl Write for BlockedWriter {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            // The first call waits for the test. Then the sender is gone.
            let _unblocked = self.unblock.recv();
            self.lines.send(String::from_utf8_lossy(line).into_owned()).unwrap();
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn blocked_output_drops_and_counts_lines_without_blocking_logger() {
        let ((unblock_sender, unblock), (lines, written)) = (channel(), channel());
        let mut log = AuditLog::start(BlockedWriter { unblock, lines }).unwrap();
        let count = QUEUED_LINES_MAX + 100;
        for number in 0..count {
            log.write_all(format!("{number}\n").as_bytes()).unwrap();
        }
        drop((unblock_sender, log));
        let written: String = written.iter().collect();
        let (kept, loss_report): (Vec<&str>, Vec<&str>) = written.lines().partition(|line| !line.contains("lost"));
        let [loss_report] = loss_report[..] else { panic!("one line tells of the lost ones: {loss_report:?}") };
        assert!(kept.len() >= QUEUED_LINES_MAX && kept[0] == "0", "{}", kept.len());
        let lost = count - kept.len();
        assert_eq!(loss_report, format!(r#"{{"act":"lose_lines","lost":{lost},"target":"audit"}}"#));
    }
}
