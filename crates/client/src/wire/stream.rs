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
pub(crate) const PENDING_MAX: usize = 65_536;
/// How many watches may be under way on one stream.
const WATCHERS_MAX: usize = 4_096;
/// How many answers of one watch may be unread.
const WATCH_ANSWERS_MAX: usize = 1_024;
/// The operation id of pings. Calls count from 1.
const PING_ID: u64 = 0;
/// The id of a watch that is not sent to the node.
const NOT_SENT_ID: u64 = u64::MAX;

/// Why a call got no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Broken {
    /// The operation was not sent.
    NotSent,
    /// The stream ended before the answer. The fate of the operation is unknown.
    Ended,
}

/// The sending side of a stream, which all callers share.
#[derive(Debug)]
pub(crate) struct Stream {
    /// The number of its endpoint.
    pub(crate) endpoint: usize,
    outbound: mpsc::Sender<Operation>,
    pending: Mutex<Pending>,
    /// Notified when a stream without work gets some.
    busy: Notify,
    ended: CancellationToken,
    observer: Option<Arc<dyn Observer>>,
}

#[derive(Debug, Default)]
struct Pending {
    last_id: u64,
    callers: BTreeMap<u64, oneshot::Sender<Answer>>,
    /// Watches have many answers each.
    watchers: BTreeMap<u64, mpsc::Sender<Answer>>,
    ended: bool,
}

impl Pending {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Stream {
    /// Returns the stream, and the operations that it sends.
    pub(crate) fn new(endpoint: usize, observer: Option<Arc<dyn Observer>>) -> (Self, mpsc::Receiver<Operation>) {
        // There is room for a ping beside all calls.
        let (outbound, operations) = mpsc::channel(PENDING_MAX + 1);
        let stream = Self {
            endpoint,
            outbound,
            pending: Mutex::default(),
            busy: Notify::new(),
            ended: CancellationToken::new(),
            observer,
        };
        (stream, operations)
    }

    /// Sends one operation, and waits for its answer while the stream lives. If the future is dropped, the answer is
    /// ignored.
    pub(crate) async fn call(&self, operation: operation::Operation, timeout_ms: u64) -> Result<Answer, Broken> {
        if let Some(error) = too_long(&operation) {
            return Ok(Answer::Error(error));
        }
        let (id, answer) = self.register().ok_or(Broken::NotSent)?;
        let _forget = Forget { stream: self, id };
        let seen = self.observer.as_deref().map(|observer| Seen::sent(observer, &operation));
        let operation = Operation { id, timeout_ms, operation: Some(operation) };
        self.outbound.try_send(operation).map_err(|_| Broken::NotSent)?;
        let answer = answer.await.map_err(|_| Broken::Ended)?;
        if let Some(seen) = seen {
            seen.answered(&answer);
        }
        Ok(answer)
    }

    fn register(&self) -> Option<(u64, oneshot::Receiver<Answer>)> {
        let (sender, answer) = oneshot::channel();
        let mut pending = self.pending.lock();
        if pending.ended || pending.callers.len() >= PENDING_MAX {
            return None;
        }
        if pending.callers.is_empty() {
            self.busy.notify_one();
        }
        let id = pending.next_id();
        pending.callers.insert(id, sender);
        Some((id, answer))
    }

    /// Sends a watch. The subscription returns its answers until the stream ends or the reader falls behind.
    pub(crate) fn subscribe(self: &Arc<Self>, watch: WatchRequest) -> Result<Subscription, Broken> {
        let (sender, answers) = mpsc::channel(WATCH_ANSWERS_MAX);
        let operation = operation::Operation::Watch(watch);
        if let Some(error) = too_long(&operation) {
            let _ = sender.try_send(Answer::Error(error));
            return Ok(Subscription::new(self.clone(), NOT_SENT_ID, answers, None));
        }
        let id = {
            let mut pending = self.pending.lock();
            if pending.ended || pending.watchers.len() >= WATCHERS_MAX {
                return Err(Broken::NotSent);
            }
            let id = pending.next_id();
            pending.watchers.insert(id, sender);
            id
        };
        let observed = self.observer.as_ref().map(|observer| (observer.clone(), observer.sent(&operation)));
        let subscription = Subscription::new(self.clone(), id, answers, observed);
        let operation = Operation { id, timeout_ms: 0, operation: Some(operation) };
        self.outbound.try_send(operation).map_err(|_| Broken::NotSent)?;
        Ok(subscription)
    }

