//! One send of an acquire, and what becomes of it.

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

/// What becomes of it.
#[derive(Debug, Clone, Copy)]
pub(super) enum ResponseHandling {
    /// Its answer is waited for.
    Awaited,
    /// It is dropped after this: the call is cancelled, or the whole stream ends.
    Dropped(Duration),
    /// Its node knows that nobody waits longer than this.
    TimedOut(Duration),
    /// What it is answered is never read.
    Ignored,
}

/// How one is sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct SendPlan {
    pub(super) node: usize,
    /// By a stream of its own, not by a unary call.
    pub(super) uses_stream: bool,
    /// On a connection of its own, which ends with it.
    pub(super) dedicated_connection: bool,
    pub(super) handling: ResponseHandling,
}

impl RawGrpcClient {
    /// Sends an acquire and waits for its answer, of which None is known where it has another fate. Dropped, it is
    /// cancelled. `first` is when the first of its sends went out.
    pub(super) async fn acquire(
        self: Arc<Self>,
        plan: SendPlan,
        request: v1::AcquireRequest,
        first_sent_at: Arc<OnceLock<Moment>>,
    ) -> Option<v1::AcquireResponse> {
        let client = self.connections.lock_client(plan.node, plan.dedicated_connection).await?;
        first_sent_at.get_or_init(Moment::now);
        let number = self.observer.as_ref().map(|observer| observer.sent(&Operation::Acquire(request.clone())));
        // However this ends, nobody listens after it.
        let _abandon_on_drop = self.observer.clone().zip(number).map(AbandonOnDrop);
        let time_limit = match plan.handling {
            ResponseHandling::TimedOut(after) => after,
            _ => Duration::from_millis(request.wait_ms.unwrap_or(0)) + Duration::from_secs(3),
        };
        let call = async {
            if plan.uses_stream {
                acquire_over_stream(client, request, time_limit).await
            } else {
                acquire_unary(client, request, time_limit).await
            }
        };
        let answer = match plan.handling {
            ResponseHandling::Dropped(after) => timeout(after, call).await.ok()?,
            _ => timeout(time_limit, call).await.ok().flatten(),
        };
        if matches!(plan.handling, ResponseHandling::Ignored) {
            return None;
        }
        let Some(answer) = answer else {
            self.connections.evict(plan.node);
            return None;
        };
        self.record_response(plan.node, number, &answer);
        match answer {
            Answer::Acquire(response) => Some(response),
            _ => None,
        }
    }
}

/// Tells the observer when it is dropped.
struct AbandonOnDrop((Arc<dyn Observer>, u64));

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        let Self((observer, number)) = self;
        observer.given_up(*number);
    }
}

async fn acquire_unary(mut client: LockStub, request: v1::AcquireRequest, time_limit: Duration) -> Option<Answer> {
    to_answer(client.acquire(request_with_timeout(time_limit, request)).await, Answer::Acquire)
}

/// The stream ends once this does.
async fn acquire_over_stream(
    mut client: LockStub,
    request: v1::AcquireRequest,
    time_limit: Duration,
) -> Option<Answer> {
    let (sender, operations) = mpsc::channel(1);
    let timeout_ms = u64::try_from(time_limit.as_millis()).unwrap_or(u64::MAX);
    let operation = v1::Operation { id: 1, timeout_ms, operation: Some(Operation::Acquire(request)) };
    sender.try_send(v1::ConnectRequest { operations: vec![operation] }).ok()?;
    let mut answers = client.connect(ReceiverStream::new(operations)).await.ok()?.into_inner();
    let frame = answers.message().await.ok()??;
    drop(sender);
    frame.answers.into_iter().next()?.answer
}
