//! Lets tests read the audit log.

use std::io::Write;
use std::sync::{Arc, OnceLock};

use leasehold_consensus::AUDIT_TARGET;
use parking_lot::Mutex;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Captures the log output of this process.
#[derive(Clone, Default)]
pub(crate) struct LogCapture(Arc<Mutex<Vec<u8>>>);

impl Write for LogCapture {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl LogCapture {
    /// Installs the global subscriber on first use, and returns the shared capture.
    pub(crate) fn install(audit_level: LevelFilter) -> Self {
        static LOG_CAPTURE: OnceLock<LogCapture> = OnceLock::new();
        LOG_CAPTURE
            .get_or_init(|| {
                let log = Self::default();
                let writer = log.clone();
                let filter = Targets::new().with_default(LevelFilter::WARN).with_target(AUDIT_TARGET, audit_level);
                tracing_subscriber::fmt()
                    .with_ansi(false)
                    .with_writer(move || writer.clone())
                    .finish()
                    .with(filter)
                    .init();
                log
            })
            .clone()
    }

    /// Returns the audit log lines for a lock.
    pub(crate) fn audit_lines(&self, lock: &str) -> Vec<String> {
        self.audit_lines_with(&format!("lock=\"{lock}\""))
    }

    pub(crate) fn audit_lines_with(&self, field: &str) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.0.lock()).into_owned();
        text.lines().filter(|line| line.contains(" audit: ") && line.contains(field)).map(Into::into).collect()
    }
}
