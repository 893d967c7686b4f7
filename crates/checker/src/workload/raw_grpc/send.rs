//! Sends an acquire request once, as its first attempt, a retry or a duplicate.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_client::Observer;
use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::client::{RawGrpcClient, request_with_timeout, to_answer};
use crate::clock::Moment;

type LockStub = v1::lock_service_client::LockServiceClient<AuthChannel>;

/// How the client handles the response to a send.
#[derive(Debug, Clone, Copy)]
pub(super) enum ResponseHandling {
    /// The client waits for the response.
    Wait,
    /// The client cancels the call, or closes the whole stream, after this duration.
    CancelAfter(Duration),
    /// The client sets this timeout on the request itself, so the node is aware of it.
    TimeoutAfter(Duration),
    /// The client discards the response.
    Discard,
}

/// How to perform one send.
#[derive(Debug, Clone, Copy)]
pub(super) struct SendPlan {
    pub(super) node: usize,
    /// Whether to use a dedicated stream instead of a unary call.
    pub(super) uses_stream: bool,
    /// Whether to use a new connection that closes after this send.
    pub(super) dedicated_connection: bool,
    pub(super) response_handling: ResponseHandling,
}

impl RawGrpcClient {
    /// Sends an acquire and returns its response, or `None` if it fails or the plan discards it. Dropping the future
    /// cancels the call. `first_sent_at` is set by the first send of the acquire.
    pub(super) async fn acquire(
        self: Arc<Self>,
        plan: SendPlan,
        request: v1::AcquireRequest,
        first_sent_at: Arc<OnceLock<Moment>>,
    ) -> Option<v1::AcquireResponse> {
        let mut client = self.connections.lock_service_client(plan.node, plan.dedicated_connection).await?;
        first_sent_at.get_or_init(Moment::now);
        let number = self.observer.as_ref().map(|observer| observer.sent(&Operation::Acquire(request.clone())));
        // Record that the client stopped waiting, however this function exits.
        let _abandon_on_drop = self.observer.clone().zip(number).map(AbandonOnDrop);
        let time_limit = match plan.response_handling {
            ResponseHandling::TimeoutAfter(after) => after,
            _ => Duration::from_millis(request.wait_ms.unwrap_or(0)) + Duration::from_secs(3),
        };
        let call = async {
            if plan.uses_stream {
                acquire_over_stream(client, request, time_limit).await
            } else {
                to_answer(client.acquire(request_with_timeout(time_limit, request)).await, Answer::Acquire)
            }
        };
        let answer = match plan.response_handling {
            ResponseHandling::CancelAfter(after) => timeout(after, call).await.ok()?,
            _ => timeout(time_limit, call).await.ok().flatten(),
        };
        if matches!(plan.response_handling, ResponseHandling::Discard) {
            return None;
        }
        let Some(answer) = answer else {
            self.connections.evict(plan.node);
            return None;
        };
        self.record_response(plan.node, number, &answer);
        let Answer::Acquire(response) = answer else { return None };
        Some(response)
    }
}

/// On drop, notifies the observer that the client is no longer waiting for the response.
struct AbandonOnDrop((Arc<dyn Observer>, u64));

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        let Self((observer, number)) = self;
        observer.given_up(*number);
    }
}

/// Sends an acquire on a new stream, which closes when this future completes or is dropped.
async fn acquire_over_stream(mut client: LockStub, request: v1::AcquireRequest, limit: Duration) -> Option<Answer> {
    let (sender, operations) = mpsc::channel(1);
    let timeout_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
    let operation = v1::Operation { id: 1, timeout_ms, operation: Some(Operation::Acquire(request)) };
    sender.try_send(v1::ConnectRequest { operations: vec![operation] }).ok()?;
    let mut answers = client.connect(ReceiverStream::new(operations)).await.ok()?.into_inner();
    let frame = answers.message().await.ok()??;
    drop(sender);
    frame.answers.into_iter().next()?.answer
}
