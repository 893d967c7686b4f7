//! Suppresses the errors that openraft logs during a graceful shutdown, when peers and tasks are still sending it
//! requests.

use std::fmt::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// Fragments of error messages that mean that openraft has stopped, not that it has failed.
const SHUTDOWN_MESSAGES: [&str; 4] =
    ["raft stopped", "failed to receive from RaftCore", ": rx recv error", " to RaftCore; when:("];

/// Set once a graceful shutdown has begun. Not set if the node stops because of a failure.
static IS_SHUTTING_DOWN: AtomicBool = AtomicBool::new(false);

pub(crate) fn start_suppressing() {
    IS_SHUTTING_DOWN.store(true, Ordering::Relaxed);
}

/// Returns whether `event` is an openraft error that is expected during a graceful shutdown.
pub(crate) fn should_suppress(event: &Event<'_>) -> bool {
    let is_error = *event.metadata().level() == Level::ERROR;
    IS_SHUTTING_DOWN.load(Ordering::Relaxed) && is_error && event.metadata().target().starts_with("openraft") && {
        let mut message = MessageVisitor::default();
        event.record(&mut message);
        SHUTDOWN_MESSAGES.iter().any(|pattern| message.0.contains(pattern))
    }
}

#[derive(Default)]
struct MessageVisitor(String);

impl Visit for MessageVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            let _written = write!(self.0, "{value:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tracing::Subscriber;
    use tracing::subscriber::with_default;
    use tracing_subscriber::layer::{Context, SubscriberExt as _};
    use tracing_subscriber::{Layer, registry};

    use super::*;

    /// Records the result of `should_suppress` for each event.
    struct RecordingLayer(Arc<Mutex<Vec<bool>>>);

    impl<S: Subscriber> Layer<S> for RecordingLayer {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            self.0.lock().unwrap().push(should_suppress(event));
        }
    }

    #[test]
    fn only_openraft_shutdown_errors_are_suppressed_and_only_during_shutdown() {
        let suppressed = Arc::default();
        let log = || {
            tracing::error!(target: "openraft::raft::raft_inner", "failed to send RaftMsg to RaftCore: AppendEntries, error: raft stopped");
            tracing::error!(target: "openraft::core", "RaftCore::main error: when Write Logs: No space left on device");
            tracing::error!("raft stopped");
        };
        with_default(registry().with(RecordingLayer(Arc::clone(&suppressed))), || {
            log();
            start_suppressing();
            log();
        });
        assert_eq!(*suppressed.lock().unwrap(), [false, false, false, true, false, false]);
    }
}
