//! One live `Connect` stream to one node. Operations go out, and answers come back in any order.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::{self, ConnectResponse, GetRequest, Operation, WatchRequest, operation};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::observer::Observer;
use crate::wire::subscription::Subscription;
use crate::wire::transport::OPERATION_BYTES_MAX;

/// How many operations may be under way on one stream.
pub(crate) const PENDING_CALLS_MAX: usize = 65_536;
/// How many watches may be under way on one stream.
const WATCHES_MAX: usize = 4_096;
/// How many answers of one watch may be unread.
const WATCH_RESPONSES_MAX: usize = 1_024;
/// The operation id of pings. Calls count from 1.
const PING_ID: u64 = 0;
/// The id of a watch that is not sent to the node.
const UNSENT_WATCH_ID: u64 = u64::MAX;

/// Why a call got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamError {
    /// The operation was not sent.
    NotSent,
    /// The stream ended before the answer. The fate of the operation is unknown.
    Closed,
}

/// The sending side of a stream, which all callers share.
#[derive(Debug)]
pub(crate) struct Stream {
    /// The number of its endpoint.
    pub(crate) endpoint: usize,
    outbound: mpsc::Sender<Operation>,
    pending: Mutex<PendingOperations>,
    /// Notified when a stream without work gets some.
    became_busy: Notify,
    closed: CancellationToken,
    observer: Option<Arc<dyn Observer>>,
}

#[derive(Debug, Default)]
struct PendingOperations {
    last_id: u64,
    calls: BTreeMap<u64, oneshot::Sender<Answer>>,
    /// Watches have many answers each.
    watches: BTreeMap<u64, mpsc::Sender<Answer>>,
    closed: bool,
}

impl PendingOperations {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Stream {
    /// Returns the stream, and the operations that it sends.
    pub(crate) fn new(endpoint: usize, observer: Option<Arc<dyn Observer>>) -> (Self, mpsc::Receiver<Operation>) {
        // There is room for a ping beside all calls.
        let (outbound, operations) = mpsc::channel(PENDING_CALLS_MAX + 1);
        let stream = Self {
            endpoint,
            outbound,
            pending: Mutex::default(),
            became_busy: Notify::new(),
            closed: CancellationToken::new(),
            observer,
        };
        (stream, operations)
    }

    /// Sends one operation, and waits for its answer while the stream lives. If the future is dropped, the answer is
    /// ignored.
    pub(crate) async fn call(&self, operation: operation::Operation, timeout_ms: u64) -> Result<Answer, StreamError> {
        if let Some(error) = oversize_error(&operation) {
            return Ok(Answer::Error(error));
        }
        let (id, answer) = self.register().ok_or(StreamError::NotSent)?;
        let _unregister = UnregisterOnDrop { stream: self, id };
        let observed = self.observer.as_deref().map(|observer| ObservedCall::start(observer, &operation));
        let operation = Operation { id, timeout_ms, operation: Some(operation) };
        self.outbound.try_send(operation).map_err(|_| StreamError::NotSent)?;
        let answer = answer.await.map_err(|_| StreamError::Closed)?;
        if let Some(observed) = observed {
            observed.answered(&answer);
        }
        Ok(answer)
    }

    fn register(&self) -> Option<(u64, oneshot::Receiver<Answer>)> {
        let (sender, receiver) = oneshot::channel();
        let mut pending = self.pending.lock();
        if pending.closed || pending.calls.len() >= PENDING_CALLS_MAX {
            return None;
        }
        if pending.calls.is_empty() {
            self.became_busy.notify_one();
        }
        let id = pending.next_id();
        pending.calls.insert(id, sender);
        Some((id, receiver))
    }

