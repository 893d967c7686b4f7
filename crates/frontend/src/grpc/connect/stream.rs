//! The task that serves one stream. It reads operations, starts them and sends their responses.

use std::collections::{HashSet, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use futures_util::future::FutureExt;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use leasehold_consensus::{Completion, SubmitOutcome, SubmitPipeline};
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as Request;
use leasehold_state_machine::Operation;
use prost::Message;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::operations::{self, finish_acquire};
use super::response_queue::{PendingResponse, ResponseQueue, encoded_len_upper_bound, error_body};
use super::watches::{StreamWatches, WatchUpdate};
use crate::accept::call_limits::{CallPermit, REQUEST_BYTES_MAX};
use crate::auth::ClientContext;
use crate::calls::{CallHandler, CallTimer, CallTiming, CancelGuard, CountedCall, PendingRelease};
use crate::error::{CallError, status};
use crate::metrics::Api;

/// Message size at which no further responses are added. The last response may take the message over this size.
const MESSAGE_TARGET_BYTES: usize = 1 << 20;
/// Maximum number of operations per client message. The smallest operation is a hundred times larger in memory than on
/// the wire.
const MESSAGE_OPERATIONS_MAX: usize = 16_384;

/// An operation that submits a single command and responds with its outcome. Nearly all operations are of this kind,
/// and allocating a future for each would double their cost.
struct SingleCommandOperation {
    id: u64,
    timer: CallTimer,
    kind: CommandKind,
}

enum CommandKind {
    Acquire(CancelGuard, CountedCall),
    Release(PendingRelease),
}

/// An operation that needs more than a single command.
type OperationFuture = Pin<Box<dyn Future<Output = FinishedOperation> + Send>>;

struct FinishedOperation {
    response: PendingResponse,
    was_wait: bool,
}

pub(super) struct StreamTask {
    calls: Arc<CallHandler>,
    /// Operations that have been read but not started.
    queued_operations: VecDeque<v1::Operation>,
    submissions: SubmitPipeline<SingleCommandOperation>,
    completions: Vec<Completion<SingleCommandOperation>>,
    operation_futures: FuturesUnordered<OperationFuture>,
    /// Number of futures in `operation_futures` that are acquires that may wait.
    wait_count: usize,
    responses: ResponseQueue,
    watches: StreamWatches,
    /// Ids of all operations whose final response has not been sent.
    in_flight_ids: HashSet<u64, RandomState>,
    client: ClientContext,
    _permit: CallPermit,
}

impl StreamTask {
    pub(super) fn new(calls: Arc<CallHandler>, client: ClientContext, permit: CallPermit) -> Self {
        Self {
            queued_operations: VecDeque::new(),
            submissions: calls.node().new_pipeline(),
            completions: Vec::new(),
            operation_futures: FuturesUnordered::new(),
            wait_count: 0,
            responses: ResponseQueue::new(Arc::clone(&calls)),
            watches: StreamWatches::default(),
            in_flight_ids: HashSet::default(),
            calls,
            client,
            _permit: permit,
        }
    }

    pub(super) async fn run(
        &mut self,
        mut requests: impl Stream<Item = Result<v1::ConnectRequest, Status>> + Send + Unpin,
        sender: mpsc::Sender<Result<v1::ConnectResponse, Status>>,
        stop: CancellationToken,
    ) {
        let mut disconnected = pin!(sender.closed());
        let mut stopped = pin!(stop.cancelled());
        let mut is_reading = true;
        while is_reading || !self.is_idle() {
            self.start_queued();
            tokio::select! {
                biased;
                () = &mut disconnected => return,
                permit = sender.reserve(), if !self.responses.is_empty() || self.watches.has_updates() => match permit {
                    Ok(permit) => permit.send(Ok(self.next_message())),
                    Err(_) => return,
                },
                () = self.submissions.wait_for_completions(&mut self.completions), if !self.submissions.is_empty() => {
                    self.handle_completed_commands();
                }
                Some(finished) = self.operation_futures.next() => self.handle_finished_operations(finished),
                () = self.watches.wait_for_update(), if self.watches.should_poll() => {}
                request = requests.next(), if is_reading && self.has_capacity() => match request {
                    Some(Ok(request)) => {
                        if let Err(error) = self.enqueue_operations(request) {
                            let _unread = sender.try_send(Err(status::to_status(&error)));
                            return;
                        }
                    }
                    Some(Err(error)) => {
                        // The connection failed or the message could not be decoded. Returning cancels the stream's
                        // operations.
                        let _unread = sender.try_send(Err(error));
                        return;
                    }
                    None => is_reading = false,
                },
                () = &mut stopped, if is_reading => is_reading = false,
            }
        }
    }

    /// Ends a stream whose responses can no longer be delivered. Executes the releases that have arrived, and waits for
    /// the outcomes of submitted acquires, which determine the locks to release. Drops all other operations at once.
    pub(super) async fn finish(mut self, mut requests: impl Stream<Item = Result<v1::ConnectRequest, Status>> + Unpin) {
        let mut rest = Self::new(Arc::clone(&self.calls), self.client, None);
        std::mem::swap(&mut rest.submissions, &mut self.submissions);
        let queued = std::mem::take(&mut self.queued_operations);
        drop(self);
        let unread = std::iter::from_fn(move || requests.next().now_or_never()??.ok()).flat_map(|it| it.operations);
        for operation in queued.into_iter().chain(unread).take(MESSAGE_OPERATIONS_MAX) {
            if matches!(operation.operation, Some(Request::Release(_))) {
                rest.start_operation(operation);
            }
        }
        let submissions = &mut rest.submissions;
        let mut completed = Vec::new();
        while !submissions.is_empty() {
            submissions.wait_for_completions(&mut completed).await;
            for (SingleCommandOperation { kind, .. }, submitted) in completed.drain(..) {
                if let CommandKind::Acquire(mut guard, _) = kind {
                    guard.record_outcome(&submitted.and_then(SubmitOutcome::into_certain));
                }
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.submissions.is_empty()
            && self.operation_futures.is_empty()
            && self.responses.is_empty()
            && self.queued_operations.is_empty()
            && self.watches.is_empty()
    }

    /// Returns whether the next message may be read.
    fn has_capacity(&self) -> bool {
        self.queued_operations.is_empty() && self.in_flight_count() < self.calls.options().stream_operations_max
    }

    /// Returns the number of started operations whose response has not been sent, excluding waiting acquires.
    fn in_flight_count(&self) -> usize {
        self.submissions.len() + self.operation_futures.len() - self.wait_count + self.responses.len()
    }

    /// Queues the operations of a message. An error ends the stream.
    fn enqueue_operations(&mut self, request: v1::ConnectRequest) -> Result<(), CallError> {
        let count = request.operations.len();
        if count > MESSAGE_OPERATIONS_MAX {
            let problem = format!("{count} in one message, but the limit is {MESSAGE_OPERATIONS_MAX}");
            return Err(CallError::invalid("operations", problem));
        }
        let bytes = request.encoded_len();
        if bytes <= REQUEST_BYTES_MAX {
            self.queued_operations = request.operations.into();
        } else {
            // Reject only this message's operations, so that the stream's other operations and waits continue.
            let problem = format!("the message is {bytes} bytes, but the limit is {REQUEST_BYTES_MAX}");
            self.reject_all(request.operations, &CallError::invalid("operations", problem));
        }
        Ok(())
    }

    /// Starts queued operations, up to `stream_operations_max` in flight.
    fn start_queued(&mut self) {
        let max = self.calls.options().stream_operations_max;
        while self.in_flight_count() < max {
            let Some(operation) = self.queued_operations.pop_front() else { return };
            self.start_operation(operation);
        }
    }

    fn start_operation(&mut self, operation: v1::Operation) {
        let id = operation.id;
        if let Some(Request::StopWatch(watch)) = operation.operation {
            return self.stop_watch(watch);
        }
        if self.in_flight_ids.contains(&id) {
            return self.reject_all(vec![operation], &CallError::DuplicateOperation { id });
        }
        self.in_flight_ids.insert(id);
        let Some(request) = operation.operation else {
            // Pings are not counted as calls, because they would hide the rate and the latency of real ones.
            let ping = if id == 0 { self.calls.ping() } else { Err(CallError::invalid("operation", "missing")) };
            return match ping {
                Ok(()) => self.responses.push(PendingResponse::default()),
                Err(error) => self.reject(id, &error),
            };
        };
        let may_wait = matches!(&request, Request::Acquire(acquire) if acquire.wait_ms.is_some());
        // Retries get twice the limit, because the wait that a retry supersedes is still counted if it arrived on this
        // stream.
        let is_later_attempt = matches!(&request, Request::Acquire(acquire) if acquire.attempt > 1);
        let options = self.calls.options();
        let max = options.stream_waits_max;
        if may_wait && self.wait_count >= if is_later_attempt { 2 * max } else { max } {
            return self.reject(id, &CallError::LimitReached { limit: "stream_waits_max", max });
        }
        // An acquire that may wait ignores `timeout_ms` and is bounded by `wait_ms`.
        let timeout = (operation.timeout_ms != 0 && !may_wait).then(|| Duration::from_millis(operation.timeout_ms));
        let time = CallTiming::start(timeout, options);
        let calls = Arc::clone(&self.calls);
        self.client.count_if_anonymous();
        if let Request::Watch(message) = request {
            if self.watches.len() >= options.stream_watches_max {
                let max = options.stream_watches_max;
                return self.reject(id, &CallError::LimitReached { limit: "stream_watches_max", max });
            }
            return self.watches.start(id, calls, message, time, self.client);
        }
        let timer = CallTimer::with_start_time(time.started_at(), Api::Connect, operations::metric_label(&request));
        match request {
            Request::Acquire(message) => self.start_acquire(id, timer, message, time),
            Request::Release(message) => match calls.validate_release(message, &self.client) {
                Ok((release, pending)) => self.start_release(id, timer, Operation::Release(release), pending, time),
                Err(error) => self.fail_operation(id, timer, &error),
            },
            request => {
                let client = self.client;
                self.operation_futures.push(Box::pin(async move {
                    let response = operations::execute(&calls, id, timer, request, time, client).await;
                    FinishedOperation { response, was_wait: false }
                }));
            }
        }
    }

    fn start_release(
        &mut self,
        id: u64,
        timer: CallTimer,
        release: Operation,
        pending: PendingRelease,
        time: CallTiming,
    ) {
        if !self.calls.may_override_owner(&self.client, &release) {
            let command = SingleCommandOperation { id, timer, kind: CommandKind::Release(pending) };
            return self.submissions.submit(command, self.client.principal, release, time.deadline());
        }
        let (calls, client) = (Arc::clone(&self.calls), self.client);
        let submitted = calls.spawn_audited(client, release, time.deadline());
        self.operation_futures.push(Box::pin(async move {
            let released = calls.release_response_with_reasons(pending, submitted.await).await;
            FinishedOperation { response: finish_release(id, timer, &client, released), was_wait: false }
        }));
    }

    fn start_acquire(&mut self, id: u64, timer: CallTimer, message: v1::AcquireRequest, time: CallTiming) {
        let may_wait = message.wait_ms.is_some();
        let validated = match self.calls.validate_acquire(message, &self.client) {
            Ok(validated) => validated,
            Err(error) => return self.fail_operation(id, timer, &error),
        };
        if validated.is_single_command() {
            let command =
                SingleCommandOperation { id, timer, kind: CommandKind::Acquire(validated.guard, validated.counted) };
            let acquire = Operation::Acquire(validated.acquire);
            return self.submissions.submit(command, self.client.principal, acquire, time.deadline());
        }
        self.wait_count += usize::from(may_wait);
        let (calls, client) = (Arc::clone(&self.calls), self.client);
        self.operation_futures.push(Box::pin(async move {
            let response = finish_acquire(id, timer, &client, calls.submit_acquire(validated, time, client).await);
            FinishedOperation { response, was_wait: may_wait }
        }));
    }

    fn handle_completed_commands(&mut self) {
        let mut completed = std::mem::take(&mut self.completions);
        for (SingleCommandOperation { id, timer, kind }, submitted) in completed.drain(..) {
            match kind {
                CommandKind::Acquire(guard, counted) => {
                    let outcome = submitted.and_then(SubmitOutcome::into_certain);
                    let acquired = self.calls.response_for_outcome(outcome, guard, &counted, &self.client);
                    self.responses.push(finish_acquire(id, timer, &self.client, acquired));
                }
                CommandKind::Release(pending) if PendingRelease::lacks_loss_reason(&submitted) => {
                    let (calls, client) = (Arc::clone(&self.calls), self.client);
                    self.operation_futures.push(Box::pin(async move {
                        let released = calls.release_response_with_reasons(pending, submitted).await;
                        FinishedOperation { response: finish_release(id, timer, &client, released), was_wait: false }
                    }));
                }
                CommandKind::Release(pending) => {
                    self.responses.push(finish_release(id, timer, &self.client, pending.into_response(submitted)));
                }
            }
        }
        self.completions = completed;
    }

    /// Queues the response of `first` and of every other operation that has already finished.
    fn handle_finished_operations(&mut self, first: FinishedOperation) {
        let mut next = Some(first);
        while let Some(FinishedOperation { response, was_wait }) = next {
            self.wait_count -= usize::from(was_wait);
            self.responses.push(response);
            next = self.operation_futures.next().now_or_never().flatten();
        }
    }

    fn fail_operation(&mut self, id: u64, timer: CallTimer, error: &CallError) {
        timer.fail(&self.client, error);
        self.reject(id, error);
    }

    /// Stops a watch and sends a final error under its id. Does nothing if the id does not belong to a watch.
    fn stop_watch(&mut self, watch: u64) {
        if self.watches.stop(watch) {
            self.reject(watch, &CallError::WatchStopped);
        }
    }

    /// Rejects operations whose ids may duplicate those of operations in flight.
    fn reject_all(&mut self, operations: Vec<v1::Operation>, error: &CallError) {
        for v1::Operation { id, .. } in operations {
            let mut rejection = PendingResponse::error(id, error);
            rejection.has_duplicate_id = !self.in_flight_ids.insert(id);
            self.responses.push(rejection);
        }
    }

    fn reject(&mut self, id: u64, error: &CallError) {
        self.responses.push(PendingResponse::error(id, error));
    }

    /// Builds a message from as many responses and watch updates as fit. One update goes first, so that responses
    /// cannot starve the watches.
    fn next_message(&mut self) -> v1::ConnectResponse {
        let mut answers = Vec::with_capacity(self.responses.len() + 1);
        let mut bytes = 0;
        if let Some(update) = self.watches.take_update() {
            bytes += self.append_update(update, &mut answers);
        }
        while bytes < MESSAGE_TARGET_BYTES
            && let Some(PendingResponse { answer, cancel_guard, has_duplicate_id, .. }) = self.responses.pop()
        {
            if let Some(cancel_guard) = cancel_guard {
                cancel_guard.disarm();
            }
            if !has_duplicate_id {
                self.in_flight_ids.remove(&answer.id);
            }
            bytes += encoded_len_upper_bound(&answer);
            answers.push(answer);
        }
        while bytes < MESSAGE_TARGET_BYTES
            && let Some(update) = self.watches.take_update()
        {
            bytes += self.append_update(update, &mut answers);
        }
        v1::ConnectResponse { answers, leader: Some(self.calls.is_leader()) }
    }

    /// Appends a watch update to a message and returns its encoded length.
    fn append_update(&mut self, update: WatchUpdate, answers: &mut Vec<v1::Answer>) -> usize {
        let WatchUpdate { id, message, watcher } = update;
        let body = message.map_or_else(|error| error_body(&error), Body::Watch);
        match watcher {
            Some(watcher) => self.watches.resume(id, watcher),
            None => drop(self.in_flight_ids.remove(&id)),
        }
        let answer = v1::Answer { id, answer: Some(body) };
        let bytes = answer.encoded_len();
        answers.push(answer);
        bytes
    }
}

fn finish_release(
    id: u64,
    timer: CallTimer,
    client: &ClientContext,
    released: Result<v1::ReleaseResponse, CallError>,
) -> PendingResponse {
    timer.finish(client, &released);
    PendingResponse::new(id, released.map(|released| (Body::Release(released), None)))
}
