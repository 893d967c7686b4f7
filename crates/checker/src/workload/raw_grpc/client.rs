//! State shared by the tasks of one client: its id, request counters and connections.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::{ClientOptions, Observer};
use leasehold_platform::random;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use rand::RngExt;
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt;

use super::connections::ConnectionPool;

/// Timeout for calls that do not wait for a lock.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct RawGrpcClient {
    pub(super) connections: ConnectionPool,
    pub(super) observer: Option<Arc<dyn Observer>>,
    client_id: u64,
    /// Whether this client sets `lowest_unanswered`. Other clients leave it at 0 even with requests in flight.
    reports_lowest_unanswered: bool,
    counters: Mutex<RequestCounters>,
}

#[derive(Default)]
struct RequestCounters {
    last_issued: u64,
    in_flight: BTreeSet<u64>,
}

impl RawGrpcClient {
    pub(super) fn new(options: &ClientOptions) -> Self {
        Self {
            connections: ConnectionPool::new(options),
            observer: options.observer.clone(),
            client_id: random::rng().random(),
            reports_lowest_unanswered: random::rng().random(),
            counters: Mutex::default(),
        }
    }

    /// Returns a new request id and the value for `lowest_unanswered`.
    pub(super) fn next_request_id(&self) -> (v1::RequestId, u64) {
        let mut counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        counters.last_issued += 1;
        let counter = counters.last_issued;
        counters.in_flight.insert(counter);
        let lowest = counters.in_flight.first().copied().filter(|_| self.reports_lowest_unanswered);
        (v1::RequestId { client: self.client_id, counter }, lowest.unwrap_or(0))
    }

    /// Marks a request as no longer awaiting a response.
    pub(super) fn finish_request(&self, request: v1::RequestId) {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner).in_flight.remove(&request.counter);
    }

    /// Makes any call other than an acquire. Returns `None` if the outcome is unknown.
    pub(super) async fn call(&self, node: usize, operation: Operation) -> Option<Answer> {
        let mut client = self.connections.lock_service_client(node, false).await?;
        let number = self.observer.as_ref().map(|observer| observer.sent(&operation));
        let answer = match operation {
            Operation::OpenSession(body) => to_answer(client.open_session(to_request(body)).await, Answer::OpenSession),
            Operation::CloseLease(body) => to_answer(client.close_lease(to_request(body)).await, Answer::CloseLease),
            Operation::Renew(body) => to_answer(client.renew(to_request(body)).await, Answer::Renew),
            Operation::Release(body) => to_answer(client.release(to_request(body)).await, Answer::Release),
            Operation::Cancel(body) => to_answer(client.cancel_acquire(to_request(body)).await, Answer::Cancel),
            other => unreachable!("raw gRPC clients do not send {other:?}"),
        };
        match &answer {
            Some(answer) => self.record_response(node, number, answer),
            None => self.connections.evict(node),
        }
        answer
    }

    /// Records a response in the history. After an authentication error, evicts the connection so that the next call
    /// rereads the token file.
    pub(super) fn record_response(&self, node: usize, number: Option<u64>, answer: &Answer) {
        if matches!(answer, Answer::Error(error) if error.code == i32::from(Code::Unauthenticated)) {
            self.connections.evict(node);
        }
        if let Some((observer, number)) = self.observer.as_ref().zip(number) {
            observer.answered(number, answer);
        }
    }
}

/// Builds the request for a call that does not wait for a lock.
fn to_request<T>(body: T) -> Request<T> {
    request_with_timeout(CALL_TIMEOUT, body)
}

/// Builds a request with a `grpc-timeout`.
pub(super) fn request_with_timeout<T>(timeout: Duration, body: T) -> Request<T> {
    let mut request = Request::new(body);
    request.set_timeout(timeout);
    request
}

/// Converts the result of a unary call to the `Answer` that a stream would carry. Returns `None` for an error without a
/// reason, which did not come from a node: the connection broke or the call timed out, so the outcome is unknown.
pub(super) fn to_answer<T>(result: Result<Response<T>, Status>, body: impl FnOnce(T) -> Answer) -> Option<Answer> {
    match result {
        Ok(response) => Some(body(response.into_inner())),
        Err(status) => {
            let reason = status.get_details_error_info()?.reason;
            let (code, message) = (status.code().into(), status.message().to_owned());
            Some(Answer::Error(v1::Error { code, message, reason, ..Default::default() }))
        }
    }
}
