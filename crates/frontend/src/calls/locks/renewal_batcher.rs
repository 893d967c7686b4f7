//! Batches the renewals of all clients on this node.
//!
//! Renewals that arrive while a command is in flight go into the next batch. A command has a single principal, so a
//! batch is split into one command per principal, and these are submitted concurrently.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{SubmitError, runtime};
use leasehold_state_machine::{Operation, Outcome, Principal, RENEWALS_MAX, Renew, RenewLease, RenewOutcome};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::calls::context::Submit;
use crate::error::{CallError, CallResult};

/// Maximum number of calls that wait for the next batch.
const QUEUED_JOBS_MAX: usize = 16_384;
/// Maximum number of batches in flight. With one batch sent every [`BATCH_WAIT_MAX`], this allows for a commit latency
/// of one second.
const BATCHES_IN_FLIGHT_MAX: usize = 20;
/// Maximum time that the next batch waits for a batch in flight, which may be stuck on a failed leader.
const BATCH_WAIT_MAX: Duration = Duration::from_millis(50);

/// Handle for submitting renewals to the batching task. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct RenewalBatcher(mpsc::Sender<RenewalJob>);

pub(super) type RenewResult = CallResult<Vec<RenewOutcome>>;

#[derive(Debug)]
struct RenewalJob {
    principal: Option<Principal>,
    leases: Vec<RenewLease>,
    deadline: Instant,
    reply: oneshot::Sender<RenewResult>,
}

impl RenewalBatcher {
    pub(crate) fn start<S: Submit>(node: S, stop: CancellationToken) -> Self {
        let (sender, jobs) = mpsc::channel(QUEUED_JOBS_MAX);
        runtime::spawn(run(node, jobs, stop));
        Self(sender)
    }

    /// Renews up to [`RENEWALS_MAX`] leases independently of each other. The results are in the same order as `leases`.
    pub(crate) async fn renew(
        &self,
        principal: Option<Principal>,
        leases: Vec<RenewLease>,
        deadline: Instant,
    ) -> RenewResult {
        assert!(leases.len() <= RENEWALS_MAX, "calls were already validated");
        let (reply, reply_rx) = oneshot::channel();
        let job = RenewalJob { principal, leases, deadline, reply };
        if self.0.try_send(job).is_err() {
            let busy = CallError::Submit(SubmitError::Busy { pending: QUEUED_JOBS_MAX });
            return Err(if self.0.is_closed() { CallError::Stopping } else { busy });
        }
        match tokio::time::timeout_at(deadline, reply_rx).await {
            Ok(Ok(reply)) => reply,
            // The node is shutting down, or the deadline has passed. The renewal may already have been submitted.
            Ok(Err(_)) | Err(_) => Err(CallError::Submit(SubmitError::OutcomeUnknown)),
        }
    }
}

async fn run<S: Submit>(node: S, mut jobs: mpsc::Receiver<RenewalJob>, stop: CancellationToken) {
    let mut waiting: Vec<RenewalJob> = Vec::new();
    let mut in_flight = FuturesUnordered::new();
    let mut next_send_at = deadline_after(Duration::ZERO);
    loop {
        let may_send = in_flight.len() < BATCHES_IN_FLIGHT_MAX;
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            Some(()) = in_flight.next() => {}
            count = jobs.recv_many(&mut waiting, QUEUED_JOBS_MAX), if waiting.len() < QUEUED_JOBS_MAX => {
                if count == 0 { return; }
            }
            () = tokio::time::sleep_until(next_send_at), if may_send && !waiting.is_empty() => {}
        }
        while !waiting.is_empty()
            && (in_flight.is_empty()
                || in_flight.len() < BATCHES_IN_FLIGHT_MAX && deadline_after(Duration::ZERO) >= next_send_at)
        {
            in_flight.push(send_batch(node.clone(), take_batch(&mut waiting)));
            next_send_at = deadline_after(BATCH_WAIT_MAX);
        }
    }
}

