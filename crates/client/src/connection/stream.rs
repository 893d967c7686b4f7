//! One live `Connect` stream to one node. Operations are multiplexed on it, and responses arrive in any order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::{self, ConnectResponse, Operation, WatchRequest, operation};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::connection::endpoint_table::EndpointId;
use crate::connection::subscription::Subscription;
use crate::connection::transport::OPERATION_BYTES_MAX;
use crate::observer::Observer;

/// The maximum number of calls in flight on one stream.
pub(crate) const PENDING_CALLS_MAX: usize = 65_536;
/// The maximum number of active watches on one stream.
const WATCHES_MAX: usize = 4_096;
/// The maximum number of unread responses per watch.
const WATCH_RESPONSES_MAX: usize = 1_024;
/// The operation id of the pings that check liveness. Call ids start at 1.
pub(super) const PING_ID: u64 = 0;
/// The operation id of the empty operations that a node rejects, and that only make it report its role.
pub(super) const PROBE_ID: u64 = u64::MAX - 1;
/// The id of a watch that was rejected locally and never sent.
const UNSENT_WATCH_ID: u64 = u64::MAX;

/// The reason why a call got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamError {
    NotSent,
    /// The stream closed before the response arrived, so the outcome of the operation is unknown.
    Closed,
}

/// The sending side of a stream, shared by all callers.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) endpoint: EndpointId,
    pub(crate) address: String,
    /// The shortest time that a ping has taken, or zero before the first response.
    pub(crate) round_trip: Mutex<Duration>,
    outbound: mpsc::Sender<Operation>,
    pending: Mutex<PendingOperations>,
    /// Notified when the stream may have become busy.
    busy_notify: Notify,
    close_token: CancellationToken,
    /// Cancelled when the stream is retired or closed.
    retire_token: CancellationToken,
    observer: Option<Arc<dyn Observer>>,
}

#[derive(Debug, Default)]
struct PendingOperations {
    last_id: u64,
    calls: BTreeMap<u64, PendingCall>,
    /// Unlike a call, a watch receives many responses.
    watches: BTreeMap<u64, PendingWatch>,
    is_closed: bool,
    /// Why calls were last ended without a response.
    problem: Option<String>,
}

#[derive(Debug)]
struct PendingCall {
    caller: oneshot::Sender<Answer>,
    /// Whether the call is an acquire that may wait in a queue.
    is_wait: bool,
}

#[derive(Debug)]
struct PendingWatch {
    reader: mpsc::Sender<Answer>,
    is_quiet: bool,
}