    /// Ends a watch on the node, if it is still under way here.
    pub(crate) fn unsubscribe(&self, id: u64) {
        let mut pending = self.pending.lock();
        if pending.watchers.remove(&id).is_none() {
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
        let mut behind = Vec::new();
        let mut pending = self.pending.lock();
        for v1::Answer { id, answer } in frame.answers {
            let Some(body) = answer else { continue };
            if let Some(caller) = pending.callers.remove(&id) {
                // The caller may have gone.
                let _ = caller.send(body);
            } else if let Some(watcher) = pending.watchers.get(&id) {
                let is_last = matches!(body, Answer::Error(_));
                if watcher.try_send(body).is_err() {
                    behind.push(id);
                } else if is_last {
                    pending.watchers.remove(&id);
                }
            }
        }
        drop(pending);
        // A reader that fell behind can resume from what it has read. The others do not wait for it.
        for id in behind {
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
        !self.pending.lock().callers.is_empty()
    }

    /// Waits until an idle stream gets work. It may return once too often.
    pub(crate) async fn becomes_busy(&self) {
        self.busy.notified().await;
    }

    /// Ends the stream. Every caller hears of it, and no more operations are taken.
    pub(crate) fn end(&self) {
        let waiting = {
            let mut pending = self.pending.lock();
            pending.ended = true;
            (std::mem::take(&mut pending.callers), std::mem::take(&mut pending.watchers))
        };
        self.ended.cancel();
        drop(waiting);
    }

    /// Ends the stream if nobody waits for anything on it.
    pub(crate) fn end_if_unused(&self) {
        let mut pending = self.pending.lock();
        if pending.callers.is_empty() && pending.watchers.is_empty() {
            pending.ended = true;
            self.ended.cancel();
        }
    }

    /// Waits for [`Stream::end`].
    pub(crate) async fn has_ended(&self) {
        self.ended.cancelled().await;
    }
}

/// Returns what a node would say of an operation that is too long. Sent, it would end the stream with all that is under
/// way on it.
fn too_long(operation: &operation::Operation) -> Option<v1::Error> {
    let bytes = operation.encoded_len();
    if bytes <= OPERATION_BYTES_MAX {
        return None;
    }
    let message = format!("the request is {bytes} bytes, but the limit is {OPERATION_BYTES_MAX}");
    let (reason, field) = ("INVALID_ARGUMENT".to_owned(), "request".to_owned());
    Some(v1::Error { code: Code::InvalidArgument.into(), message, reason, field, ..Default::default() })
}

/// A call that an observer has seen. If it ends without an answer, the observer hears of that.
struct Seen<'a> {
    observer: &'a dyn Observer,
    number: u64,
    answered: bool,
}

impl<'a> Seen<'a> {
    fn sent(observer: &'a dyn Observer, operation: &operation::Operation) -> Self {
        Self { observer, number: observer.sent(operation), answered: false }
    }

    fn answered(mut self, answer: &Answer) {
        self.answered = true;
        self.observer.answered(self.number, answer);
    }
}

impl Drop for Seen<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.observer.given_up(self.number);
        }
    }
}

/// Forgets the caller of an operation when the call ends, for whatever reason.
struct Forget<'a> {
    stream: &'a Stream,
    id: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.stream.pending.lock().callers.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get() -> operation::Operation {
        operation::Operation::Get(GetRequest::default())
    }

    fn answer_to(id: u64) -> ConnectResponse {
        let answer = v1::Answer { id, answer: Some(Answer::Get(v1::GetResponse::default())) };
        ConnectResponse { answers: vec![answer], leader: None }
    }

    #[tokio::test]
    async fn answers_find_their_callers_in_any_order() {
        let (stream, mut sent) = Stream::new(0, None);
        let answering = async {
            let first = sent.recv().await.unwrap();
            let second = sent.recv().await.unwrap();
            stream.deliver(answer_to(second.id));
            stream.deliver(answer_to(first.id));
            stream.deliver(answer_to(99));
        };
        let (one, two, ()) = tokio::join!(stream.call(get(), 1), stream.call(get(), 1), answering);
        assert!(one.is_ok() && two.is_ok());
        assert!(!stream.is_busy());
    }

    #[tokio::test]
    async fn the_end_reaches_every_caller_and_refuses_new_ones() {
        let (stream, mut sent) = Stream::new(0, None);
        let ending = async {
            sent.recv().await.unwrap();
            stream.end();
        };
        let (answer, ()) = tokio::join!(stream.call(get(), 1), ending);
        assert_eq!(answer, Err(Broken::Ended));
        assert_eq!(stream.call(get(), 1).await, Err(Broken::NotSent));
    }

    #[tokio::test]
    async fn a_watch_is_answered_many_times_and_stopped_when_dropped() {
        let (stream, mut sent) = Stream::new(0, None);
        let stream = Arc::new(stream);
        let mut subscription = stream.subscribe(WatchRequest::default()).unwrap();
        let id = sent.recv().await.unwrap().id;
        for _ in 0..3 {
            stream.deliver(answer_to(id));
            assert!(subscription.next().await.is_some());
        }
        assert!(!stream.is_busy(), "nobody waits for what a watch says next");
        drop(subscription);
        assert_eq!(sent.recv().await.unwrap().operation, Some(operation::Operation::StopWatch(id)));
    }

    #[tokio::test]
    async fn a_reader_that_falls_behind_is_cut_off_after_what_it_has() {
        let (stream, mut sent) = Stream::new(0, None);
        let stream = Arc::new(stream);
        let mut subscription = stream.subscribe(WatchRequest::default()).unwrap();
        let id = sent.recv().await.unwrap().id;
        for _ in 0..=WATCH_ANSWERS_MAX {
            stream.deliver(answer_to(id));
        }
        assert_eq!(sent.recv().await.unwrap().operation, Some(operation::Operation::StopWatch(id)));
        for _ in 0..WATCH_ANSWERS_MAX {
            assert!(subscription.next().await.is_some());
        }
        assert!(subscription.next().await.is_none());
    }

    /// Counts the calls that were sent, answered and given up.
    #[derive(Debug, Default)]
    struct Counts(Mutex<[u64; 3]>);

    impl Observer for Counts {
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
    async fn a_dropped_call_is_forgotten_and_its_observer_hears_of_that() {
        let counts = Arc::new(Counts::default());
        let (stream, mut sent) = Stream::new(0, Some(counts.clone()));
        tokio::select! {
            _ = stream.call(get(), 1) => panic!("nobody answers"),
            _ = sent.recv() => {}
        }
        assert!(!stream.is_busy());
        assert_eq!(*counts.0.lock(), [1, 0, 1]);
        let answering = async {
            let id = sent.recv().await.unwrap().id;
            stream.deliver(answer_to(id));
        };
        let (answer, ()) = tokio::join!(stream.call(get(), 1), answering);
        assert!(answer.is_ok());
        assert_eq!(*counts.0.lock(), [2, 1, 1]);
    }
}
