//! What the tasks of one client share: its id, its counters, its connections.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::{ClientOptions, Observer};
use leasehold_platform::random;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use rand::Rng;
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt;

use super::connections::Connections;

/// How long a call may take that does not wait for a lock.
const CALL_MAX: Duration = Duration::from_secs(2);

pub(super) struct Instance {
    pub(super) connections: Connections,
    pub(super) observer: Option<Arc<dyn Observer>>,
    client: u64,
    /// It says which of its counters are unanswered. Others leave that at 0, whatever else is under way.
    tells_unanswered: bool,
    counters: Mutex<Counters>,
}

#[derive(Default)]
struct Counters {
    last: u64,
    unanswered: BTreeSet<u64>,
}

impl Instance {
    pub(super) fn new(through: &ClientOptions) -> Self {
        Self {
            connections: Connections::new(through),
            observer: through.observer.clone(),
            client: random::rng().random(),
            tells_unanswered: random::rng().random(),
            counters: Mutex::default(),
        }
    }

    /// A new request id, and what is said of those before it.
    pub(super) fn next_request(&self) -> (v1::RequestId, u64) {
        let mut counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        counters.last += 1;
        let counter = counters.last;
        counters.unanswered.insert(counter);
        let lowest = counters.unanswered.first().copied().filter(|_| self.tells_unanswered);
        (v1::RequestId { client: self.client, counter }, lowest.unwrap_or(0))
    }

    /// Nobody waits for this one any more.
    pub(super) fn is_done_with(&self, request: v1::RequestId) {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner).unanswered.remove(&request.counter);
    }

    /// Any call but an acquire. None: nothing is known of its fate.
    pub(super) async fn call(&self, node: usize, operation: Operation) -> Option<Answer> {
        let mut client = self.connections.to(node, false).await?;
        let number = self.observer.as_ref().map(|observer| observer.sent(&operation));
        let answer = match operation {
            Operation::OpenSession(body) => {
                told(client.open_session(within(CALL_MAX, body)).await, Answer::OpenSession)
            }
            Operation::CloseLease(body) => told(client.close_lease(within(CALL_MAX, body)).await, Answer::CloseLease),
            Operation::Renew(body) => told(client.renew(within(CALL_MAX, body)).await, Answer::Renew),
            Operation::Release(body) => told(client.release(within(CALL_MAX, body)).await, Answer::Release),
            Operation::Cancel(body) => told(client.cancel_acquire(within(CALL_MAX, body)).await, Answer::Cancel),
            other => unreachable!("foreign clients do not send {other:?}"),
        };
        match &answer {
            Some(answer) => self.heard(node, number, answer),
            None => self.connections.forget(node),
        }
        answer
    }

    /// For the history. It goes on with the token that its file has by then.
    pub(super) fn heard(&self, node: usize, number: Option<u64>, answer: &Answer) {
        if matches!(answer, Answer::Error(error) if error.code == i32::from(Code::Unauthenticated)) {
            self.connections.forget(node);
        }
        if let Some((observer, number)) = self.observer.as_ref().zip(number) {
            observer.answered(number, answer);
        }
    }
}

/// A call with its `grpc-timeout`.
pub(super) fn within<T>(most: Duration, body: T) -> Request<T> {
    let mut request = Request::new(body);
    request.set_timeout(most);
    request
}

/// What a node answered to a unary call, as a stream would have it. An error without its reason is no node's: the
/// connection broke, or the time was over, and nothing is known.
pub(super) fn told<T>(result: Result<Response<T>, Status>, body: impl FnOnce(T) -> Answer) -> Option<Answer> {
    match result {
        Ok(response) => Some(body(response.into_inner())),
        Err(status) => {
            let reason = status.get_details_error_info()?.reason;
            let (code, message) = (status.code().into(), status.message().to_owned());
            Some(Answer::Error(v1::Error { code, message, reason, ..Default::default() }))
        }
    }
}