impl PendingOperations {
    fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.watches.is_empty()
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Stream {
    /// Returns the stream, and the receiver of its outgoing operations.
    pub(crate) fn new(
        endpoint: EndpointId,
        address: String,
        observer: Option<Arc<dyn Observer>>,
    ) -> (Self, mpsc::Receiver<Operation>) {
        // Leave room for a ping in addition to the maximum number of calls.
        let (outbound, operations) = mpsc::channel(PENDING_CALLS_MAX + 1);
        let (pending, busy_notify, close_token) = (Mutex::default(), Notify::new(), CancellationToken::new());
        let (round_trip, retire_token) = (Mutex::default(), close_token.child_token());
        (
            Self { endpoint, address, round_trip, outbound, pending, busy_notify, close_token, retire_token, observer },
            operations,
        )
    }

    /// Sends one operation, and waits until its response arrives or the stream closes. If the future is dropped, the
    /// response is ignored.
    pub(crate) async fn call(&self, operation: operation::Operation, timeout_ms: u64) -> Result<Answer, StreamError> {
        if let Some(error) = oversize_error(&operation) {
            return Ok(Answer::Error(error));
        }
        let is_wait = matches!(&operation, operation::Operation::Acquire(acquire) if acquire.wait_ms.is_some());
        let (id, answer) = self.register(is_wait).ok_or(StreamError::NotSent)?;
        let _unregister = UnregisterOnDrop { stream: self, id };
        let observed = self.observer.as_deref().map(|observer| ObservedCall::start(observer, &operation));
        let operation = Operation { id, timeout_ms, operation: Some(operation) };
        self.outbound.try_send(operation).map_err(|_| StreamError::NotSent)?;
        let answer = answer.await.map_err(|_| StreamError::Closed)?;
        if let Some(observed) = observed {
            observed.complete(&answer);
        }
        Ok(answer)
    }

    fn register(&self, is_wait: bool) -> Option<(u64, oneshot::Receiver<Answer>)> {
        let (caller, receiver) = oneshot::channel();
        let mut pending = self.pending.lock();
        if pending.is_closed || pending.calls.len() >= PENDING_CALLS_MAX {
            return None;
        }
        if pending.calls.is_empty() {
            self.busy_notify.notify_one();
        }
        let id = pending.next_id();
        pending.calls.insert(id, PendingCall { caller, is_wait });
        Some((id, receiver))
    }

    /// Starts a watch. The subscription yields its responses until the stream closes or the reader lags too far behind.
    /// A quiet watch causes no pings.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        watch: WatchRequest,
        is_quiet: bool,
    ) -> Result<Subscription, StreamError> {
        let (sender, receiver) = mpsc::channel(WATCH_RESPONSES_MAX);
        let operation = operation::Operation::Watch(watch);
        if let Some(error) = oversize_error(&operation) {
            let _ = sender.try_send(Answer::Error(error));
            return Ok(Subscription::new(self.clone(), UNSENT_WATCH_ID, receiver, None));
        }
        let id = {
            let mut pending = self.pending.lock();
            // A watch would keep a retired stream open indefinitely.
            if pending.is_closed || self.retire_token.is_cancelled() || pending.watches.len() >= WATCHES_MAX {
                return Err(StreamError::NotSent);
            }
            self.busy_notify.notify_one();
            let id = pending.next_id();
            pending.watches.insert(id, PendingWatch { reader: sender, is_quiet });
            id
        };
        let observed = self.observer.as_ref().map(|observer| (observer.clone(), observer.sent(&operation)));
        let subscription = Subscription::new(self.clone(), id, receiver, observed);
        let operation = Operation { id, timeout_ms: 0, operation: Some(operation) };
        self.outbound.try_send(operation).map_err(|_| StreamError::NotSent)?;
        Ok(subscription)
    }

    /// Stops a watch on the node, if it is still registered here.
    pub(crate) fn unsubscribe(&self, id: u64) {
        let mut pending = self.pending.lock();
        if pending.watches.remove(&id).is_none() {
            return;
        }
        let stop = operation::Operation::StopWatch(id);
        let stop = Operation { id: pending.next_id(), timeout_ms: 0, operation: Some(stop) };
        drop(pending);
        // If the queue is full, the watch keeps running on the node until the stream closes, and its responses are
        // ignored.
        let _ = self.outbound.try_send(stop);
    }

    /// Dispatches the responses in one frame to their calls and watches.
    pub(crate) fn deliver(&self, frame: ConnectResponse) {
        let mut lagging = Vec::new();
        let mut pending = self.pending.lock();
        for v1::Answer { id, answer } in frame.answers {
            let Some(body) = answer else { continue };
            if let Some(PendingCall { caller, .. }) = pending.calls.remove(&id) {
                // The caller may have dropped the future.
                let _ = caller.send(body);
            } else if let Some(watch) = pending.watches.get(&id) {
                let is_last = matches!(body, Answer::Error(_));
                if watch.reader.try_send(body).is_err() {
                    lagging.push(id);
                } else if is_last {
                    pending.watches.remove(&id);
                }
            }
        }
        drop(pending);
        // Unsubscribe lagging readers, so that they do not block the others. They can resume from what they have read.
        for id in lagging {
            self.unsubscribe(id);
        }
    }

    pub(super) fn ping(&self, id: u64) {
        // If the queue is full, the ping is unnecessary: responses to the queued operations will show whether the node
        // is alive.
        let _ = self.outbound.try_send(Operation { id, timeout_ms: 0, operation: None });
    }

    /// Returns whether the stream needs liveness checks: it has a call, or a watch that is not quiet.
    pub(crate) fn is_busy(&self) -> bool {
        let pending = self.pending.lock();
        !pending.calls.is_empty() || pending.watches.values().any(|watch| !watch.is_quiet)
    }

