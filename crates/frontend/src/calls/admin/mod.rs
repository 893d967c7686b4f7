//! The calls that inspect and administer the cluster: its members, principals, limits and settings.

mod access;
mod api_reports;
mod cluster;
mod init;
mod limits;
mod passwordless;
mod redis_moves;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::clock::Clock;

pub(crate) use self::api_reports::{ApiReport, ApiReporter};
use crate::calls::context::CallContext;

/// Inspects and administers the cluster.
pub(crate) struct AdminCalls {
    context: Arc<CallContext>,
    api_reporters: Vec<Arc<dyn ApiReporter>>,
    /// Monotonic time at which this node started counting anonymous calls.
    started_at: Duration,
}

impl AdminCalls {
    pub(super) fn new(context: Arc<CallContext>, api_reporters: Vec<Arc<dyn ApiReporter>>) -> Arc<Self> {
        Arc::new(Self { context, api_reporters, started_at: Clock::system().monotonic() })
    }
}
