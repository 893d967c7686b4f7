//! Cancels acquires whose calls were aborted. A background task retries each cancel until it has an outcome.
//!
//! **Client-supplied request ids.** A client may send one request through several nodes, use the first response, and
//! drop the other calls. A node therefore first waits for the outcome of its own copy. It then submits
//! [`AbandonAcquire`], which takes effect only if no other copy of the request was applied and the grant was not
//! renewed (M27). A wait or grant that is left behind eventually expires. The node retries only for a limited time,
//! because the client can cancel the acquire itself.
//!
//! **Generated request ids.** The client can neither cancel nor retry such an acquire. The acquire may be in an
//! uncommitted entry that commits whenever quorum is restored, however late. Its cancel is therefore retried for as
//! long as the node runs, and only the number of such cancels is limited. The cancel skips a grant whose lease has
//! since been renewed (`unless_renewed`). This protects a Redis client that got no reply: it may find over another
//! connection that it holds the lock, extend the lock, and rely on it.
//!
//! **The holds of `Lock` calls without an id.** Their cancel is retried in the same way. It also undoes a renewed
//! grant, because only this node has the id, and so only this node can have renewed it. `abandon.rs` cleans up after a
//! call with an id.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_consensus::{Sender, SubmitError, runtime};
use leasehold_state_machine::{AbandonAcquire, Attempt, CancelAcquire, Operation, Outcome, RequestId};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::generated_ids::GeneratedId;
use crate::calls::context::{Submit, SubmitResult};

/// Maximum number of queued cancels. Further ones are dropped, and their waits or leases are left to expire. It exceeds
/// the default of `waits_max`, because all waiting calls may be aborted at once.
pub(super) const QUEUED_CANCELS_MAX: usize = 262_144;
/// Maximum number of concurrent cancels.
const IN_FLIGHT_MAX: usize = 1_024;
/// Maximum time that a cancel may delay shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before the first retry of a cancel. It doubles with each retry.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum delay between retries. A cancel without an outcome may already be in the log, and takes effect once entries
/// are committed again.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Queue of cancels for aborted calls. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct CancelQueue(mpsc::Sender<CancelJob>);

/// The time limits of a cancel.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// Limits each attempt.
    pub(crate) attempt: Duration,
    /// Limits all attempts together. Applies only to client-supplied request ids.
    pub(crate) total: Duration,
}

/// The cleanup for one aborted call.
#[derive(Debug)]
struct CancelJob {
    request: RequestId,
    attempt: Attempt,
    /// Keeps a generated id outstanding until the cancel completes. Otherwise the low-water mark (`lowest_unanswered`)
    /// could pass the id, and the cancel would be rejected (M19).
    generated_id: Option<GeneratedId>,
    /// The state of this node's copy of a request with a client-supplied id.
    acquire_state: AcquireState,
}

#[derive(Debug)]
enum AcquireState {
    /// As far as this node can determine, there is nothing to cancel.
    NoEffect,
    /// The acquire was submitted but has no outcome yet.
    Pending(PendingAcquire),
    /// This copy of the request was queued or granted.
    TookEffect,
    /// The request is the hold of a `Lock` call without an id.
    NodeHold,
}

/// The pending outcome of a submitted acquire.
struct PendingAcquire(Pin<Box<dyn Future<Output = SubmitResult> + Send>>);

impl fmt::Debug for PendingAcquire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Submission")
    }
}

impl CancelJob {
    fn record_outcome(&mut self, result: &SubmitResult) {
        let has_effect = matches!(result, Ok(Outcome::Queued(_) | Outcome::Granted(_)));
        self.acquire_state = if has_effect { AcquireState::TookEffect } else { AcquireState::NoEffect };
    }

