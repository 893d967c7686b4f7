use std::sync::Arc;

use futures_util::FutureExt;
use leasehold_state_machine::{CancelOutcome, GrantOutcome, LeaseId, LogTime, QueueOutcome};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::super::generated_ids::RequestIdGenerator;
use super::*;

/// A fake node that forwards each operation to `operations`, and fails `failures_left` times before it succeeds.
/// `Operation::Tick` stands in for an acquire, and completes once `outcome` is set.
#[derive(Clone)]
struct FlakyNode {
    failures_left: Arc<Mutex<u32>>,
    outcome: watch::Receiver<Option<Outcome>>,
    operations: mpsc::UnboundedSender<Operation>,
}

impl Submit for FlakyNode {
    async fn submit(
        &self,
        _sender: leasehold_consensus::Sender,
        operation: Operation,
        _deadline: Instant,
    ) -> Result<Outcome, SubmitError> {
        if operation == Operation::Tick {
            let mut outcome = self.outcome.clone();
            return Ok(outcome.wait_for(Option::is_some).await.unwrap().clone().unwrap());
        }
        self.operations.send(operation).unwrap();
        let mut failures = self.failures_left.lock();
        if *failures > 0 {
            *failures -= 1;
            return Err(SubmitError::OutcomeUnknown);
        }
        Ok(Outcome::Cancelled(CancelOutcome::LeftQueue))
    }
}

struct CancelFixture {
    node: FlakyNode,
    outcome: watch::Sender<Option<Outcome>>,
    queue: CancelQueue,
    operations: mpsc::UnboundedReceiver<Operation>,
}

/// Returns the next submitted operation, or `None` if there will be no more.
async fn next_operation(sent: &mut mpsc::UnboundedReceiver<Operation>) -> Option<Operation> {
    tokio::time::timeout(Duration::from_secs(20), sent.recv()).await.expect("no cancel or close in time")
}

const REQUEST: RequestId = RequestId { client: 1, counter: 1 };

fn fixture(failures: u32) -> CancelFixture {
    fixture_with_timeout(Duration::from_secs(60), failures)
}

fn fixture_with_timeout(total: Duration, failures: u32) -> CancelFixture {
    let (sender, operations) = mpsc::unbounded_channel();
    let (outcome, outcome_rx) = watch::channel(None);
    let node = FlakyNode { failures_left: Arc::new(Mutex::new(failures)), outcome: outcome_rx, operations: sender };
    let timeouts = Timeouts { attempt: Duration::from_secs(1), total };
    let queue = CancelQueue::start(node.clone(), timeouts, CancellationToken::new());
    CancelFixture { node, outcome, queue, operations }
}

impl CancelFixture {
    /// Aborts a call after `outcome`, and returns all operations that are submitted as a result.
    async fn abort_after_outcome(mut self, attempt: Attempt, outcome: Outcome) -> Vec<Operation> {
        let mut guard = self.queue.new_guard(REQUEST, attempt, None);
        guard.record_outcome(&Ok(outcome));
        drop(guard);
        self.drain_operations().await
    }

    async fn drain_operations(&mut self) -> Vec<Operation> {
        let (sender, _) = mpsc::unbounded_channel();
        self.node.operations = sender;
        let (closed, _) = mpsc::channel(1);
        self.queue = CancelQueue(closed);
        let mut all = Vec::new();
        while let Some(operation) = next_operation(&mut self.operations).await {
            all.push(operation);
        }
        all
    }
}

fn granted_outcome() -> Outcome {
    let granted =
        GrantOutcome { lease: LeaseId(1), grants: Arc::new([]), left_ms: 1, confirm: false, forced: 0, min_hold_ms: 0 };
    Outcome::Granted(granted)
}

fn queued_outcome() -> Outcome {
    Outcome::Queued(QueueOutcome { ahead: 0, deadline: LogTime(1) })
}

fn abandon_operation(attempt: Attempt) -> Operation {
    Operation::AbandonAcquire(AbandonAcquire { request: REQUEST, attempt })
}

#[tokio::test]
async fn abandon_is_retried_until_it_succeeds() {
    assert_eq!(fixture(2).abort_after_outcome(3, granted_outcome()).await, vec![abandon_operation(3); 3]);
    assert_eq!(fixture(0).abort_after_outcome(1, queued_outcome()).await, [abandon_operation(1)]);
    assert_eq!(fixture(0).abort_after_outcome(1, Outcome::Done).await, [], "nothing to cancel");
}

#[tokio::test]
async fn aborted_call_is_abandoned_only_after_its_outcome_arrives() {
    let mut setup = fixture(0);
    let mut guard = setup.queue.new_guard(REQUEST, 2, None);
    let deadline = deadline_after(Duration::from_secs(20));
    assert!(guard.submit(&setup.node, None.into(), Operation::Tick, deadline).now_or_never().is_none());
    drop(guard);
    assert!(setup.operations.recv().now_or_never().is_none());
    setup.outcome.send_replace(Some(granted_outcome()));
    assert_eq!(next_operation(&mut setup.operations).await, Some(abandon_operation(2)));

    let mut guard = setup.queue.new_guard(REQUEST, 3, None);
    guard.submit(&setup.node, None.into(), Operation::Tick, deadline).await.unwrap();
    guard.disarm();
    assert_eq!(setup.drain_operations().await, [], "the response was delivered");
}

/// The total timeout is zero, so it has expired by the time the first attempt fails.
#[tokio::test]
async fn cancel_timeout_applies_to_client_ids_but_not_generated_ids() {
    let sent = fixture_with_timeout(Duration::ZERO, 1).abort_after_outcome(1, granted_outcome()).await;
    assert_eq!(sent.len(), 1, "its client can cancel it");

    let mut fixture = fixture_with_timeout(Duration::ZERO, 3);
    let requests = RequestIdGenerator::new(1, 1);
    let generated = requests.generate();
    let counter = generated.id().counter;
    drop(fixture.queue.new_guard(generated.id(), 1, Some(generated)));
    for _ in 0..3 {
        assert!(next_operation(&mut fixture.operations).await.is_some());
        assert_eq!(requests.generate().lowest_unanswered(), counter, "the low-water mark is held");
    }
    assert_eq!(fixture.drain_operations().await.len(), 1, "the attempt that succeeds");
    let next = requests.generate();
    assert_eq!(next.lowest_unanswered(), next.id().counter, "the id is released");
}