    /// Sends a watch. The subscription returns its answers until the stream ends or the reader falls behind.
    pub(crate) fn subscribe(self: &Arc<Self>, watch: WatchRequest) -> Result<Subscription, StreamError> {
        let (sender, receiver) = mpsc::channel(WATCH_RESPONSES_MAX);
        let operation = operation::Operation::Watch(watch);
        if let Some(error) = oversize_error(&operation) {
            let _ = sender.try_send(Answer::Error(error));
            return Ok(Subscription::new(self.clone(), UNSENT_WATCH_ID, receiver, None));
        }
        let id = {
            let mut pending = self.pending.lock();
            if pending.closed || pending.watches.len() >= WATCHES_MAX {
                return Err(StreamError::NotSent);
            }
            let id = pending.next_id();
            pending.watches.insert(id, sender);
            id
        };
        let observed = self.observer.as_ref().map(|observer| (observer.clone(), observer.sent(&operation)));
        let subscription = Subscription::new(self.clone(), id, receiver, observed);
        let operation = Operation { id, timeout_ms: 0, operation: Some(operation) };
        self.outbound.try_send(operation).map_err(|_| StreamError::NotSent)?;
        Ok(subscription)
    }

    /// Ends a watch on the node, if it is still under way here.
    pub(crate) fn unsubscribe(&self, id: u64) {
        let mut pending = self.pending.lock();
        if pending.watches.remove(&id).is_none() {
            return;
        }
        let stop = operation::Operation::StopWatch(id);
        let stop = Operation { id: pending.next_id(), timeout_ms: 0, operation: Some(stop) };
        drop(pending);
        // If the queue is full, the watch goes on unread until the stream ends.
        let _ = self.outbound.try_send(stop);
    }

    /// Hands the answers of one frame to their callers.
    pub(crate) fn deliver(&self, frame: ConnectResponse) {
        let mut lagging = Vec::new();
        let mut pending = self.pending.lock();
        for v1::Answer { id, answer } in frame.answers {
            let Some(body) = answer else { continue };
            if let Some(caller) = pending.calls.remove(&id) {
                // The caller may have gone.
                let _ = caller.send(body);
            } else if let Some(watcher) = pending.watches.get(&id) {
                let is_last = matches!(body, Answer::Error(_));
                if watcher.try_send(body).is_err() {
                    lagging.push(id);
                } else if is_last {
                    pending.watches.remove(&id);
                }
            }
        }
        drop(pending);
        // A reader that fell behind can resume from what it has read. The others do not wait for it.
        for id in lagging {
            self.unsubscribe(id);
        }
    }

    /// Asks the node for a sign of life, with a read that it answers from memory. In its own namespace, the client has
    /// a right to it.
    pub(crate) fn ping(&self, namespace: &str) {
        let read = GetRequest { namespace: namespace.to_owned(), name: "-".to_owned(), stale: true };
        let get = operation::Operation::Get(read);
        // If the queue is full, enough answers are due anyway.
        let _ = self.outbound.try_send(Operation { id: PING_ID, timeout_ms: 0, operation: Some(get) });
    }

    /// Returns whether an answer is due. Watches do not count, because they can be silent for long.
    pub(crate) fn is_busy(&self) -> bool {
        !self.pending.lock().calls.is_empty()
    }

    /// Waits until an idle stream gets work. It may return once too often.
    pub(crate) async fn wait_until_busy(&self) {
        self.became_busy.notified().await;
    }

    /// Ends the stream. Every caller hears of it, and no more operations are taken.
    pub(crate) fn close(&self) {
        let waiting = {
            let mut pending = self.pending.lock();
            pending.closed = true;
            (std::mem::take(&mut pending.calls), std::mem::take(&mut pending.watches))
        };
        self.closed.cancel();
        drop(waiting);
    }

    /// Ends the stream if nobody waits for anything on it.
    pub(crate) fn close_if_idle(&self) {
        let mut pending = self.pending.lock();
        if pending.calls.is_empty() && pending.watches.is_empty() {
            pending.closed = true;
            self.closed.cancel();
        }
    }