    /// Returns the command that cancels the acquire, or `None` if there is nothing to cancel.
    fn cancel_operation(&self) -> Option<Operation> {
        let Self { request, attempt, .. } = *self;
        if matches!(self.acquire_state, AcquireState::NodeHold) {
            return Some(Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: false }));
        }
        let needs_cancel = self.generated_id.is_some() || matches!(self.acquire_state, AcquireState::TookEffect);
        needs_cancel.then_some(if self.generated_id.is_none() {
            Operation::AbandonAcquire(AbandonAcquire { request, attempt })
        } else {
            // A client that got no response may have since found its lock by owner and renewed it.
            Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: true })
        })
    }
}

impl CancelQueue {
    /// Starts the background task that submits cancels.
    pub(crate) fn start<S: Submit>(node: S, timeouts: Timeouts, stop: CancellationToken) -> Self {
        let (sender, jobs) = mpsc::channel(QUEUED_CANCELS_MAX);
        runtime::spawn(run_cancel_queue(node, timeouts, jobs, stop));
        Self(sender)
    }

    /// Creates a guard for an acquire.
    pub(crate) fn new_guard(
        &self,
        request: RequestId,
        attempt: Attempt,
        generated_id: Option<GeneratedId>,
    ) -> CancelGuard {
        let job = CancelJob { request, attempt, generated_id, acquire_state: AcquireState::NoEffect };
        CancelGuard { queue: self.clone(), job: Some(job), is_armed: true }
    }

    /// Creates a guard for the hold of a `Lock` call without an id. Its cancel has the highest attempt number, so it
    /// also ends the requests that are still in flight. Unlike `EndHold`, it does not count as a run (M126).
    pub(crate) fn new_hold_guard(&self, request: RequestId) -> CancelGuard {
        let (attempt, acquire_state) = (Attempt::MAX, AcquireState::NodeHold);
        let job = CancelJob { request, attempt, generated_id: None, acquire_state };
        CancelGuard { queue: self.clone(), job: Some(job), is_armed: true }
    }
}

/// Cancels an acquire when dropped. Call [`CancelGuard::disarm`] once the response is delivered, or if there is nothing
/// to cancel.
#[derive(Debug)]
pub(crate) struct CancelGuard {
    queue: CancelQueue,
    /// `Some` until the guard is consumed or dropped.
    job: Option<CancelJob>,
    is_armed: bool,
}

impl CancelGuard {
    pub(crate) fn disarm(mut self) {
        self.is_armed = false;
    }

    /// Sets whether dropping the guard cancels the acquire.
    pub(crate) fn set_armed(&mut self, armed: bool) {
        self.is_armed = armed;
    }

    /// Submits the acquire and waits for its outcome. If the call is aborted first, the background task continues the
    /// wait.
    pub(crate) async fn submit<S: Submit>(
        &mut self,
        node: &S,
        sender: Sender,
        acquire: Operation,
        deadline: Instant,
    ) -> SubmitResult {
        let armed = self.is_armed;
        let Some(job) = self.job.as_mut().filter(|job| armed && job.generated_id.is_none()) else {
            return node.submit(sender, acquire, deadline).await;
        };
        let node = node.clone();
        let submission = PendingAcquire(Box::pin(async move { node.submit(sender, acquire, deadline).await }));
        job.acquire_state = AcquireState::Pending(submission);
        self.wait_for_outcome().await.expect("it was just submitted")
    }

    /// Resumes waiting for the outcome of [`Self::submit`] if that future was dropped early. Returns `None` if no
    /// submission is pending.
    pub(crate) async fn wait_for_outcome(&mut self) -> Option<SubmitResult> {
        let job = self.job.as_mut()?;
        let AcquireState::Pending(PendingAcquire(result)) = &mut job.acquire_state else { return None };
        let result = result.await;
        job.record_outcome(&result);
        Some(result)
    }

    /// Records the outcome of an acquire that was not submitted through this guard.
    pub(crate) fn record_outcome(&mut self, result: &SubmitResult) {
        self.job.iter_mut().for_each(|job| job.record_outcome(result));
    }

