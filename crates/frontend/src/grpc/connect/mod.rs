//! The bidirectional `Connect` stream. Clients send operations, and responses are batched and sent in completion order.
//!
//! Each stream is served by its own task ([`stream`]), not by the response body, so that operations make progress while
//! the client is not reading. The task drives a [`crate::multiplexer`], for which [`adapter`] translates.
//!
//! Limits per stream:
//!
//! - **Short operations and unsent responses**: at the limit, the task stops reading the stream.
//! - **Waiting acquires** are counted separately and rejected at their limit, so that renewals still get through.
//! - **Large unread responses** are replaced by errors at their limit ([`response_queue`]).
//! - **Watches** share a small buffer of unsent messages, which are sent after the responses ([`watches`]).

mod adapter;
mod operations;
mod response_queue;
mod stream;
mod watches;

use std::sync::Arc;

use futures_util::stream::Stream;
use leasehold_consensus::runtime;
use leasehold_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::accept::call_limits::CallPermit;
use crate::auth::ClientContext;
use crate::calls::Calls;

/// Capacity of the channel from the stream task to the connection.
const QUEUED_MESSAGES_MAX: usize = 1;

pub(crate) type ResponseStream = ReceiverStream<Result<v1::ConnectResponse, Status>>;

/// Spawns a task that serves one stream until it ends, fails, or `stop` is canceled. The task holds the permit until
/// then.
pub(crate) fn serve_stream(
    calls: Arc<Calls>,
    requests: impl Stream<Item = Result<v1::ConnectRequest, Status>> + Send + Unpin + 'static,
    client: ClientContext,
    permit: CallPermit,
    stop: CancellationToken,
) -> ResponseStream {
    let (sender, responses) = mpsc::channel(QUEUED_MESSAGES_MAX);
    runtime::spawn(stream::serve(calls, client, permit, requests, sender, stop));
    ReceiverStream::new(responses)
}