    /// Waits for [`Stream::end`].
    pub(crate) async fn wait_until_closed(&self) {
        self.closed.cancelled().await;
    }
}

/// Returns what a node would say of an operation that is too long. Sent, it would end the stream with all that is under
/// way on it.
fn oversize_error(operation: &operation::Operation) -> Option<v1::Error> {
    let bytes = operation.encoded_len();
    if bytes <= OPERATION_BYTES_MAX {
        return None;
    }
    let message = format!("the request is {bytes} bytes, but the limit is {OPERATION_BYTES_MAX}");
    let (reason, field) = ("INVALID_ARGUMENT".to_owned(), "request".to_owned());
    Some(v1::Error { code: Code::InvalidArgument.into(), message, reason, field, ..Default::default() })
}

/// A call that an observer has seen. If it ends without an answer, the observer hears of that.
struct ObservedCall<'a> {
    observer: &'a dyn Observer,
    number: u64,
    answered: bool,
}

impl<'a> ObservedCall<'a> {
    fn start(observer: &'a dyn Observer, operation: &operation::Operation) -> Self {
        Self { observer, number: observer.sent(operation), answered: false }
    }

    fn answered(mut self, answer: &Answer) {
        self.answered = true;
        self.observer.answered(self.number, answer);
    }
}

impl Drop for ObservedCall<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.observer.given_up(self.number);
        }
    }
}

/// Forgets the caller of an operation when the call ends, for whatever reason.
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

    fn get_operation() -> operation::Operation {
        operation::Operation::Get(GetRequest::default())
    }

    fn response_for(id: u64) -> ConnectResponse {
        let answer = v1::Answer { id, answer: Some(Answer::Get(v1::GetResponse::default())) };
        ConnectResponse { answers: vec![answer], leader: None }
    }

    #[tokio::test]
    async fn out_of_order_responses_are_matched_to_calls() {
        let (stream, mut sent) = Stream::new(0, None);
        let responding = async {
            let first = sent.recv().await.unwrap();
            let second = sent.recv().await.unwrap();
            stream.deliver(response_for(second.id));
            stream.deliver(response_for(first.id));
            stream.deliver(response_for(99));
        };
        let (one, two, ()) = tokio::join!(stream.call(get_operation(), 1), stream.call(get_operation(), 1), responding);
        assert!(one.is_ok() && two.is_ok());
        assert!(!stream.is_busy());
    }

    #[tokio::test]
    async fn close_fails_pending_calls_and_rejects_new_ones() {
        let (stream, mut sent) = Stream::new(0, None);
        let closing = async {
            sent.recv().await.unwrap();
            stream.close();
        };
        let (answer, ()) = tokio::join!(stream.call(get_operation(), 1), closing);
        assert_eq!(answer, Err(StreamError::Closed));
        assert_eq!(stream.call(get_operation(), 1).await, Err(StreamError::NotSent));
    }

    #[tokio::test]
    async fn watch_receives_multiple_responses_and_stops_on_drop() {
        let (stream, mut sent) = Stream::new(0, None);
        let stream = Arc::new(stream);
        let mut subscription = stream.subscribe(WatchRequest::default()).unwrap();
        let id = sent.recv().await.unwrap().id;
        for _ in 0..3 {
            stream.deliver(response_for(id));
            assert!(subscription.next().await.is_some());
        }
        assert!(!stream.is_busy(), "nobody waits for what a watch says next");
        drop(subscription);
        assert_eq!(sent.recv().await.unwrap().operation, Some(operation::Operation::StopWatch(id)));
    }

    #[tokio::test]
    async fn lagging_subscriber_is_stopped_but_keeps_buffered_responses() {
        let (stream, mut sent) = Stream::new(0, None);
        let stream = Arc::new(stream);
        let mut subscription = stream.subscribe(WatchRequest::default()).unwrap();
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

    /// Counts the calls that were sent, answered and given up.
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
        let (stream, mut sent) = Stream::new(0, Some(counts.clone()));
        tokio::select! {
            _ = stream.call(get_operation(), 1) => panic!("nobody answers"),
            _ = sent.recv() => {}
        }
        assert!(!stream.is_busy());
        assert_eq!(*counts.0.lock(), [1, 0, 1]);
        let responding = async {
            let id = sent.recv().await.unwrap().id;
            stream.deliver(response_for(id));
        };
        let (answer, ()) = tokio::join!(stream.call(get_operation(), 1), responding);
        assert!(answer.is_ok());
        assert_eq!(*counts.0.lock(), [2, 1, 1]);
    }
}