    /// Cancels the acquire immediately. Used during shutdown, because the background task ends with the node.
    pub(crate) async fn cancel_now<S: Submit>(mut self, node: &S) {
        self.is_armed = false;
        let Some(job) = self.job.take() else { return };
        let timeouts = Timeouts { attempt: SHUTDOWN_TIMEOUT, total: SHUTDOWN_TIMEOUT };
        // Use a separate task, because the client may drop this call at any time.
        let task = runtime::spawn(tokio::time::timeout(SHUTDOWN_TIMEOUT, run_cancel_job(node.clone(), job, timeouts)));
        let _result = task.await;
    }

    /// Returns whether the node generated the request id, in which case the client cannot retry the request.
    pub(crate) fn has_generated_id(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.generated_id.is_some())
    }
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        let Some(job) = self.job.take().filter(|_| self.is_armed) else { return };
        if job.generated_id.is_none() && matches!(job.acquire_state, AcquireState::NoEffect) {
            return;
        }
        match self.queue.0.try_send(job) {
            // A closed queue means that the node is shutting down, and its clients will retry on another node.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => {}
            Err(mpsc::error::TrySendError::Full(job)) => {
                warn!(request = %job.request, limit = QUEUED_CANCELS_MAX, "cancellation queue is full: dropped a cancellation");
            }
        }
    }
}

async fn run_cancel_queue<S: Submit>(
    node: S,
    timeouts: Timeouts,
    mut jobs: mpsc::Receiver<CancelJob>,
    stop: CancellationToken,
) {
    let mut in_flight = FuturesUnordered::new();
    let mut is_open = true;
    while is_open || !in_flight.is_empty() {
        tokio::select! {
            () = stop.cancelled() => return,
            job = jobs.recv(), if is_open && in_flight.len() < IN_FLIGHT_MAX => match job {
                Some(job) => in_flight.push(run_cancel_job(node.clone(), job, timeouts)),
                None => is_open = false,
            },
            Some(()) = in_flight.next() => {}
        }
    }
}

async fn run_cancel_job<S: Submit>(node: S, mut job: CancelJob, timeouts: Timeouts) {
    if let AcquireState::Pending(PendingAcquire(result)) = &mut job.acquire_state {
        let result = result.await;
        job.record_outcome(&result);
    }
    let Some(operation) = job.cancel_operation() else { return };
    let client_can_cancel = job.generated_id.is_none() && !matches!(job.acquire_state, AcquireState::NodeHold);
    let final_deadline = client_can_cancel.then(|| deadline_after(timeouts.total));
    if !submit_cleanup(&node, operation, timeouts.attempt, final_deadline).await {
        warn!(request = %job.request, attempt = job.attempt, "gave up cancelling an interrupted call");
    }
}

/// Submits a cleanup until it has an outcome or the node stops. Returns false if it gave up at `final_deadline`.
pub(super) async fn submit_cleanup<S: Submit>(
    node: &S,
    operation: Operation,
    attempt_timeout: Duration,
    final_deadline: Option<Instant>,
) -> bool {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let deadline = deadline_after(attempt_timeout);
        let deadline = final_deadline.map_or(deadline, |final_deadline| final_deadline.min(deadline));
        let server_delay = match node.submit(None.into(), operation.clone(), deadline).await {
            Ok(_) | Err(SubmitError::Stopping) => return true,
            // A cleanup is small and needs no permission (M94). Below its format level, the request is left to expire.
            Err(SubmitError::TooLarge { .. } | SubmitError::Denied(_) | SubmitError::LevelTooLow { .. }) => {
                return true;
            }
            Err(SubmitError::NoLeader { retry_after, .. }) => retry_after,
            Err(
                SubmitError::NotReady { .. }
                | SubmitError::Busy { .. }
                | SubmitError::StaleDeadline
                | SubmitError::OutcomeUnknown,
            ) => Duration::ZERO,
        };
        let delay = backoff.max(server_delay);
        if final_deadline.is_some_and(|final_deadline| time_until(final_deadline) <= delay) {
            return false;
        }
        tokio::time::sleep(delay).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

#[cfg(test)]
#[path = "cancel_tests.rs"]
mod tests;
