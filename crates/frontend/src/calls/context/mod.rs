//! What the calls of every job share: the node, its health, and the checks of a client.
//!
//! - `node_health` decides whether this node accepts calls.
//! - `read_barrier` makes a read linearizable.
//! - `owner_overrides` submits the command of a call, and audits one that acts on the lock of another principal.
//! - `anonymous_clients` confines clients without a credential to reads and their own locks.

mod anonymous_clients;
mod authorization;
mod call_metrics;
mod node_health;
mod owner_overrides;
mod peer_queries;
mod quotas;
mod read_barrier;
mod redaction;
mod submit;
mod time;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_consensus::{Node, Readiness};
use leasehold_state_machine::{Limits, StateMachine};
use parking_lot::RwLockReadGuard;
use tokio_util::sync::CancellationToken;

pub(super) use self::anonymous_clients::check_caught_up;
pub(super) use self::authorization::ALL_NAMESPACES;
pub(crate) use self::call_metrics::CallTimer;
pub(crate) use self::node_health::{HealthMonitor, NodeHealth};
pub(crate) use self::peer_queries::PeerQueryHandler;
use self::quotas::Quotas;
pub(super) use self::quotas::WaitPermit;
pub(super) use self::read_barrier::applied_index;
pub(crate) use self::read_barrier::state_lag_ms;
pub(super) use self::redaction::{redact_lease_ids, redact_lock};
pub(super) use self::submit::{Submit, SubmitReply, SubmitResult};
pub(super) use self::time::POLL_TIMEOUT_MAX;
pub(crate) use self::time::{CallTiming, LockDeadlines, TIMEOUT_HEADER, parse_timeout};
use crate::auth::PasswordRegistry;
use crate::error::{CallError, CallResult};
use crate::options::FrontendOptions;

/// The node as calls see it. State that only one job or one API needs belongs to the type of that job or API.
pub(crate) struct CallContext {
    node: Node,
    options: Arc<FrontendOptions>,
    health: NodeHealth,
    passwords: PasswordRegistry,
    quotas: Quotas,
    /// Set while this node has been without a leader for longer than an election timeout.
    is_leaderless: AtomicBool,
}

impl CallContext {
    /// Also starts to register the configured passwords, until `stop` is canceled.
    pub(crate) fn start(
        node: Node,
        options: Arc<FrontendOptions>,
        health: NodeHealth,
        stop: CancellationToken,
    ) -> Arc<Self> {
        let passwords = PasswordRegistry::start(node.clone(), &options, stop);
        let quotas = Quotas::new(&options);
        Arc::new(Self { node, options, health, passwords, quotas, is_leaderless: AtomicBool::new(false) })
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the local state, which may lag. No entry is applied while the guard exists.
    pub(crate) fn state(&self) -> RwLockReadGuard<'_, StateMachine> {
        self.node.state()
    }

    pub(crate) fn options(&self) -> &FrontendOptions {
        &self.options
    }

    /// Returns the effective limits of a namespace.
    pub(crate) fn limits(&self, namespace: &str) -> Limits {
        self.node.state().limits(namespace).into_owned()
    }

    pub(crate) fn passwords(&self) -> &PasswordRegistry {
        &self.passwords
    }

    pub(crate) fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    pub(crate) fn health(&self) -> &NodeHealth {
        &self.health
    }

    pub(crate) fn set_leaderless(&self, is_leaderless: bool) {
        self.is_leaderless.store(is_leaderless, Ordering::Relaxed);
    }

    /// Responds to a client's liveness check. An error makes the client send its pending requests to another node.
    pub(crate) fn ping(&self) -> CallResult<()> {
        if !self.is_leaderless.load(Ordering::Relaxed) && !self.health.is_lagging() {
            return Ok(());
        }
        match self.health.readiness() {
            Readiness::NotReady(reason) | Readiness::Unavailable(reason) => Err(CallError::NotReady {
                reason: format!("{reason} (`leasehold cluster health` shows whether the cluster has a quorum)"),
            }),
            Readiness::Ready | Readiness::NoNewGrants(_) => Ok(()),
        }
    }

    /// Returns an error if the node is not accepting calls. The caller must not hold the state.
    pub(super) fn check_health(&self) -> CallResult<()> {
        self.health.check().or_else(|_| {
            self.refresh_health();
            self.health.check()
        })
    }

    /// The caller must not hold the state: reading it a second time would deadlock with a waiting applier.
    pub(super) fn refresh_health(&self) {
        self.health.refresh(|| self.node.readiness());
    }

    /// Streams report this with every message, so that clients can move to the leader.
    pub(crate) fn is_leader(&self) -> bool {
        *self.node.watch_leader().borrow() == Some(self.node.id())
    }
}
