//! The task that serves one stream. It reads and writes the messages.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::FutureExt;
use futures_util::stream::{Stream, StreamExt};
use leasehold_proto::v1;
use prost::Message;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::adapter::StreamAdapter;
use crate::accept::call_limits::{CallPermit, REQUEST_BYTES_MAX};
use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::error::{CallError, status};
use crate::multiplexer::{Adapter, Multiplexer, Results};

/// Maximum number of operations per client message. The smallest operation is a hundred times larger in memory than on
/// the wire.
const MESSAGE_OPERATIONS_MAX: usize = 16_384;

pub(super) async fn serve(
    calls: Arc<Calls>,
    client: ClientContext,
    permit: CallPermit,
    requests: impl Stream<Item = Result<v1::ConnectRequest, Status>> + Unpin,
    sender: mpsc::Sender<Result<v1::ConnectResponse, Status>>,
    stop: CancellationToken,
) {
    let (mut adapter, mut multiplexer) = (StreamAdapter::new(&calls), Multiplexer::new(calls, client));
    let mut requests = requests.fuse();
    run(&mut multiplexer, &mut adapter, &mut requests, sender, stop).await;
    drop(permit);
    let unread = std::iter::from_fn(move || requests.next().now_or_never()??.ok()).flat_map(|it| it.operations);
    let unread_max = MESSAGE_OPERATIONS_MAX - multiplexer.queued_count();
    multiplexer.finish(adapter, unread.take(unread_max)).await;
}

/// Returns when the stream fails, or when it is no longer read and its last response is sent.
async fn run(
    multiplexer: &mut Multiplexer<StreamAdapter>,
    adapter: &mut StreamAdapter,
    mut requests: impl Stream<Item = Result<v1::ConnectRequest, Status>> + Unpin,
    sender: mpsc::Sender<Result<v1::ConnectResponse, Status>>,
    stop: CancellationToken,
) {
    let mut disconnected = pin!(sender.closed());
    let mut stopped = pin!(stop.cancelled());
    let mut is_reading = true;
    while is_reading || !multiplexer.is_idle() || adapter.has_unsent() || !adapter.watches.is_empty() {
        multiplexer.start_queued(adapter, usize::MAX);
        let can_read = is_reading && multiplexer.can_read(adapter);
        tokio::select! {
            biased;
            () = &mut disconnected => return,
            permit = sender.reserve(), if adapter.has_unsent() => match permit {
                Ok(permit) => permit.send(Ok(adapter.next_message(multiplexer.calls.context.is_leader()))),
                Err(_) => return,
            },
            results = multiplexer.wait_for_results(), if !multiplexer.is_idle() => {
                let is_future = matches!(results, Results::Future { .. });
                multiplexer.respond(adapter, results);
                if is_future {
                    multiplexer.respond_to_finished_futures(adapter);
                }
            }
            () = adapter.watches.wait_for_update(), if adapter.watches.should_poll() => {}
            request = requests.next(), if can_read => match request {
                Some(Ok(request)) => {
                    if let Err(error) = enqueue_operations(multiplexer, adapter, request) {
                        let _unread = sender.try_send(Err(status::to_status(&error)));
                        return;
                    }
                }
                Some(Err(error)) => {
                    // The connection failed or the message could not be decoded. Returning cancels the stream's
                    // operations.
                    let _unread = sender.try_send(Err(error));
                    return;
                }
                None => is_reading = false,
            },
            () = &mut stopped, if is_reading => is_reading = false,
        }
    }
}

/// Queues the operations of a message. An error ends the stream.
fn enqueue_operations(
    multiplexer: &mut Multiplexer<StreamAdapter>,
    adapter: &mut StreamAdapter,
    request: v1::ConnectRequest,
) -> Result<(), CallError> {
    let count = request.operations.len();
    if count > MESSAGE_OPERATIONS_MAX {
        let problem = format!("{count} in one message, but the limit is {MESSAGE_OPERATIONS_MAX}");
        return Err(CallError::invalid("operations", problem));
    }
    let bytes = request.encoded_len();
    if bytes <= REQUEST_BYTES_MAX {
        multiplexer.enqueue(request.operations);
    } else {
        // Reject only this message's operations, so that the stream's other operations and waits continue.
        let problem = format!("the message is {bytes} bytes, but the limit is {REQUEST_BYTES_MAX}");
        adapter.reject_all(&request.operations, &CallError::invalid("operations", problem));
    }
    Ok(())
}