    /// Waits until the stream becomes busy. May wake spuriously.
    pub(crate) async fn wait_until_busy(&self) {
        self.busy_notify.notified().await;
    }

    /// Marks the stream as replaced, so that it is closed once its pending calls have ended. Its watches end now.
    pub(super) fn retire(&self) {
        self.retire_token.cancel();
        self.end_watches();
    }

    pub(super) async fn wait_until_retired(&self) {
        self.retire_token.cancelled().await;
    }

    /// Ends all subscriptions, so that their readers resume on the current stream.
    pub(super) fn end_watches(&self) {
        let ids: Vec<_> = self.pending.lock().watches.keys().copied().collect();
        ids.into_iter().for_each(|id| self.unsubscribe(id));
    }

    /// Fails the acquires that may be waiting in a queue with [`StreamError::Closed`].
    pub(super) fn abandon_waits(&self) {
        self.pending.lock().calls.retain(|_, call| !call.is_wait);
    }

    pub(super) fn set_problem(&self, problem: &str) {
        self.pending.lock().problem = Some(problem.to_owned());
    }

    /// Describes a [`StreamError`].
    pub(crate) fn lost_message(&self) -> String {
        let why = self.pending.lock().problem.as_ref().map_or(String::new(), |problem| format!(": {problem}"));
        format!("the connection to {} was lost{why}", self.address)
    }

    pub(crate) fn timeout_message(&self) -> String {
        format!("timed out waiting for {}", self.address)
    }

    /// Closes the stream, failing all pending calls and watches and rejecting new ones.
    pub(crate) fn close(&self) {
        let waiting = {
            let mut pending = self.pending.lock();
            pending.is_closed = true;
            (std::mem::take(&mut pending.calls), std::mem::take(&mut pending.watches))
        };
        self.close_token.cancel();
        drop(waiting);
    }

    /// Closes the stream if it has no pending calls or watches.
    pub(crate) fn close_if_idle(&self) {
        let mut pending = self.pending.lock();
        if pending.is_idle() {
            pending.is_closed = true;
            self.close_token.cancel();
        }
    }

    pub(crate) async fn wait_until_closed(&self) {
        self.close_token.cancelled().await;
    }
}

/// Returns the error that a node would return if the operation is too large. Sending such an operation would break the
/// stream, and fail everything in flight on it.
fn oversize_error(operation: &operation::Operation) -> Option<v1::Error> {
    let bytes = operation.encoded_len();
    if bytes <= OPERATION_BYTES_MAX {
        return None;
    }
    let message = format!("the request is {bytes} bytes, but the limit is {OPERATION_BYTES_MAX}");
    let (reason, field) = ("INVALID_ARGUMENT".to_owned(), "request".to_owned());
    Some(v1::Error { code: Code::InvalidArgument.into(), message, reason, field, ..Default::default() })
}

/// A call that was reported to the observer. If it is dropped without a response, the observer is notified.
struct ObservedCall<'a> {
    observer: &'a dyn Observer,
    call_id: u64,
    complete: bool,
}

impl<'a> ObservedCall<'a> {
    fn start(observer: &'a dyn Observer, operation: &operation::Operation) -> Self {
        Self { observer, call_id: observer.sent(operation), complete: false }
    }

    fn complete(mut self, answer: &Answer) {
        self.complete = true;
        self.observer.answered(self.call_id, answer);
    }
}

impl Drop for ObservedCall<'_> {
    fn drop(&mut self) {
        if !self.complete {
            self.observer.given_up(self.call_id);
        }
    }
}

/// Unregisters a pending call when it ends, for any reason.
struct UnregisterOnDrop<'a> {
    stream: &'a Stream,
    id: u64,
}

