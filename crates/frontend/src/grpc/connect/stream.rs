//! The task of one stream: it reads operations, begins them, and sends their answers.

use std::collections::{HashSet, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use futures_util::future::FutureExt;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use leasehold_consensus::{Settled, Submissions, Submitted};
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as Request;
use leasehold_state_machine::Operation;
use prost::Message;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::answers::{UnsentAnswer, UnsentAnswers, error_body, wire_bytes_max};
use super::operations::{self, acquire_answer};
use super::watches::{Update, Watches};
use crate::accept::call_limits::{CallPermit, REQUEST_BYTES_MAX};
use crate::auth::Caller;
use crate::calls::{Call, CallTime, Calls, CancelGuard, PendingRelease};
use crate::error::{CallError, status};
use crate::metrics::Door;

/// A message of answers is sent once it is this long.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Operations in one message of a client. In memory, the smallest takes a hundred times what it takes on the wire.
const MESSAGE_OPERATIONS_MAX: usize = 16_384;

/// An operation that is one command, and is answered with its outcome. Nearly all are, and a future for each would cost
/// as much as all the rest.
struct OneCommand {
    id: u64,
    call: Call,
    kind: CommandKind,
}

enum CommandKind {
    Acquire(CancelGuard),
    Release(PendingRelease),
}

/// An operation that takes more than one command.
type Running = Pin<Box<dyn Future<Output = Finished> + Send>>;

struct Finished {
    answer: UnsentAnswer,
    was_wait: bool,
}

impl From<UnsentAnswer> for Finished {
    fn from(answer: UnsentAnswer) -> Self {
        Self { answer, was_wait: false }
    }
}

pub(super) struct StreamTask {
    calls: Arc<Calls>,
    /// Operations that were read, and did not begin yet.
    queued: VecDeque<v1::Operation>,
    submissions: Submissions<OneCommand>,
    settled: Vec<Settled<OneCommand>>,
    running: FuturesUnordered<Running>,
    /// How many of `running` are acquires that may wait.
    waits: usize,
    unsent: UnsentAnswers,
    watches: Watches,
    /// The ids of all unanswered operations.
    ids: HashSet<u64, RandomState>,
    caller: Caller,
    _permit: CallPermit,
}

impl StreamTask {
    pub(super) fn new(calls: Arc<Calls>, caller: Caller, permit: CallPermit) -> Self {
        Self {
            queued: VecDeque::new(),
            submissions: calls.node().submissions(),
            settled: Vec::new(),
            running: FuturesUnordered::new(),
            waits: 0,
            unsent: UnsentAnswers::new(Arc::clone(&calls)),
            watches: Watches::default(),
            ids: HashSet::default(),
            calls,
            caller,
            _permit: permit,
        }
    }

    pub(super) async fn run<R>(
        &mut self,
        mut requests: R,
        sender: mpsc::Sender<Result<v1::ConnectResponse, Status>>,
        stop: CancellationToken,
    ) where
        R: Stream<Item = Result<v1::ConnectRequest, Status>> + Send + Unpin,
    {
        let mut gone = pin!(sender.closed());
        let mut stopped = pin!(stop.cancelled());
        let mut reading = true;
        while reading || !self.is_idle() {
            self.begin_queued();
            tokio::select! {
                biased;
                () = &mut gone => return,
                permit = sender.reserve(), if !self.unsent.is_empty() || self.watches.has_updates() => match permit {
                    Ok(permit) => permit.send(Ok(self.next_message())),
                    Err(_) => return,
                },
                () = self.submissions.settle(&mut self.settled), if !self.submissions.is_empty() => {
                    self.answer_settled();
                }
                Some(finished) = self.running.next() => self.answer_finished(finished),
                () = self.watches.wait_for_update(), if self.watches.may_wait() => {}
                request = requests.next(), if reading && self.has_room() => match request {
                    Some(Ok(request)) => {
                        if let Err(error) = self.queue(request) {
                            let _unread = sender.try_send(Err(status::status(&error)));
                            return;
                        }
                    }
                    Some(Err(error)) => {
                        // The connection broke, or the message is not ours. What the stream asked for is cancelled.
                        let _unread = sender.try_send(Err(error));
                        return;
                    }
                    None => reading = false,
                },
                () = &mut stopped, if reading => reading = false,
            }
        }
    }

    /// Waits for the outcomes of all acquires whose answers the client no longer hears. Only then is it known what
    /// there is to give up. All else ends at once.
    pub(super) async fn finish_submissions(mut self) {
        let mut submissions = std::mem::replace(&mut self.submissions, self.calls.node().submissions());
        drop(self);
        let mut settled = Vec::new();
        while !submissions.is_empty() {
            submissions.settle(&mut settled).await;
            for (OneCommand { kind, .. }, submitted) in settled.drain(..) {
                if let CommandKind::Acquire(mut guard) = kind {
                    guard.note_outcome(&submitted.and_then(Submitted::certain));
                }
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.submissions.is_empty()
            && self.running.is_empty()
            && self.unsent.is_empty()
            && self.queued.is_empty()
            && self.watches.is_empty()
    }

    /// Whether to read the next message.
    fn has_room(&self) -> bool {
        self.queued.is_empty() && self.unanswered() < self.calls.options().stream_operations_max
    }

    /// Operations that began and have no answer that was sent. Waits are counted apart.
    fn unanswered(&self) -> usize {
        self.submissions.len() + self.running.len() - self.waits + self.unsent.len()
    }

    /// Takes in the operations of a message. An error ends the stream.
    fn queue(&mut self, request: v1::ConnectRequest) -> Result<(), CallError> {
        let count = request.operations.len();
        if count > MESSAGE_OPERATIONS_MAX {
            let problem = format!("{count} in one message, but the limit is {MESSAGE_OPERATIONS_MAX}");
            return Err(CallError::invalid("operations", problem));
        }
        let bytes = request.encoded_len();
        if bytes <= REQUEST_BYTES_MAX {
            self.queued = request.operations.into();
        } else {
            // Only these operations fail. The stream has others, and waits, which need not end with them.
            let problem = format!("the message is {bytes} bytes, but the limit is {REQUEST_BYTES_MAX}");
            self.refuse_all(request.operations, &CallError::invalid("operations", problem));
        }
        Ok(())
    }

    /// Begins the operations that there is room for.
    fn begin_queued(&mut self) {
        let max = self.calls.options().stream_operations_max;
        while self.unanswered() < max {
            let Some(operation) = self.queued.pop_front() else { return };
            self.begin(operation);
        }
    }

    fn begin(&mut self, operation: v1::Operation) {
        let id = operation.id;
        if let Some(Request::StopWatch(watch)) = operation.operation {
            return self.stop_watch(watch);
        }
        if self.ids.contains(&id) {
            return self.refuse_all(vec![operation], &CallError::DuplicateOperation { id });
        }
        self.ids.insert(id);
        let Some(request) = operation.operation else {
            return self.refuse(id, &CallError::invalid("operation", "missing"));
        };
        let may_wait = matches!(&request, Request::Acquire(acquire) if acquire.wait_ms.is_some());
        // A later attempt ends the wait of the one before, which is still counted if it came on this stream.
        let is_later_attempt = matches!(&request, Request::Acquire(acquire) if acquire.attempt > 1);
        let options = self.calls.options();
        let max = options.stream_waits_max;
        if may_wait && self.waits >= if is_later_attempt { 2 * max } else { max } {
            return self.refuse(id, &CallError::LimitReached { limit: "stream_waits_max", max });
        }
        // A wait has its own bound.
        let timeout = (operation.timeout_ms != 0 && !may_wait).then(|| Duration::from_millis(operation.timeout_ms));
        let time = CallTime::begin(timeout, options);
        let calls = Arc::clone(&self.calls);
        self.caller.count();
        if let Request::Watch(message) = request {
            if self.watches.len() >= options.stream_watches_max {
                let max = options.stream_watches_max;
                return self.refuse(id, &CallError::LimitReached { limit: "stream_watches_max", max });
            }
            return self.watches.begin(id, calls, message, time, self.caller);
        }
        let call = Call::begun_at(time.begun(), Door::Connect, operations::name(&request));
        match request {
            Request::Acquire(message) => self.begin_acquire(id, call, message, time),
            Request::Release(message) => match calls.check_release(message) {
                Ok((release, pending)) => {
                    let command = OneCommand { id, call, kind: CommandKind::Release(pending) };
                    let release = Operation::Release(release);
                    self.submissions.submit(command, self.caller.principal, release, time.deadline());
                }
                Err(error) => self.fail(id, call, &error),
            },
            request => {
                let caller = self.caller;
                self.running.push(Box::pin(async move {
                    operations::perform(&calls, id, call, request, time, caller).await.into()
                }));
            }
        }
    }

    fn begin_acquire(&mut self, id: u64, call: Call, message: v1::AcquireRequest, time: CallTime) {
        let may_wait = message.wait_ms.is_some();
        let checked = match self.calls.check_acquire(message, &self.caller) {
            Ok(checked) => checked,
            Err(error) => return self.fail(id, call, &error),
        };
        if checked.is_one_command() {
            let command = OneCommand { id, call, kind: CommandKind::Acquire(checked.guard) };
            let acquire = Operation::Acquire(checked.acquire);
            return self.submissions.submit(command, self.caller.principal, acquire, time.deadline());
        }
        self.waits += usize::from(may_wait);
        let (calls, caller) = (Arc::clone(&self.calls), self.caller);
        self.running.push(Box::pin(async move {
            let answer = acquire_answer(id, call, &caller, calls.submit_acquire(checked, time, caller).await);
            Finished { answer, was_wait: may_wait }
        }));
    }

    /// Answers the commands that have their outcomes.
    fn answer_settled(&mut self) {
        let mut settled = std::mem::take(&mut self.settled);
        for (OneCommand { id, call, kind }, submitted) in settled.drain(..) {
            match kind {
                CommandKind::Acquire(guard) => {
                    let outcome = submitted.and_then(Submitted::certain);
                    let acquired = self.calls.answer_outcome(outcome, guard, &self.caller);
                    self.unsent.push(acquire_answer(id, call, &self.caller, acquired));
                }
                CommandKind::Release(pending) if PendingRelease::lacks_reason(&submitted) => {
                    let (calls, caller) = (Arc::clone(&self.calls), self.caller);
                    self.running.push(Box::pin(async move {
                        release_answer(id, call, &caller, calls.explain_release(pending, submitted).await).into()
                    }));
                }
                CommandKind::Release(pending) => {
                    self.unsent.push(release_answer(id, call, &self.caller, pending.answer(submitted)));
                }
            }
        }
        self.settled = settled;
    }

    /// Takes in an operation that has finished, and all others that have by now.
    fn answer_finished(&mut self, first: Finished) {
        let mut next = Some(first);
        while let Some(Finished { answer, was_wait }) = next {
            self.waits -= usize::from(was_wait);
            self.unsent.push(answer);
            next = self.running.next().now_or_never().flatten();
        }
    }

    fn fail(&mut self, id: u64, call: Call, error: &CallError) {
        call.fail(&self.caller, error);
        self.refuse(id, error);
    }

    /// Ends a watch, and says so under its id. An id that is no watch's gets no answer.
    fn stop_watch(&mut self, watch: u64) {
        if self.watches.stop(watch) {
            self.refuse(watch, &CallError::WatchStopped);
        }
    }

    /// Refuses operations whose ids may belong to others.
    fn refuse_all(&mut self, operations: Vec<v1::Operation>, error: &CallError) {
        for v1::Operation { id, .. } in operations {
            let mut refused = UnsentAnswer::error(id, error);
            refused.has_foreign_id = !self.ids.insert(id);
            self.unsent.push(refused);
        }
    }

    fn refuse(&mut self, id: u64, error: &CallError) {
        self.unsent.push(UnsentAnswer::error(id, error));
    }

    /// As many answers as fit, and updates of watches. One update goes first, so that answers cannot keep watches back
    /// for ever.
    fn next_message(&mut self) -> v1::ConnectResponse {
        let mut answers = Vec::with_capacity(self.unsent.len() + 1);
        let mut bytes = 0;
        if let Some(update) = self.watches.take_update() {
            bytes += self.add_update(update, &mut answers);
        }
        while bytes < MESSAGE_BYTES_MAX
            && let Some(UnsentAnswer { answer, guard, has_foreign_id, .. }) = self.unsent.pop()
        {
            if let Some(guard) = guard {
                guard.disarm();
            }
            if !has_foreign_id {
                self.ids.remove(&answer.id);
            }
            bytes += wire_bytes_max(&answer);
            answers.push(answer);
        }
        while bytes < MESSAGE_BYTES_MAX
            && let Some(update) = self.watches.take_update()
        {
            bytes += self.add_update(update, &mut answers);
        }
        let node = self.calls.node();
        let leader = *node.leader().borrow() == Some(node.id());
        v1::ConnectResponse { answers, leader: Some(leader) }
    }

    /// Adds an update of a watch to a message. Returns its length.
    fn add_update(&mut self, update: Update, answers: &mut Vec<v1::Answer>) -> usize {
        let Update { id, message, watcher } = update;
        let body = message.map_or_else(|error| error_body(&error), Body::Watch);
        match watcher {
            Some(watcher) => self.watches.resume(id, watcher),
            None => drop(self.ids.remove(&id)),
        }
        let answer = v1::Answer { id, answer: Some(body) };
        let bytes = answer.encoded_len();
        answers.push(answer);
        bytes
    }
}

fn release_answer(
    id: u64,
    call: Call,
    caller: &Caller,
    released: Result<v1::ReleaseResponse, CallError>,
) -> UnsentAnswer {
    call.finish(caller, &released);
    UnsentAnswer::new(id, released.map(|released| (Body::Release(released), None)))
}
