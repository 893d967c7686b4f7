//! The protocol-independent calls: each validates a request, submits a command or reads the state, and builds the
//! response. Every API uses them through [`Calls`].
//!
//! Each kind of call has a file, such as `acquire` or `release`. The other files support them:
//!
//! - `waits` tracks queued acquires, and describes what happens to them when the leader fails.
//! - `cancel` cleans up after an acquire whose call was aborted.
//! - `renewals` batches many renewals into one command.
//! - `by_owner` serves Redis and Dapr clients, which have no fencing tokens.
//! - `node_health` decides whether this node accepts calls.

mod access;
mod acquire;
mod awaited;
mod by_owner;
mod call_metrics;
mod cancel;
mod cluster;
mod followers;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod generated_ids;
mod history;
mod hold;
mod lease;
mod limits;
mod masks;
mod memory;
mod node_health;
mod orphans;
mod pages;
mod principal_locks;
mod quotas;
mod read;
mod registry;
mod release;
mod renewals;
mod rights;
mod session;
mod submit;
mod time;
mod value;
mod waits;
mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use leasehold_consensus::Node;
use leasehold_consensus::clock::Clock;
use leasehold_platform::random;
use leasehold_state_machine::{Limits, RequestId, RequestView};
use rand::Rng;
use tokio_util::sync::CancellationToken;

pub(crate) use self::acquire::{AcquireAnswer, acquire_name};
pub(crate) use self::by_owner::{CompareOutcome, NewTtl, Unlocked};
pub(crate) use self::call_metrics::Call;
pub(crate) use self::cancel::CancelGuard;
use self::cancel::Cancels;
pub(crate) use self::followers::{Followed, Followers, News};
use self::generated_ids::RequestIds;
pub(crate) use self::hold::{PendingHold, end_hold_response};
use self::memory::MemoryLimit;
pub(crate) use self::node_health::{HealthMonitor, NodeHealth};
use self::quotas::Quotas;
pub(crate) use self::release::PendingRelease;
use self::renewals::Renewals;
pub(crate) use self::time::CallTime;
pub(crate) use self::waits::{WaitEnd, Waits};
pub(crate) use self::watch::Watch;
use crate::auth::Passwords;
use crate::error::CallError;
use crate::options::FrontendOptions;
use crate::watch::EventHub;

/// The handler of all calls of one node.
pub(crate) struct Calls {
    node: Node,
    options: Arc<FrontendOptions>,
    health: NodeHealth,
    waits: Arc<Waits>,
    followers: Arc<Followers>,
    hub: Arc<EventHub>,
    memory: Arc<MemoryLimit>,
    request_ids: Arc<RequestIds>,
    cancels: Cancels,
    renewals: Renewals,
    passwords: Passwords,
    pub(crate) quotas: Quotas,
    /// When the calls began to be counted, in monotonic time.
    started: Duration,
    /// What long answers take that clients of streams have not read, about.
    pub(crate) unread_bytes: AtomicUsize,
}

impl Calls {
    /// Starts the background tasks of the calls, for example for cancels and renewals. They end with `stop`.
    pub(crate) fn start(
        node: Node,
        options: Arc<FrontendOptions>,
        health: NodeHealth,
        waits: Arc<Waits>,
        followers: Arc<Followers>,
        hub: Arc<EventHub>,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let cancels = Cancels::start(node.clone(), options.call_default, options.call_max, stop.clone());
        let renewals = Renewals::start(node.clone(), stop.clone());
        let request_ids = RequestIds::new(node.id(), random::rng().random());
        orphans::watch(node.clone(), request_ids.client(), stop.clone());
        let unread_bytes = AtomicUsize::new(0);
        let passwords = Passwords::start(node.clone(), &options, stop.clone());
        let memory = MemoryLimit::watch(node.clone(), options.memory_max, stop.clone());
        let quotas = Quotas::new(&options);
        Arc::new(Self {
            node,
            options,
            health,
            waits,
            followers,
            hub,
            memory,
            request_ids,
            cancels,
            renewals,
            passwords,
            quotas,
            started: Clock::system().monotonic(),
            unread_bytes,
        })
    }

    /// The bounds of this node.
    pub(crate) fn options(&self) -> &FrontendOptions {
        &self.options
    }

    /// The limits that are in force for a namespace.
    pub(crate) fn limits(&self, namespace: &str) -> Limits {
        self.node.state().limits(namespace).into_owned()
    }

    /// The passwords of this node's configuration.
    pub(crate) fn passwords(&self) -> &Passwords {
        &self.passwords
    }

    /// The node that the calls go to.
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// Refuses a call while the node takes none.
    fn check_health(&self) -> Result<(), CallError> {
        self.health.check()
    }

    /// Refuses to take new locks while the node may not be the one whose locks count. A repeated request that has its
    /// locks gets its answer.
    fn check_grants(&self, request: RequestId) -> Result<(), CallError> {
        match self.health.check_grants() {
            Err(_) if matches!(self.node.state().request(request), RequestView::Granted { .. }) => Ok(()),
            checked => checked,
        }
    }
}
