//! One acquire request: its id, its attempts, and its cancel if the caller has gone.

use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::{self, operation::Operation};
use tokio::sync::watch;

use crate::clock::Moment;
use crate::error::{Deadlock, Error};
use crate::ids::{SessionId, Token};
use crate::lease::held_lease::ParentLease;
use crate::lease::inner::{CLEANUP_ATTEMPT_TIMEOUT, CLEANUP_TOTAL_TIMEOUT, Inner};
use crate::mode::LockSpec;
use crate::runtime::{sleep, with_timeout};
use crate::types::{Acquired, HeldInfo};
use crate::wire::backoff::Backoff;

/// What to acquire.
#[derive(Debug, Clone)]
pub(crate) struct AcquireSpec {
    pub(crate) namespace: String,
    pub(crate) locks: Vec<LockSpec>,
    pub(crate) owner: String,
    pub(crate) metadata: String,
    pub(crate) lease: LeaseSpec,
    pub(crate) actor: String,
    pub(crate) lock_delay_ms: u64,
    pub(crate) value: Vec<u8>,
    /// The lease or session that the grants hang on, if it can outlive this request.
    pub(crate) parent_lease: Option<ParentLease>,
}

/// What the grants are to hang on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseSpec {
    /// A lease of their own.
    OwnLease { ttl_ms: u64 },
    /// A session.
    Session(SessionId),
    /// The lease of the grant that is converted.
    Convert(Token),
}

impl AcquireSpec {
    /// Returns the names of the locks, for messages.
    pub(crate) fn names(&self) -> String {
        self.locks.iter().map(|lock| lock.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}

/// How long to wait for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// Do not wait: "held" is a normal result.
    Try,
    /// Wait in the lock's queue for at most this long.
    For(Duration),
    /// Wait in the lock's queue until it is granted.
    Forever,
}

/// The outcome of an acquire.
#[derive(Debug)]
pub(crate) enum AcquireOutcome {
    Acquired(Acquired),
    Held(HeldInfo),
    TimedOut,
    Deadlock(Deadlock),
    /// Only for a convert: the grant that was to be converted has ended, or the one that replaced it.
    Ended(v1::LossReason),
}

/// The outcome of a cancel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CancelOutcome {
    /// Nothing is left of the request.
    Withdrawn,
    /// The request was a convert that had been granted. It stays, and the lock is held under this token now.
    AlreadyConverted(Token),
}

/// The state of a convert whose caller has gone. Its lock is held in any case, but the token depends on this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CancelState {
    /// Nothing is under way.
    Idle,
    /// It is being cancelled.
    Cancelling,
    /// It was cancelled.
    Cancelled(CancelOutcome),
}

/// Tells the fate of a convert whose request was dropped. The cancel is repeated while there is a receiver.
pub(crate) type CancelStateSender = Arc<watch::Sender<CancelState>>;

/// A request id in use. If it is dropped before it is settled, it cancels what the request did or may still do.
#[derive(Debug)]
pub(crate) struct Request {
    inner: Arc<Inner>,
    counter: u64,
    attempt: u32,
    first_sent_at: Option<Moment>,
    completed: bool,
    cancel_tx: Option<CancelStateSender>,
    parent_lease: Option<ParentLease>,
}

impl Request {
    pub(crate) fn new(
        inner: &Arc<Inner>,
        spec: &AcquireSpec,
        cancel_tx: Option<CancelStateSender>,
    ) -> Result<Self, Error> {
        let (counter, parent_lease) = (inner.request_ids.allocate()?, spec.parent_lease.clone());
        Ok(Self {
            inner: inner.clone(),
            counter,
            attempt: 0,
            first_sent_at: None,
            completed: false,
            cancel_tx,
            parent_lease,
        })
    }

    /// Returns the next send of this id. It counts the attempt, and notes the time of the first one.
    pub(crate) fn next_attempt(&mut self, spec: &AcquireSpec, wait_ms: Option<u64>) -> Operation {
        self.attempt = self.attempt.saturating_add(1);
        self.first_sent_at.get_or_insert(self.inner.clock.now());
        let (ttl_ms, session, replaces) = match spec.lease {
            LeaseSpec::OwnLease { ttl_ms } => (ttl_ms, String::new(), 0),
            LeaseSpec::Session(session) => (0, session.to_string(), 0),
            LeaseSpec::Convert(token) => (0, String::new(), token.0),
        };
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
        })
    }

    /// Returns when the id was first sent. A lease of its own counts from then (RULES.md, M49).
    pub(crate) fn first_sent_at(&self) -> Option<Moment> {
        self.first_sent_at
    }

    /// Notes that the outcome is known and wanted, so there is nothing to cancel.
    pub(crate) fn complete(mut self) {
        self.completed = true;
    }

    /// Leaves the queue, or gives up a grant that was faster than the cancel. After an error, this goes on in the
    /// background.
    pub(crate) async fn cancel(mut self, timeout: Duration) -> Result<CancelOutcome, Error> {
        let deadline = self.inner.clock.now().after(timeout);
        let cancelled = send_cancel(&self.inner, self.counter, self.attempt, deadline).await?;
        self.completed = true;
        Ok(cancelled)
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if self.completed || self.first_sent_at.is_none() {
            self.inner.request_ids.mark_answered(self.counter);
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
                            let has_subscriber =
                                cancel_tx.as_ref().is_some_and(|cancel_tx| cancel_tx.receiver_count() > 0);
                            // A grant that no client knows of would last as long as its session.
                            let lease_may_be_alive = parent_lease
                                .as_ref()
                                .is_some_and(|parent_lease| parent_lease.may_be_alive(&inner.clock));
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
            // From now on, the cluster refuses sends of this id that are still under way, because the mark has moved
            // past it.
            inner.request_ids.mark_answered(counter);
        });
    }
}

async fn send_cancel(inner: &Inner, counter: u64, attempt: u32, deadline: Moment) -> Result<CancelOutcome, Error> {
    let request_id = Some(inner.request_ids.request_id(counter));
    let reply = inner.call(Operation::Cancel(v1::CancelAcquireRequest { request_id, attempt }), deadline).await?;
    match reply.answer {
        Answer::Cancel(v1::CancelAcquireResponse { kept_token: 0, .. }) => Ok(CancelOutcome::Withdrawn),
        Answer::Cancel(v1::CancelAcquireResponse { kept_token, .. }) => {
            Ok(CancelOutcome::AlreadyConverted(Token(kept_token)))
        }
        other => Err(Error::unexpected_response(&other)),
    }
}
