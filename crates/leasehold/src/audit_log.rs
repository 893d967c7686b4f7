//! Writes audit log lines from a dedicated thread, through a bounded queue.
//!
//! An audited operation never blocks on the log's reader. If the queue is full, lines are dropped, and a later line
//! reports how many.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_consensus::AUDIT_TARGET;

const QUEUED_LINES_MAX: usize = 1_024;
/// How long an exiting process waits for the queued lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static GLOBAL_LOG: OnceLock<AuditLog> = OnceLock::new();

enum WriterMessage {
    Line(Vec<u8>),
    /// Acknowledged once all earlier lines have been written.
    Flush(SyncSender<()>),
}

/// A non-blocking writer for audit lines.
#[derive(Clone)]
pub(crate) struct AuditLog {
    queue: SyncSender<WriterMessage>,
    lost_lines: Arc<AtomicU64>,
}

impl AuditLog {
    /// Starts the writer thread for stderr and returns a handle to the process-wide queue.
    pub(crate) fn start_on_stderr() -> io::Result<Self> {
        let log = Self::start(io::stderr())?;
        Ok(GLOBAL_LOG.get_or_init(|| log).clone())
    }

    fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let (queue, lines) = sync_channel(QUEUED_LINES_MAX);
        let log = Self { queue, lost_lines: Arc::default() };
        let lost = Arc::clone(&log.lost_lines);
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || run_writer(out, &lines, &lost))?;
        Ok(log)
    }

    fn wait_for_flush(&self) {
        let (done, written) = sync_channel(1);
        if self.queue.try_send(WriterMessage::Flush(done)).is_ok() {
            // The process exits even if this times out.
            let _written = written.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// Waits up to `FLUSH_TIMEOUT` for the queued lines to be written. Call this just before the process exits.
pub(crate) fn flush_on_exit() {
    if let Some(log) = GLOBAL_LOG.get() {
        log.wait_for_flush();
    }
}

/// Each call to `write` must contain one complete line.
impl Write for AuditLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Err(TrySendError::Full(_)) = self.queue.try_send(WriterMessage::Line(line.to_vec())) {
            self.lost_lines.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn run_writer(mut out: impl Write, lines: &Receiver<WriterMessage>, lost: &AtomicU64) {
    for message in lines {
        match message {
            WriterMessage::Line(line) => {
                // There is nowhere else to report a write error.
                let _written = out.write_all(&line);
                let lost = lost.swap(0, Ordering::Relaxed);
                if lost > 0 {
                    let _written = writeln!(out, r#"{{"act":"lose_lines","lost":{lost},"target":"{AUDIT_TARGET}"}}"#);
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
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// A writer that blocks until the test unblocks it.
    struct BlockedWriter {
        unblock_rx: Receiver<()>,
        lines: Sender<String>,
    }

    impl Write for BlockedWriter {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            // Only the first call blocks: the test unblocks it by dropping the sender.
            let _unblocked = self.unblock_rx.recv();
            self.lines.send(String::from_utf8_lossy(line).into_owned()).unwrap();
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn blocked_output_drops_and_counts_lines_without_blocking_logger() {
        let ((unblock_sender, unblock_rx), (lines, written)) = (channel(), channel());
        let mut log = AuditLog::start(BlockedWriter { unblock_rx, lines }).unwrap();
        let count = QUEUED_LINES_MAX + 100;
        for number in 0..count {
            log.write_all(format!("{number}\n").as_bytes()).unwrap();
        }
        drop((unblock_sender, log));
        let written: String = written.iter().collect();
        let (kept, loss_report): (Vec<&str>, Vec<&str>) = written.lines().partition(|line| !line.contains("lost"));
        let [loss_report] = loss_report[..] else { panic!("expected one line about the loss: {loss_report:?}") };
        assert!(kept.len() >= QUEUED_LINES_MAX && kept[0] == "0", "{}", kept.len());
        let lost = count - kept.len();
        assert_eq!(loss_report, format!(r#"{{"act":"lose_lines","lost":{lost},"target":"audit"}}"#));
    }
}