/// Takes as many calls as fit in one command, oldest first. Drops calls that have been aborted.
fn take_batch(waiting: &mut Vec<RenewalJob>) -> Vec<RenewalJob> {
    let mut leases = 0;
    let fits = |job: &&RenewalJob| {
        leases += job.leases.len();
        leases <= RENEWALS_MAX
    };
    let job_count = waiting.iter().take_while(fits).count();
    let mut batch: Vec<RenewalJob> = waiting.drain(..job_count).collect();
    batch.retain(|job| !job.reply.is_closed());
    batch
}

/// Submits a batch as one command per principal, and waits for all outcomes.
async fn send_batch<S: Submit>(node: S, batch: Vec<RenewalJob>) {
    let has_single_principal = batch.iter().all(|job| job.principal == batch[0].principal);
    if has_single_principal {
        return send_command(&node, batch).await;
    }
    let mut by_principal: BTreeMap<_, Vec<RenewalJob>> = BTreeMap::new();
    for job in batch {
        by_principal.entry(job.principal.map(|principal| principal.to_text())).or_default().push(job);
    }
    join_all(by_principal.into_values().map(|jobs| send_command(&node, jobs))).await;
}

/// Submits the renewals of one principal.
async fn send_command<S: Submit>(node: &S, batch: Vec<RenewalJob>) {
    let Some(first) = batch.first() else { return };
    let principal = first.principal;
    let Some(deadline) = batch.iter().map(|job| job.deadline).max() else { return };
    let leases: Vec<RenewLease> = batch.iter().flat_map(|job| job.leases.iter().copied()).collect();
    let renew = Operation::Renew(Renew { leases, all_or_nothing: false });
    let error = match node.submit(principal.into(), renew, deadline).await {
        Ok(Outcome::Renewed(renewed)) => return distribute_results(batch, renewed),
        Ok(other) => CallError::from_outcome(other, "Renew"),
        Err(error) => error.into(),
    };
    for job in batch {
        let _ignored = job.reply.send(Err(error.clone()));
    }
}

