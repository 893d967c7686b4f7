//! The protocol-independent calls. Each validates a request, submits a command or reads the state, and builds the
//! response.
//!
//! Each job has a folder, and a type that keeps its state private. A folder imports only from earlier rows:
//!
//! 1. `context` has the node, its health, and the checks of a client.
//! 2. `listing` has the scopes and pages of all listings.
//! 3. `statistics` counts calls, and reports the counts.
//! 4. `locks`, `reads` and `admin` have the other calls.

pub(crate) mod admin;
pub(crate) mod context;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod listing;
pub(crate) mod locks;
pub(crate) mod reads;
pub(crate) mod statistics;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use self::admin::{AdminCalls, ApiReporter};
use self::context::CallContext;
use self::locks::{HoldSubscribers, LockCalls, WaitRegistry};
use self::reads::ReadCalls;
use self::statistics::Statistics;
use crate::watch::EventBus;

/// The parts of the calls that receive the events of each applied entry. They exist before the node does.
#[derive(Debug, Clone)]
pub(crate) struct EventConsumers {
    pub(crate) waits: Arc<WaitRegistry>,
    pub(crate) hold_subscribers: Arc<HoldSubscribers>,
    pub(crate) event_bus: Arc<EventBus>,
}

/// The calls of every job, for the two APIs that offer them all: gRPC and HTTP. Other code gets only those it uses.
pub(crate) struct Calls {
    pub(crate) context: Arc<CallContext>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) locks: Arc<LockCalls>,
    pub(crate) reads: Arc<ReadCalls>,
    pub(crate) admin: Arc<AdminCalls>,
}

impl Calls {
    /// Also starts the background tasks of each job. They run until `stop` is canceled.
    pub(crate) fn start(
        context: Arc<CallContext>,
        consumers: EventConsumers,
        api_reporters: Vec<Arc<dyn ApiReporter>>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let EventConsumers { waits, hold_subscribers, event_bus } = consumers;
        let statistics = Statistics::start(context.clone(), stop.clone());
        let locks =
            LockCalls::start(context.clone(), statistics.clone(), waits, hold_subscribers, event_bus.clone(), stop);
        let reads = ReadCalls::new(context.clone(), statistics.clone(), event_bus);
        let admin = AdminCalls::new(context.clone(), api_reporters);
        Arc::new(Self { context, statistics, locks, reads, admin })
    }
}
