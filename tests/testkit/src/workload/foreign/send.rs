//! One send of an acquire, and what becomes of it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_client::Observer;
use leasehold_platform::net::NamedChannel;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::instance::{Instance, told, within};
use crate::clock::Moment;

type Client = v1::lock_service_client::LockServiceClient<NamedChannel>;

/// What becomes of it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fate {
    /// Its answer is waited for.
    Heard,
    /// It is dropped after this: the call is cancelled, or the whole stream ends.
    Dropped(Duration),
    /// Its node knows that nobody waits longer than this.
    TimedOut(Duration),
    /// What it is answered is never read.
    Lost,
}

/// How one is sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Send {
    pub(super) node: usize,
    /// By a stream of its own, not by a unary call.
    pub(super) by_stream: bool,
    /// On a connection of its own, which ends with it.
    pub(super) alone: bool,
    pub(super) fate: Fate,
}

impl Instance {
    /// Sends an acquire and waits for its answer, of which None is known where it has another fate. Dropped, it is
    /// cancelled. `first` is when the first of its sends went out.
    pub(super) async fn acquire(
        self: Arc<Self>,
        send: Send,
        request: v1::AcquireRequest,
        first: Arc<OnceLock<Moment>>,
    ) -> Option<v1::AcquireResponse> {
        let client = self.connections.to(send.node, send.alone).await?;
        first.get_or_init(Moment::now);
        let number = self.observer.as_ref().map(|observer| observer.sent(&Operation::Acquire(request.clone())));
        // However this ends, nobody listens after it.
        let _listening = self.observer.clone().zip(number).map(Listening);
        let most = match send.fate {
            Fate::TimedOut(after) => after,
            _ => Duration::from_millis(request.wait_ms.unwrap_or(0)) + Duration::from_secs(3),
        };
        let asking = async {
            if send.by_stream { by_stream(client, request, most).await } else { by_call(client, request, most).await }
        };
        let answer = match send.fate {
            Fate::Dropped(after) => timeout(after, asking).await.ok()?,
            _ => timeout(most, asking).await.ok().flatten(),
        };
        if matches!(send.fate, Fate::Lost) {
            return None;
        }
        let Some(answer) = answer else {
            self.connections.forget(send.node);
            return None;
        };
        self.heard(send.node, number, &answer);
        match answer {
            Answer::Acquire(response) => Some(response),
            _ => None,
        }
    }
}

/// Tells the observer when it is dropped.
struct Listening((Arc<dyn Observer>, u64));

impl Drop for Listening {
    fn drop(&mut self) {
        let Self((observer, number)) = self;
        observer.given_up(*number);
    }
}

async fn by_call(mut client: Client, request: v1::AcquireRequest, most: Duration) -> Option<Answer> {
    told(client.acquire(within(most, request)).await, Answer::Acquire)
}

/// The stream ends once this does.
async fn by_stream(mut client: Client, request: v1::AcquireRequest, most: Duration) -> Option<Answer> {
    let (sender, operations) = mpsc::channel(1);
    let timeout_ms = u64::try_from(most.as_millis()).unwrap_or(u64::MAX);
    let operation = v1::Operation { id: 1, timeout_ms, operation: Some(Operation::Acquire(request)) };
    sender.try_send(v1::ConnectRequest { operations: vec![operation] }).ok()?;
    let mut answers = client.connect(ReceiverStream::new(operations)).await.ok()?.into_inner();
    let frame = answers.message().await.ok()??;
    drop(sender);
    frame.answers.into_iter().next()?.answer
}
