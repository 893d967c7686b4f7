//! One acquire request: its id, its attempts, and its cancellation if the caller drops it.

use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::{self, operation::Operation};
use tokio::sync::watch;

use crate::clock::Moment;
use crate::connection::backoff::Backoff;
use crate::error::{Deadlock, Error};
use crate::hold::acquire::phase::Phase;
use crate::hold::held_lease::ParentLease;
use crate::hold::inner::{CLEANUP_ATTEMPT_TIMEOUT, CLEANUP_TOTAL_TIMEOUT, ClientInner};
use crate::ids::{SessionId, Token};
use crate::mode::LockSpec;
use crate::runtime::{sleep, with_timeout};
use crate::types::{Acquired, BusyInfo};

/// The parameters of an acquire request.
#[derive(Debug, Clone)]
pub(crate) struct AcquireSpec {
    pub(crate) namespace: String,
    pub(crate) locks: Vec<LockSpec>,
    pub(crate) owner: String,
    pub(crate) metadata: String,
    pub(crate) lease: LeaseSpec,
    pub(crate) actor: String,
    pub(crate) lock_delay_ms: u64,
    pub(crate) min_hold_ms: u64,
    pub(crate) priority: i32,
    /// Only for a lock with its own lease. It is not sent.
    pub(crate) max_hold: Option<Duration>,
    pub(crate) value: Vec<u8>,
    /// The lease or session that the grants are attached to, if it can outlive this request.
    pub(crate) parent_lease: Option<ParentLease>,
}

/// The lease that a request attaches its grants to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseSpec {
    /// A new, dedicated lease.
    OwnLease {
        ttl_ms: u64,
    },
    Session(SessionId),
    /// The request upgrades or downgrades the grant with this token, and keeps that grant's lease.
    Convert(Token),
}

impl AcquireSpec {
    /// Returns a request without any optional field. An empty owner defaults to the session's owner.
    pub(crate) fn new(namespace: String, locks: Vec<LockSpec>, lease: LeaseSpec) -> Self {
        Self {
            namespace,
            locks,
            owner: String::new(),
            metadata: String::new(),
            lease,
            actor: String::new(),
            lock_delay_ms: 0,
            min_hold_ms: 0,
            priority: 0,
            max_hold: None,
            value: Vec::new(),
            parent_lease: None,
        }
    }

    /// Returns the names of the locks, for messages.
    pub(crate) fn format_names(&self) -> String {
        self.locks.iter().map(|lock| lock.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}

/// How long to wait for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// Do not wait. If the lock is held, that is reported as a normal result, not as an error.
    Try,
    /// Wait in the lock's queue for at most this long.
    For(Duration),
    /// Wait in the lock's queue until it is granted.
    Forever,
}

#[derive(Debug)]
pub(crate) enum AcquireOutcome {
    Acquired(Acquired),
    Busy(BusyInfo),
    TimedOut,
    Deadlock(Deadlock),
    /// The grant ended before it could be used. For a conversion, this may be the old grant or the new one. Only
    /// conversions return this outcome to the caller; other acquires are retried.
    GrantEnded(v1::LossReason),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CancelOutcome {
    /// The request was cancelled, and any grant was released.
    Cancelled,
    /// The request was a conversion that had already been granted. The conversion is kept, and the lock is now held
    /// under this token.
    AlreadyConverted(Token),
}

/// Progress of the background cancellation of a conversion (an upgrade or downgrade) whose future was dropped. The lock
/// stays held in every case, but its token depends on the outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CancelState {
    /// No cancellation is in flight.
    Idle,
    Cancelling,
    Cancelled(CancelOutcome),
}

/// Publishes the state of a dropped conversion. The cancellation is retried as long as there is a receiver.
pub(crate) type CancelStateSender = Arc<watch::Sender<CancelState>>;

/// A handle to one acquire request, which owns its request id. Dropping the handle without calling `complete` cancels
/// the request and releases any grant.
#[derive(Debug)]
pub(crate) struct AcquireHandle {
    inner: Arc<ClientInner>,
    counter: u64,
    attempt: u32,
    first_sent_at: Option<Moment>,
    is_complete: bool,
    cancel_tx: Option<CancelStateSender>,
    parent_lease: Option<ParentLease>,
}

impl AcquireHandle {
    pub(crate) fn new(
        inner: &Arc<ClientInner>,
        spec: &AcquireSpec,
        cancel_tx: Option<CancelStateSender>,
    ) -> Result<Self, Error> {
        let (counter, parent_lease) = (inner.request_ids.allocate()?, spec.parent_lease.clone());
        let inner = inner.clone();
        Ok(Self { inner, counter, attempt: 0, first_sent_at: None, is_complete: false, cancel_tx, parent_lease })
    }

