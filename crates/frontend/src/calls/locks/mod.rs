//! The calls that acquire, renew and release locks.
//!
//! Each kind of call has its own module, such as `acquire` or `release`. The other modules support them:
//!
//! - `admission` classifies requests, and applies the policies that may reject or delay them.
//! - `waits` tracks queued acquires, and describes what happens to them when the leader fails.
//! - `wait_room` applies the limits on waiting calls.
//! - `cancel` cleans up after an acquire whose call was aborted, and `abandon` after a `Lock` that may be repeated.
//! - `renewal_batcher` batches many renewals into one command.
//! - `by_owner` serves Redis and Dapr clients, which have no fencing tokens.

mod abandon;
mod acquire;
mod admission;
mod by_owner;
mod cancel;
mod cancel_waiters;
mod cleanup_schedule;
mod generated_ids;
mod hold;
mod hold_subscribers;
mod lease;
mod memory;
mod mutex;
mod orphans;
mod registry;
mod release;
mod renewal_batcher;
mod session;
mod value;
mod wait_room;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_platform::random;
use rand::RngExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::abandon::AbandonQueue;
pub(crate) use self::acquire::{GuardedResponse, acquire_call_label};
pub use self::admission::Policy;
pub(crate) use self::by_owner::{CasOutcome, NewTtl, UnlockOutcome, holder_summaries};
pub(crate) use self::cancel::CancelGuard;
use self::cancel::{CancelQueue, Timeouts};
use self::generated_ids::RequestIdGenerator;
pub(crate) use self::hold::{HoldContext, LossPoll, end_hold_response, hold_label};
pub(crate) use self::hold_subscribers::{HoldSubscribers, HoldUpdate, SubscriptionKey};
use self::memory::MemoryLimit;
pub(crate) use self::mutex::LockOptions;
pub(crate) use self::release::PendingRelease;
use self::renewal_batcher::RenewalBatcher;
pub(crate) use self::wait_room::WaitRoom;
pub(crate) use self::waits::{WaitEnd, WaitRegistry};
use crate::calls::context::CallContext;
use crate::calls::statistics::Statistics;
use crate::quota::PrincipalRates;
use crate::watch::EventBus;

/// Acquires, renews and releases locks.
pub(crate) struct LockCalls {
    context: Arc<CallContext>,
    statistics: Arc<Statistics>,
    wait_registry: Arc<WaitRegistry>,
    hold_subscribers: Arc<HoldSubscribers>,
    /// Has the loss reasons that the state no longer records.
    event_bus: Arc<EventBus>,
    memory_limit: Arc<MemoryLimit>,
    principal_rates: PrincipalRates,
    request_ids: Arc<RequestIdGenerator>,
    cancel_queue: CancelQueue,
    abandon_queue: AbandonQueue,
    renewal_batcher: RenewalBatcher,
    /// The first of the ticks at which long polls end.
    started_at: Instant,
}

impl LockCalls {
    /// Also starts the background tasks, such as those for cancels and renewals. They run until `stop` is canceled.
    pub(super) fn start(
        context: Arc<CallContext>,
        statistics: Arc<Statistics>,
        wait_registry: Arc<WaitRegistry>,
        hold_subscribers: Arc<HoldSubscribers>,
        event_bus: Arc<EventBus>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let node = context.node();
        let options = context.options();
        let timeouts = Timeouts { attempt: options.default_timeout, total: options.call_max };
        let cancel_queue = CancelQueue::start(node.clone(), timeouts, stop.clone());
        let abandon_queue = AbandonQueue::start(node.clone(), stop.clone());
        let renewal_batcher = RenewalBatcher::start(node.clone(), stop.clone());
        let request_ids = RequestIdGenerator::new(node.id(), random::rng().random());
        orphans::spawn_cleanup(node.clone(), request_ids.client_id(), abandon_queue.clone(), stop.clone());
        let memory_limit = MemoryLimit::start(node.clone(), options.memory_limit_bytes(), stop.clone());
        Arc::new(Self {
            context,
            statistics,
            wait_registry,
            hold_subscribers,
            event_bus,
            memory_limit,
            principal_rates: PrincipalRates::default(),
            request_ids,
            cancel_queue,
            abandon_queue,
            renewal_batcher,
            started_at: deadline_after(Duration::ZERO),
        })
    }

    /// Reports the loss of the leader to the waits that keep their queue position, because their clients have an id to
    /// retry with.
    pub(crate) fn end_resumable_waits(&self) {
        let generated = self.request_ids.client_id();
        self.wait_registry.notify_if(|(request, _)| request.client != generated, &WaitEnd::NoLeader);
        self.hold_subscribers.notify_all(&HoldUpdate::NoLeader);
    }

    /// Reports the loss of the leader to all waits. Those without a request id lose their queue position.
    pub(crate) fn end_all_waits(&self) {
        self.wait_registry.notify_all(&WaitEnd::NoLeader);
    }
}
