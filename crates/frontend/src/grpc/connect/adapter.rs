//! Translates the operations of a stream into calls, and their results into messages.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use leasehold_consensus::{Completion, SubmitOutcome};
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as Request;
use leasehold_state_machine::Operation;
use prost::Message;

use super::operations::{self, finish_acquire};
use super::response_queue::{PendingResponse, ResponseQueue, encoded_len_upper_bound, error_body};
use super::watches::{StreamWatches, WatchUpdate};
use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::calls::context::{CallTimer, CallTiming};
use crate::calls::locks::{CancelGuard, PendingRelease};
use crate::calls::statistics::CountedCall;
use crate::error::{CallError, CallResult};
use crate::metrics::Api;
use crate::multiplexer::{Adapter, Multiplexer, RequestKind};

/// Message size at which no further responses are added. The last response may take the message over this size.
const MESSAGE_TARGET_BYTES: usize = 1 << 20;

/// An operation that submits a single command and responds with its outcome.
pub(super) struct SingleCommandOperation {
    id: u64,
    timer: CallTimer,
    kind: CommandKind,
}

enum CommandKind {
    /// With the priority of the request.
    Acquire(CancelGuard, CountedCall, i32),
    Release(PendingRelease),
}

pub(super) struct StreamAdapter {
    responses: ResponseQueue,
    pub(super) watches: StreamWatches,
    /// Ids of all operations whose final response has not been sent.
    in_flight_ids: HashSet<u64, RandomState>,
}

impl Adapter for StreamAdapter {
    type Request = v1::Operation;
    type Command = SingleCommandOperation;
    type Output = PendingResponse;

    fn new(calls: &Arc<Calls>) -> Self {
        let responses = ResponseQueue::new(Arc::clone(calls));
        Self { responses, watches: StreamWatches::default(), in_flight_ids: HashSet::default() }
    }

    fn kind(operation: &v1::Operation) -> RequestKind {
        match operation.operation {
            None if operation.id == 0 => RequestKind::Ping,
            Some(Request::Release(_)) => RequestKind::Release,
            _ => RequestKind::Other,
        }
    }

    fn start(&mut self, multiplexer: &mut Multiplexer<Self>, operation: v1::Operation, time: CallTiming) {
        let id = operation.id;
        if let Some(Request::StopWatch(watch)) = operation.operation {
            return self.stop_watch(watch);
        }
        if !self.in_flight_ids.insert(id) {
            return self.reject_all(&[operation], &CallError::DuplicateOperation { id });
        }
        let Some(request) = operation.operation else {
            return self.reject(id, &CallError::invalid("operation", "missing"));
        };
        let may_wait = matches!(&request, Request::Acquire(acquire) if acquire.wait_ms.is_some());
        let options = multiplexer.calls.context.options();
        // An acquire that may wait ignores `timeout_ms` and is bounded by `wait_ms`.
        let timeout = (operation.timeout_ms != 0 && !may_wait).then(|| Duration::from_millis(operation.timeout_ms));
        let time = time.with_timeout(timeout, options);
        multiplexer.client.count_if_anonymous();
        if let Request::Watch(message) = request {
            if self.watches.len() >= options.stream_watches_max {
                let max = options.stream_watches_max;
                return self.reject(id, &CallError::LimitReached { limit: "stream_watches_max", max });
            }
            return self.watches.start(id, Arc::clone(&multiplexer.calls), message, time, multiplexer.client);
        }
        let timer = CallTimer::with_start_time(time.started_at(), Api::Connect, operations::metric_label(&request));
        match request {
            Request::Acquire(message) => self.start_acquire(multiplexer, id, timer, message, time),
            Request::Release(message) => match multiplexer.calls.locks.validate_release(message, &multiplexer.client) {
                Ok((release, pending)) => {
                    let command = SingleCommandOperation { id, timer, kind: CommandKind::Release(pending) };
                    multiplexer.submit_release(command, Operation::Release(release), time);
                }
                Err(error) => self.fail_operation(id, timer, &multiplexer.client, &error),
            },
            request => {
                let (calls, client) = (Arc::clone(&multiplexer.calls), multiplexer.client);
                let future = async move { operations::execute(&calls, id, timer, request, time, client).await };
                multiplexer.push_future(false, Box::pin(future));
            }
        }
    }

