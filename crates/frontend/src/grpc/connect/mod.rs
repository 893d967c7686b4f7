//! The bidirectional stream `Connect`: operations come in, and answers go out as they finish, many in a message.
//!
//! One task serves one stream ([`stream`]). It goes on with its operations while the client does not read, so it is not
//! the response body itself.
//!
//! What bounds a stream:
//!
//! - **Short operations and unsent answers**: beyond their bound, the stream is not read.
//! - **Waiting acquires** are counted apart, and refused beyond their bound. So renewals still get through.
//! - **Long answers** that the client does not read: beyond their bound, an error takes their place ([`answers`]).
//! - **Watches** have a few unsent messages in all, behind the answers ([`watches`]).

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

use self::stream::StreamTask;
use crate::accept::call_limits::CallPermit;
use crate::auth::ClientContext;
use crate::calls::CallHandler;

/// Messages between the task and the connection.
const QUEUED_MESSAGES_MAX: usize = 1;

/// What goes back to the client.
pub(crate) type ResponseStream = ReceiverStream<Result<v1::ConnectResponse, Status>>;

/// Serves one stream until it ends, breaks, or `stop`. The permit is free again after that.
pub(crate) fn serve_stream<R>(
    calls: Arc<CallHandler>,
    requests: R,
    caller: ClientContext,
    permit: CallPermit,
    stop: CancellationToken,
) -> ResponseStream
where
    R: Stream<Item = Result<v1::ConnectRequest, Status>> + Send + Unpin + 'static,
{
    let (sender, responses) = mpsc::channel(QUEUED_MESSAGES_MAX);
    runtime::spawn(async move {
        let mut task = StreamTask::new(calls, caller, permit);
        task.run(requests, sender, stop).await;
        task.drain_submissions().await;
    });
    ReceiverStream::new(responses)
}
