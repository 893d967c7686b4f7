//! What a node does about an acquire whose call broke off: it cancels in the background, until it has an answer.
//!
//! **A request id of the client.** The client may send one request through several nodes, take the first answer and
//! drop the other calls. So a node first learns what its own send came to. Then it submits [`AbandonAcquire`], which
//! `apply` carries out only if no other send of the request was applied and the grant was not renewed (M27). What is
//! left ends by its time. The node tries for a bounded time, because the client can cancel by itself.
//!
//! The tables note second sends from format level 3 on (`LEVEL_RESEND_TRACKING`). Below it, a node takes such a call out of the
//! queue and undoes no grant.
//!
//! **An id that the node generated.** Nothing else can cancel its acquire or ask for it again. The acquire may lie in a
//! log that is not committed before a majority is back, however late. So its cancel is repeated as long as the node
//! runs, and only the number of such cancels is bounded. The cancel spares a grant whose lease was renewed since
//! (`unless_renewed`): a Redis client that got no answer finds its value in the lock through another connection,
//! extends the lock, and counts on it.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_consensus::{SubmitError, runtime};
use leasehold_state_machine::{
    AbandonAcquire, Attempt, CancelAcquire, LEVEL_RESEND_TRACKING, Operation, Outcome, Principal, RequestId,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::generated_ids::GeneratedId;
use super::submit::Submit;

/// Cancels that wait to be sent. Further ones are dropped, and the wait's deadline or the lease does their work.
const QUEUED_MAX: usize = 65_536;
/// Cancels that are on their way at once.
const IN_FLIGHT_MAX: usize = 1_024;
/// How long a cancel may hold up a node that is stopping.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a cancel is sent again for the first time. Each further pause is twice as long.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// The longest pause. An unanswered cancel may lie in the log already, and takes effect once the log goes on.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Where broken calls leave their cancel. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct CancelQueue(mpsc::Sender<CancelJob>);

/// What to do for one broken call.
#[derive(Debug)]
struct CancelJob {
    request: RequestId,
    attempt: Attempt,
    /// The format level when the call came.
    level: u32,
    /// Keeps the id unanswered until the cancel is through: below the client's mark, the cancel would be refused (M19).
    generated: Option<GeneratedId>,
    /// What this node's send of a client's own id came to.
    send_state: SendState,
}

#[derive(Debug)]
enum SendState {
    /// There is nothing to give up, as far as this node can tell.
    NoEffect,
    /// The acquire was submitted, and has no outcome yet.
    Pending(Submission),
    /// The request waits or holds by this send.
    Effective,
}

type SubmitResult = Result<Outcome, SubmitError>;

/// An acquire on its way through the log.
struct Submission(Pin<Box<dyn Future<Output = SubmitResult> + Send>>);

impl fmt::Debug for Submission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Submission")
    }
}

impl CancelJob {
    fn record_outcome(&mut self, result: &SubmitResult) {
        let has_effect = match result {
            Ok(Outcome::Queued(_)) => true,
            Ok(Outcome::Granted(_)) => self.can_release_grants(),
            _ => false,
        };
        self.send_state = if has_effect { SendState::Effective } else { SendState::NoEffect };
    }

    /// Whether the log knows that no other send told the client of the grant. Below that level, a grant ends with its
    /// lease.
    fn can_release_grants(&self) -> bool {
        self.level >= LEVEL_RESEND_TRACKING
    }

    /// The command that gives the acquire up, if there is anything to give up.
    fn cancel_operation(&self) -> Option<Operation> {
        let Self { request, attempt, .. } = *self;
        let needs_cancel = self.generated.is_some() || matches!(self.send_state, SendState::Effective);
        needs_cancel.then_some(if self.generated.is_none() && self.level >= LEVEL_RESEND_TRACKING {
            Operation::AbandonAcquire(AbandonAcquire { request, attempt })
        } else {
            // A client without an answer may have found its lock by the owner since, and renewed it.
            Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: true })
        })
    }
}

impl CancelQueue {
    /// Starts the task that sends them. Each attempt takes at most `round`. All attempts for a client's own id take at
    /// most `total` together.
    pub(crate) fn start<S: Submit>(
        node: S,
        attempt_timeout: Duration,
        total_timeout: Duration,
        stop: CancellationToken,
    ) -> Self {
        let (sender, jobs) = mpsc::channel(QUEUED_MAX);
        runtime::spawn(run(node, attempt_timeout, total_timeout, jobs, stop));
        Self(sender)
    }

    /// A guard for an acquire, in a cluster of this format level. A cluster that is not founded has no level yet, and
    /// the caller passes the highest. If that turns out to be too high, nothing is given up.
    pub(crate) fn guard(
        &self,
        request: RequestId,
        attempt: Attempt,
        level: u32,
        generated: Option<GeneratedId>,
    ) -> CancelGuard {
        let job = CancelJob { request, attempt, level, generated, send_state: SendState::NoEffect };
        CancelGuard { queue: self.clone(), job: Some(job), armed: true }
    }
}