    fn respond_to_command(&mut self, multiplexer: &mut Multiplexer<Self>, completion: Completion<Self::Command>) {
        let (SingleCommandOperation { id, timer, kind }, submitted) = completion;
        let Multiplexer { calls, client, .. } = &*multiplexer;
        match kind {
            CommandKind::Acquire(guard, counted, priority) => {
                let outcome = submitted.and_then(SubmitOutcome::into_certain);
                let acquired = calls.locks.response_for_outcome(outcome, guard, &counted, client);
                self.responses.push(finish_acquire(id, timer, client, priority, acquired));
            }
            CommandKind::Release(pending) if PendingRelease::lacks_loss_reason(&submitted) => {
                let (calls, client) = (Arc::clone(calls), *client);
                let future = async move {
                    finish_release(
                        id,
                        timer,
                        &client,
                        calls.locks.release_response_with_reasons(pending, submitted).await,
                    )
                };
                multiplexer.push_future(false, Box::pin(future));
            }
            CommandKind::Release(pending) => {
                self.responses.push(finish_release(id, timer, client, pending.into_response(submitted)));
            }
        }
    }

    fn respond_to_future(&mut self, _: &ClientContext, response: PendingResponse) {
        self.responses.push(response);
    }

    fn respond_to_ping(&mut self, ping: v1::Operation, result: CallResult<()>) {
        let id = ping.id;
        if !self.in_flight_ids.insert(id) {
            return self.reject_all(&[ping], &CallError::DuplicateOperation { id });
        }
        match result {
            Ok(()) => self.responses.push(PendingResponse::default()),
            Err(error) => self.reject(id, &error),
        }
    }

    fn unsent_count(&self) -> usize {
        self.responses.len()
    }

    /// The outcome of an acquire determines the locks to release.
    fn outlives_connection(_: &Self::Command) -> bool {
        true
    }

    fn abandon((command, submitted): Completion<Self::Command>) {
        if let CommandKind::Acquire(mut guard, ..) = command.kind {
            guard.record_outcome(&submitted.and_then(SubmitOutcome::into_certain));
        }
    }
}

impl StreamAdapter {
    fn start_acquire(
        &mut self,
        multiplexer: &mut Multiplexer<Self>,
        id: u64,
        timer: CallTimer,
        message: v1::AcquireRequest,
        time: CallTiming,
    ) {
        let (may_wait, priority) = (message.wait_ms.is_some(), message.priority);
        // Retries get twice the limit, because the wait that a retry supersedes is still counted if it arrived on this
        // stream.
        let limit_factor = if message.attempt > 1 { 2 } else { 1 };
        let mut validated = match multiplexer.calls.locks.validate_acquire(message, &multiplexer.client) {
            Ok(validated) => validated,
            Err(error) => return self.fail_operation(id, timer, &multiplexer.client, &error),
        };
        if validated.is_single_command() {
            let command = SingleCommandOperation {
                id,
                timer,
                kind: CommandKind::Acquire(validated.guard, validated.counted, priority),
            };
            return multiplexer.submit(command, Operation::Acquire(validated.acquire), time);
        }
        if may_wait {
            validated.room = multiplexer.room_to_wait(limit_factor);
        }
        let is_wait = may_wait && validated.room.is_available();
        let (calls, client) = (Arc::clone(&multiplexer.calls), multiplexer.client);
        let future = async move {
            finish_acquire(id, timer, &client, priority, calls.locks.submit_acquire(validated, time, client).await)
        };
        multiplexer.push_future(is_wait, Box::pin(future));
    }

    fn fail_operation(&mut self, id: u64, timer: CallTimer, client: &ClientContext, error: &CallError) {
        timer.fail(client, error);
        self.reject(id, error);
    }

    /// Stops a watch and sends a final error under its id. Does nothing if the id does not belong to a watch.
    fn stop_watch(&mut self, watch: u64) {
        if self.watches.stop(watch) {
            self.reject(watch, &CallError::WatchStopped);
        }
    }

    /// Rejects operations whose ids may duplicate those of operations in flight.
    pub(super) fn reject_all(&mut self, operations: &[v1::Operation], error: &CallError) {
        for &v1::Operation { id, .. } in operations {
            let mut rejection = PendingResponse::error(id, error);
            rejection.has_duplicate_id = !self.in_flight_ids.insert(id);
            self.responses.push(rejection);
        }
    }

    fn reject(&mut self, id: u64, error: &CallError) {
        self.responses.push(PendingResponse::error(id, error));
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.responses.is_empty() || self.watches.has_updates()
    }

    /// Builds a message from as many responses and watch updates as fit. One update goes first, so that responses
    /// cannot starve the watches.
    pub(super) fn next_message(&mut self, is_leader: bool) -> v1::ConnectResponse {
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
        v1::ConnectResponse { answers, leader: Some(is_leader) }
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