impl Drop for UnregisterOnDrop<'_> {
    fn drop(&mut self) {
        self.stream.pending.lock().calls.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get_lock_op() -> operation::Operation {
        operation::Operation::Get(v1::GetRequest::default())
    }

    fn response_for(id: u64) -> ConnectResponse {
        let answer = v1::Answer { id, answer: Some(Answer::Get(v1::GetResponse::default())) };
        ConnectResponse { answers: vec![answer], leader: None }
    }

    #[tokio::test]
    async fn out_of_order_responses_are_matched_to_calls() {
        let (stream, mut sent) = Stream::new(0, String::new(), None);
        let responding = async {
            let first = sent.recv().await.unwrap();
            let second = sent.recv().await.unwrap();
            stream.deliver(response_for(second.id));
            stream.deliver(response_for(first.id));
            stream.deliver(response_for(99));
        };
        let (one, two, ()) = tokio::join!(stream.call(get_lock_op(), 1), stream.call(get_lock_op(), 1), responding);
        assert!(one.is_ok() && two.is_ok());
        assert!(!stream.is_busy());
    }

    #[tokio::test]
    async fn close_fails_pending_calls_and_rejects_new_ones() {
        let (stream, mut sent) = Stream::new(0, String::new(), None);
        let closing = async {
            sent.recv().await.unwrap();
            stream.close();
        };
        let (answer, ()) = tokio::join!(stream.call(get_lock_op(), 1), closing);
        assert_eq!(answer, Err(StreamError::Closed));
        assert_eq!(stream.call(get_lock_op(), 1).await, Err(StreamError::NotSent));
    }

    #[tokio::test]
    async fn watch_receives_multiple_responses_and_stops_on_drop() {
        let (stream, mut sent) = Stream::new(0, String::new(), None);
        let stream = Arc::new(stream);
        let mut subscription = stream.subscribe(WatchRequest::default(), false).unwrap();
        let id = sent.recv().await.unwrap().id;
        for _ in 0..3 {
            stream.deliver(response_for(id));
            assert!(subscription.next().await.is_some());
        }
        assert!(stream.is_busy(), "a watch needs liveness checks");
        drop(subscription);
        assert_eq!(sent.recv().await.unwrap().operation, Some(operation::Operation::StopWatch(id)));
    }

    #[tokio::test]
    async fn lagging_subscriber_is_stopped_but_keeps_buffered_responses() {
        let (stream, mut sent) = Stream::new(0, String::new(), None);
        let stream = Arc::new(stream);
        let mut subscription = stream.subscribe(WatchRequest::default(), false).unwrap();
        let id = sent.recv().await.unwrap().id;
        for _ in 0..=WATCH_RESPONSES_MAX {
            stream.deliver(response_for(id));
        }
        assert_eq!(sent.recv().await.unwrap().operation, Some(operation::Operation::StopWatch(id)));
        for _ in 0..WATCH_RESPONSES_MAX {
            assert!(subscription.next().await.is_some());
        }
        assert!(subscription.next().await.is_none());
    }

    /// Counts the calls that were sent, got a response, and were abandoned, in this order.
    #[derive(Debug, Default)]
    struct CountingObserver(Mutex<[u64; 3]>);

    impl Observer for CountingObserver {
        fn sent(&self, _: &operation::Operation) -> u64 {
            self.0.lock()[0] += 1;
            7
        }

        fn answered(&self, number: u64, _: &Answer) {
            assert_eq!(number, 7);
            self.0.lock()[1] += 1;
        }

        fn given_up(&self, number: u64) {
            assert_eq!(number, 7);
            self.0.lock()[2] += 1;
        }
    }

    #[tokio::test]
    async fn dropped_call_is_unregistered_and_reported_to_observer() {
        let counts = Arc::new(CountingObserver::default());
        let (stream, mut sent) = Stream::new(0, String::new(), Some(counts.clone()));
        tokio::select! {
            _ = stream.call(get_lock_op(), 1) => panic!("nobody answers"),
            _ = sent.recv() => {}
        }
        assert!(!stream.is_busy());
        assert_eq!(*counts.0.lock(), [1, 0, 1]);
        let responding = async {
            let id = sent.recv().await.unwrap().id;
            stream.deliver(response_for(id));
        };
        let (answer, ()) = tokio::join!(stream.call(get_lock_op(), 1), responding);
        assert!(answer.is_ok());
        assert_eq!(*counts.0.lock(), [2, 1, 1]);
    }
}