/// Gives up an acquire when it is dropped. Call [`CancelGuard::disarm`] once the answer is handed out, or if there is
/// nothing to give up.
#[derive(Debug)]
pub(crate) struct CancelGuard {
    queue: CancelQueue,
    /// Always there until the drop.
    job: Option<CancelJob>,
    armed: bool,
}

impl CancelGuard {
    pub(crate) fn disarm(mut self) {
        self.armed = false;
    }

    /// Sets whether dropping the guard gives the acquire up.
    pub(crate) fn set_armed(&mut self, armed: bool) {
        self.armed = armed;
    }

    /// Submits the acquire and waits for its outcome. If the call breaks off meanwhile, the background goes on waiting.
    pub(crate) async fn submit<S: Submit>(
        &mut self,
        node: &S,
        principal: Option<Principal>,
        acquire: Operation,
        deadline: Instant,
    ) -> SubmitResult {
        let armed = self.armed;
        let Some(job) = self.job.as_mut().filter(|job| armed && job.generated.is_none()) else {
            return node.submit(principal, acquire, deadline).await;
        };
        let node = node.clone();
        let submission = Submission(Box::pin(async move { node.submit(principal, acquire, deadline).await }));
        job.send_state = SendState::Pending(submission);
        self.wait_for_outcome().await.expect("it was submitted just now")
    }

    /// Goes on waiting for the outcome of [`Self::submit`], if that call was dropped before there was one.
    pub(crate) async fn wait_for_outcome(&mut self) -> Option<SubmitResult> {
        let job = self.job.as_mut()?;
        let SendState::Pending(Submission(result)) = &mut job.send_state else { return None };
        let result = result.await;
        job.record_outcome(&result);
        Some(result)
    }

    /// Notes that the wait has ended with a grant.
    pub(crate) fn record_grant(&mut self) {
        if let Some(job) = self.job.as_mut().filter(|job| !job.can_release_grants()) {
            job.send_state = SendState::NoEffect;
        }
    }

    /// Notes the outcome of an acquire that was not submitted by this guard.
    pub(crate) fn record_outcome(&mut self, result: &SubmitResult) {
        self.job.iter_mut().for_each(|job| job.record_outcome(result));
    }

    /// Cancels now, on a node that is stopping: the background task ends with the node.
    pub(crate) async fn cancel_now<S: Submit>(mut self, node: &S) {
        self.armed = false;
        let Some(job) = self.job.take() else { return };
        // On a task of its own, because the client may drop this call at any moment.
        let sent = runtime::spawn(tokio::time::timeout(
            SHUTDOWN_TIMEOUT,
            cancel(node.clone(), job, SHUTDOWN_TIMEOUT, SHUTDOWN_TIMEOUT),
        ));
        let _result = sent.await;
    }

    /// Whether the node generated the request id. Then the client cannot ask again.
    pub(crate) fn has_generated_id(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.generated.is_some())
    }
}

impl Drop for CancelGuard {
    fn drop(&mut self) {
        let Some(job) = self.job.take().filter(|_| self.armed) else { return };
        if job.generated.is_none() && matches!(job.send_state, SendState::NoEffect) {
            return;
        }
        match self.queue.0.try_send(job) {
            // Closed: the node is stopping, and its clients ask another one.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => {}
            Err(mpsc::error::TrySendError::Full(job)) => {
                warn!(request = %job.request, limit = QUEUED_MAX, "cancellation queue is full: dropped a cancellation");
            }
        }
    }
}

async fn run<S: Submit>(
    node: S,
    attempt_timeout: Duration,
    total_timeout: Duration,
    mut jobs: mpsc::Receiver<CancelJob>,
    stop: CancellationToken,
) {
    let mut in_flight = FuturesUnordered::new();
    let mut is_open = true;
    while is_open || !in_flight.is_empty() {
        tokio::select! {
            () = stop.cancelled() => return,
            job = jobs.recv(), if is_open && in_flight.len() < IN_FLIGHT_MAX => match job {
                Some(job) => in_flight.push(cancel(node.clone(), job, attempt_timeout, total_timeout)),
                None => is_open = false,
            },
            Some(()) = in_flight.next() => {}
        }
    }
}

async fn cancel<S: Submit>(node: S, mut job: CancelJob, attempt_timeout: Duration, total_timeout: Duration) {
    if let SendState::Pending(Submission(result)) = &mut job.send_state {
        let result = result.await;
        job.record_outcome(&result);
    }
    let Some(operation) = job.cancel_operation() else { return };
    let final_deadline = job.generated.is_none().then(|| deadline_after(total_timeout));
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let deadline = deadline_after(attempt_timeout);
        let deadline = final_deadline.map_or(deadline, |final_deadline| final_deadline.min(deadline));
        let server_delay = match node.submit(None, operation.clone(), deadline).await {
            Ok(_) | Err(SubmitError::Stopping) => return,
            // Impossible: a cancel is small, needs no permission (M94), and has the level that the cluster had.
            Err(SubmitError::TooLarge { .. } | SubmitError::Denied(_) | SubmitError::LevelTooLow { .. }) => return,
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
            warn!(request = %job.request, attempt = job.attempt, "gave up cancelling an interrupted call");
            return;
        }
        tokio::time::sleep(delay).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

#[cfg(test)]
#[path = "cancel_tests.rs"]
mod tests;