    /// Builds the next attempt. Increments the attempt number, and records the time of the first attempt.
    pub(super) fn next_attempt(&mut self, spec: &AcquireSpec, phase: Phase, wait_ms: Option<u64>) -> Operation {
        self.attempt = self.attempt.saturating_add(1);
        self.first_sent_at.get_or_insert(self.inner.clock.now());
        let (ttl_ms, session, replaces) = match spec.lease {
            LeaseSpec::OwnLease { ttl_ms } => (ttl_ms, String::new(), 0),
            LeaseSpec::Session(session) => (0, session.to_string(), 0),
            LeaseSpec::Convert(token) => (0, String::new(), token.0),
        };
        let (ttl_ms, wait_ms) = phase.ttl_and_wait(ttl_ms, wait_ms);
        Operation::Acquire(v1::AcquireRequest {
            namespace: spec.namespace.clone(),
            locks: spec.locks.iter().map(LockSpec::to_wire).collect(),
            owner: spec.owner.clone(),
            ttl_ms,
            wait_ms,
            request_id: Some(self.inner.request_ids.request_id(self.counter)),
            attempt: self.attempt,
            lowest_unanswered: self.inner.request_ids.lowest_unanswered(),
            metadata: spec.metadata.clone(),
            session,
            replaces,
            actor: spec.actor.clone(),
            lock_delay_ms: spec.lock_delay_ms,
            value: spec.value.clone(),
            min_hold_ms: spec.min_hold_ms,
            priority: spec.priority,
        })
    }

    /// Returns the time of the first attempt. The deadline of a dedicated lease is measured from this time (RULES.md,
    /// M49).
    pub(crate) fn first_sent_at(&self) -> Option<Moment> {
        self.first_sent_at
    }

    /// Marks the outcome as known and accepted, so that dropping the request does not cancel it.
    pub(crate) fn complete(mut self) {
        self.is_complete = true;
    }

    /// Removes the request from the queue, or releases a grant that won the race with the cancellation. After an error,
    /// the cancellation continues in the background.
    pub(crate) async fn cancel(mut self, timeout: Duration) -> Result<CancelOutcome, Error> {
        let deadline = self.inner.clock.now().after(timeout);
        let cancelled = send_cancel(&self.inner, self.counter, self.attempt, deadline).await?;
        self.is_complete = true;
        Ok(cancelled)
    }
}

impl Drop for AcquireHandle {
    fn drop(&mut self) {
        if self.is_complete || self.first_sent_at.is_none() {
            self.inner.request_ids.mark_completed(self.counter);
            return;
        }
        let (inner, counter, attempt) = (self.inner.clone(), self.counter, self.attempt);
        let (cancel_tx, parent_lease) = (self.cancel_tx.take(), self.parent_lease.take());
        if let Some(cancel_tx) = &cancel_tx {
            cancel_tx.send_replace(CancelState::Cancelling);
        }
        self.inner.spawner.spawn_tracked(async move {
            let mut backoff = Backoff::new();
            let retry_loop = async {
                loop {
                    let deadline = inner.clock.now().after(CLEANUP_ATTEMPT_TIMEOUT);
                    match send_cancel(&inner, counter, attempt, deadline).await {
                        Ok(cancelled) => {
                            if let Some(cancel_tx) = &cancel_tx {
                                cancel_tx.send_replace(CancelState::Cancelled(cancelled));
                            }
                        }
                        Err(error) => {
                            let has_subscriber = cancel_tx.as_ref().is_some_and(|sender| sender.receiver_count() > 0);
                            // An orphaned grant would stay held for as long as its session lives.
                            let lease_may_be_alive =
                                parent_lease.as_ref().is_some_and(|lease| lease.may_be_alive(&inner.clock));
                            if (has_subscriber || lease_may_be_alive) && inner.should_retry(&error) {
                                sleep(backoff.next_delay()).await;
                                continue;
                            }
                            tracing::warn!(
                                %error,
                                "failed to cancel a lock request; if granted, the lock is held until its lease expires"
                            );
                        }
                    }
                    break;
                }
            };
            with_timeout(CLEANUP_TOTAL_TIMEOUT, retry_loop).await;
            // This lets `lowest_unanswered` advance past this request. The cluster then rejects any attempts of the
            // request that are still in flight.
            inner.request_ids.mark_completed(counter);
        });
    }
}

async fn send_cancel(
    inner: &ClientInner,
    counter: u64,
    attempt: u32,
    deadline: Moment,
) -> Result<CancelOutcome, Error> {
    let request_id = Some(inner.request_ids.request_id(counter));
    let reply = inner.call(Operation::Cancel(v1::CancelAcquireRequest { request_id, attempt }), deadline).await?;
    match reply.answer {
        Answer::Cancel(v1::CancelAcquireResponse { kept_token: 0, .. }) => Ok(CancelOutcome::Cancelled),
        Answer::Cancel(response) => Ok(CancelOutcome::AlreadyConverted(Token(response.kept_token))),
        other => Err(Error::unexpected_response(&other)),
    }
}