fn distribute_results(batch: Vec<RenewalJob>, renewed: Vec<RenewOutcome>) {
    let mut renewed = renewed.into_iter();
    for job in batch {
        let results: Vec<RenewOutcome> = renewed.by_ref().take(job.leases.len()).collect();
        let is_complete = results.len() == job.leases.len();
        let reply = if is_complete { Ok(results) } else { Err(CallError::UnexpectedOutcome { command: "Renew" }) };
        let _ignored = job.reply.send(reply);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_state_machine::LeaseId;
    use tokio::sync::Semaphore;

    use super::*;

    /// A fake node that reports each lease's id as its remaining TTL. Each command waits for a permit from `gate`.
    #[derive(Clone)]
    struct EchoNode {
        gate: Arc<Semaphore>,
        batch_sizes: mpsc::UnboundedSender<usize>,
    }

    impl Submit for EchoNode {
        async fn submit(
            &self,
            _sender: leasehold_consensus::Sender,
            operation: Operation,
            _deadline: Instant,
        ) -> Result<Outcome, SubmitError> {
            let Operation::Renew(renew) = operation else { panic!("only renewals are sent") };
            self.batch_sizes.send(renew.leases.len()).unwrap();
            self.gate.acquire().await.unwrap().forget();
            let alive =
                |lease: &RenewLease| RenewOutcome::Alive { left_ms: u64::try_from(lease.lease.0).unwrap(), forced: 0 };
            Ok(Outcome::Renewed(renew.leases.iter().map(alive).collect()))
        }
    }

    fn start_batcher() -> (RenewalBatcher, Arc<Semaphore>, mpsc::UnboundedReceiver<usize>) {
        let (batch_sizes, sent) = mpsc::unbounded_channel();
        let gate = Arc::new(Semaphore::new(0));
        (RenewalBatcher::start(EchoNode { gate: Arc::clone(&gate), batch_sizes }, CancellationToken::new()), gate, sent)
    }

    fn lease_renewal(number: u128) -> RenewLease {
        RenewLease { lease: LeaseId(number), ttl_ms: None, exact_for_token: None }
    }

    #[tokio::test]
    async fn renewals_queued_during_a_command_are_batched() {
        let (batcher, gate, mut sent) = start_batcher();
        let deadline = deadline_after(Duration::from_secs(5));
        let call = |numbers: Vec<u128>| {
            let batcher = batcher.clone();
            tokio::spawn(async move {
                batcher.renew(None, numbers.into_iter().map(lease_renewal).collect(), deadline).await
            })
        };
        let first = call(vec![1]);
        assert_eq!(sent.recv().await, Some(1));
        let second = call(vec![2, 3]);
        let third = call(vec![4]);
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
        gate.add_permits(2);
        assert_eq!(sent.recv().await, Some(3));
        let alive = |left_ms| RenewOutcome::Alive { left_ms, forced: 0 };
        assert_eq!(first.await.unwrap(), Ok(vec![alive(1)]));
        assert_eq!(second.await.unwrap(), Ok(vec![alive(2), alive(3)]));
        assert_eq!(third.await.unwrap(), Ok(vec![alive(4)]));
    }

    #[tokio::test]
    async fn each_principal_gets_a_separate_command() {
        let (batcher, gate, mut sent) = start_batcher();
        let deadline = deadline_after(Duration::from_secs(5));
        let call = |principal, number| {
            let batcher = batcher.clone();
            tokio::spawn(async move { batcher.renew(principal, vec![lease_renewal(number)], deadline).await })
        };
        let first = call(None, 1);
        assert_eq!(sent.recv().await, Some(1));
        let others = [call(Some(Principal::ClusterSecret), 2), call(None, 3), call(Some(Principal::ClusterSecret), 4)];
        for _ in 0..others.len() {
            tokio::task::yield_now().await;
        }
        gate.add_permits(1);
        assert_eq!((sent.recv().await, sent.recv().await), (Some(1), Some(2)), "both are in flight");
        gate.add_permits(2);
        let alive = |left_ms| Ok(vec![RenewOutcome::Alive { left_ms, forced: 0 }]);
        assert_eq!(first.await.unwrap(), alive(1));
        for (reply, number) in others.into_iter().zip(2..) {
            assert_eq!(reply.await.unwrap(), alive(number));
        }
    }

    #[tokio::test]
    async fn stuck_command_does_not_block_next_batch() {
        let (batcher, _gate, mut sent) = start_batcher();
        let deadline = deadline_after(Duration::from_secs(60));
        let call = |number| {
            let batcher = batcher.clone();
            tokio::spawn(async move { batcher.renew(None, vec![lease_renewal(number)], deadline).await })
        };
        let _stuck = call(1);
        assert_eq!(sent.recv().await, Some(1));
        let _next = call(2);
        assert_eq!(sent.recv().await, Some(1), "sent while the first is still in flight");
    }

    #[tokio::test]
    async fn timed_out_renewal_returns_unknown_outcome() {
        let (batcher, _gate, _sent) = start_batcher();
        let reply = batcher.renew(None, vec![lease_renewal(1)], deadline_after(Duration::from_millis(20))).await;
        assert_eq!(reply, Err(CallError::Submit(SubmitError::OutcomeUnknown)));
    }

    #[test]
    fn batch_does_not_exceed_renewals_max() {
        let job = |count: usize| {
            let (reply, reply_rx) = oneshot::channel();
            let deadline = deadline_after(Duration::from_secs(1));
            (RenewalJob { principal: None, leases: vec![lease_renewal(1); count], deadline, reply }, reply_rx)
        };
        let (first, _a) = job(RENEWALS_MAX - 1);
        let (second, _b) = job(2);
        let mut waiting = vec![first, second];
        assert_eq!(take_batch(&mut waiting).len(), 1);
        assert_eq!(waiting.len(), 1);
    }
}
