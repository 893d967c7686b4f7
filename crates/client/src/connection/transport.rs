//! Opens gRPC connections. No other module of the client does.

use std::task::{Poll, ready};
use std::time::Duration;

use leasehold_platform::names::ResolveError;
use leasehold_platform::net::{AuthChannel, Bearer, Diagnosis, Dialer};
use leasehold_proto::CLUSTER_HEADER;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::{ConnectRequest, ConnectResponse, Operation, StatusRequest, StatusResponse};
use prost::Message;
use tokio::sync::mpsc;
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_types::StatusExt as _;

use crate::connection::endpoint_error::{EndpointError, EndpointErrorKind};
use crate::connection::error_messages::{self, WRONG_PORT_MESSAGE, diagnose_status};
use crate::connection::grpc_channel::GrpcChannel;
use crate::runtime::with_timeout;

/// The silence after which a call with its own connection sends an HTTP/2 keepalive ping. A node that is silent for
/// this interval plus `KEEP_ALIVE_TIMEOUT` is considered dead, even if its kernel still responds.
const CALL_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A stream in use has liveness checks of its own, so its keepalive only replaces an unused connection that is dead.
const STREAM_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of a response. A page of locks with long queues can be large.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const FRAME_OPERATIONS_MAX: usize = 256;
/// The maximum size of a frame, unless it contains only one operation.
const FRAME_BYTES_MAX: usize = 256 << 10;
/// The maximum size of an operation: the node's frame limit of 1 MiB, minus room for the envelope.
pub(crate) const OPERATION_BYTES_MAX: usize = (1 << 20) - 64;

pub(crate) type RpcResult<T> = Result<tonic::Response<T>, tonic::Status>;
type StatusResult = Result<StatusResponse, EndpointError>;

/// Why a call on its own connection failed.
pub(crate) enum CallFailure {
    /// The node responded with this status.
    Status(tonic::Status),
    Endpoint(EndpointError),
}

/// The receiving side of a stream to one node.
pub(crate) struct InboundStream {
    pub(crate) responses: tonic::Streaming<ConnectResponse>,
    /// The node's cluster id, or `None` if the cluster has not been bootstrapped yet.
    pub(crate) cluster_id: Option<String>,
    /// The stream's credentials. All operations on a stream use the access token that it was opened with.
    pub(crate) bearer: Bearer,
}

/// Opens the `Connect` stream to `address` (`HOST:PORT`), which sends `operations`, batching those that are ready into
/// frames. Also returns the stream's connection.
pub(crate) async fn open_stream(
    dialer: &Dialer,
    address: &str,
    timeout: Duration,
    operations: mpsc::Receiver<Operation>,
) -> Result<(InboundStream, AuthChannel), EndpointError> {
    let bearer = dialer.bearer(address).map_err(EndpointError::unavailable)?;
    let (channel, diagnosis) = dial(dialer, address, &bearer, timeout, STREAM_KEEP_ALIVE_INTERVAL).await?;
    let opening = async {
        let mut client =
            LockServiceClient::new(GrpcChannel(channel.clone())).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let response = client.connect(batch_into_frames(operations)).await;
        let response = response.map_err(|status| diagnose_status(&status, &diagnosis))?;
        let cluster_id = response.metadata().get(CLUSTER_HEADER).and_then(|id| Some(id.to_str().ok()?.to_owned()));
        Ok((InboundStream { responses: response.into_inner(), cluster_id, bearer }, channel))
    };
    with_timeout(timeout, opening).await.unwrap_or_else(|| Err(no_response_error(timeout)))
}

/// Fetches the cluster status from the node at `address`.
pub(crate) async fn cluster_status(
    dialer: &Dialer,
    address: &str,
    request: StatusRequest,
    timeout: Duration,
) -> StatusResult {
    let bearer = dialer.bearer(address).map_err(EndpointError::unavailable)?;
    let (channel, diagnosis) = dial(dialer, address, &bearer, timeout, CALL_KEEP_ALIVE_INTERVAL).await?;
    request_status(channel, request, timeout, &diagnosis).await
}

/// Like `cluster_status`, but on an existing connection.
pub(crate) async fn status_on_channel(channel: AuthChannel, timeout: Duration) -> StatusResult {
    long_poll_status(channel, StatusRequest::default(), timeout).await
}

/// Like `status_on_channel`, but the node may wait up to `request.wait_ms` for a change before it responds.
pub(crate) async fn long_poll_status(channel: AuthChannel, request: StatusRequest, timeout: Duration) -> StatusResult {
    request_status(channel, request, timeout, &Diagnosis::default()).await
}

async fn request_status(
    channel: AuthChannel,
    request: StatusRequest,
    timeout: Duration,
    diagnosis: &Diagnosis,
) -> StatusResult {
    let timeout = timeout + Duration::from_millis(request.wait_ms.into());
    let mut client = ClusterServiceClient::new(GrpcChannel(channel));
    match with_timeout(timeout, client.status(request)).await {
        Some(Ok(response)) => Ok(response.into_inner()),
        // A node reports its status whatever its state, unless it has no room for the connection.
        Some(Err(status)) if is_not_ready(&status) => {
            Err(EndpointError::new(EndpointErrorKind::ConnectionLimit, status.message()))
        }
        Some(Err(status)) => Err(diagnose_status(&status, diagnosis)),
        None => Err(no_response_error(timeout)),
    }
}

fn is_not_ready(status: &tonic::Status) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == "NOT_READY")
}

/// Opens a dedicated connection to `address`, and runs `call` on it.
pub(crate) async fn call_on_new_connection<T, F: Future<Output = RpcResult<T>>>(
    dialer: &Dialer,
    address: &str,
    (connect_timeout, timeout): (Duration, Duration),
    call: impl Fn(GrpcChannel) -> F,
) -> Result<T, CallFailure> {
    let bearer = dialer.bearer(address).map_err(EndpointError::unavailable).map_err(CallFailure::Endpoint)?;
    let dialed = dial(dialer, address, &bearer, connect_timeout, CALL_KEEP_ALIVE_INTERVAL).await;
    let (channel, diagnosis) = dialed.map_err(CallFailure::Endpoint)?;
    let status = match with_timeout(timeout, call(GrpcChannel(channel))).await {
        Some(Ok(response)) => return Ok(response.into_inner()),
        Some(Err(status)) => status,
        None => return Err(CallFailure::Endpoint(no_response_error(timeout))),
    };
    if let Some(explained) = error_messages::explain_status(&status, &diagnosis) {
        return Err(CallFailure::Endpoint(explained));
    }
    if status.code() != Code::Unimplemented {
        return Err(CallFailure::Status(status));
    }
    // Both an older node and an unrelated gRPC service return `Unimplemented`. Only a node supports the status call.
    let is_node = cluster_status(dialer, address, StatusRequest::default(), connect_timeout).await.is_ok();
    Err(CallFailure::Endpoint(if is_node {
        EndpointError::unavailable(OLDER_VERSION_MESSAGE)
    } else {
        EndpointError::misconfigured(WRONG_PORT_MESSAGE)
    }))
}

/// Waits up to `timeout` for the first DNS lookup of a host. A call that dials only once needs this, because a lookup
/// can outlast the connect timeout: it takes 5 s longer if the first name server does not respond.
pub(crate) async fn wait_for_dns(dialer: &Dialer, address: &str, timeout: Duration) -> Result<(), EndpointError> {
    if !dialer.hosts().needs_lookup(address) {
        return Ok(());
    }
    let resolved = with_timeout(timeout, dialer.look_up(address)).await;
    let resolved = resolved.unwrap_or_else(|| Err(ResolveError::Unanswered.into()));
    resolved.map_err(|error| EndpointError::unavailable(error.to_string()))
}

fn no_response_error(timeout: Duration) -> EndpointError {
    let message = format!("connected, but no response within {timeout:?}: the process may be stopped or overloaded");
    EndpointError::new(EndpointErrorKind::NoResponse, message)
}

async fn dial(
    dialer: &Dialer,
    address: &str,
    bearer: &Bearer,
    timeout: Duration,
    keep_alive_interval: Duration,
) -> Result<(AuthChannel, Diagnosis), EndpointError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| EndpointError::unavailable(error.to_string()))?
        .connect_timeout(timeout)
        .http2_keep_alive_interval(keep_alive_interval)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let diagnosis = Diagnosis::default();
    match with_timeout(timeout, dialer.connect_diagnosed(&endpoint, &diagnosis)).await {
        Some(Ok(channel)) => Ok((AuthChannel::new(channel, bearer.clone()), diagnosis)),
        _ if dialer.hosts().is_resolving(address) => {
            Err(EndpointError::unavailable(ResolveError::Unanswered.to_string()))
        }
        Some(Err(error)) if !error_messages::is_dial_timeout(&error) => {
            Err(error_messages::explain_dial_error(&error, &diagnosis))
        }
        _ => Err(EndpointError::unavailable(error_messages::describe_dial_timeout(dialer, timeout))),
    }
}

fn batch_into_frames(mut operations: mpsc::Receiver<Operation>) -> impl futures_util::Stream<Item = ConnectRequest> {
    let mut batch = Vec::new();
    futures_util::stream::poll_fn(move |cx| {
        if batch.is_empty() && ready!(operations.poll_recv_many(cx, &mut batch, FRAME_OPERATIONS_MAX)) == 0 {
            return Poll::Ready(None);
        }
        let rest = batch.split_off(next_frame_len(&batch));
        Poll::Ready(Some(ConnectRequest { operations: std::mem::replace(&mut batch, rest) }))
    })
}

/// Returns how many of the leading operations fit in one frame. The result is at least 1.
fn next_frame_len(operations: &[Operation]) -> usize {
    let mut bytes = 0;
    let fits = |operation: &&Operation| {
        bytes += operation.encoded_len();
        bytes <= FRAME_BYTES_MAX
    };
    operations.iter().take_while(fits).count().max(1)
}

const OLDER_VERSION_MESSAGE: &str =
    "the node runs an older version of Leasehold, which does not support this call; nothing was done";

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use leasehold_proto::v1::{GetRequest, operation};

    use super::*;

    fn get_lock_op(name_bytes: usize) -> Operation {
        let request = GetRequest { name: "n".repeat(name_bytes), ..Default::default() };
        Operation { id: 1, timeout_ms: 0, operation: Some(operation::Operation::Get(request)) }
    }

    #[tokio::test]
    async fn frames_do_not_exceed_node_size_limit() {
        let (send, receive) = mpsc::channel(1_000);
        let sizes = [100, FRAME_BYTES_MAX, 100, 100, OPERATION_BYTES_MAX - 100, 10];
        for size in sizes.into_iter().chain([4_000; 300]) {
            send.try_send(get_lock_op(size)).unwrap();
        }
        drop(send);
        let frames: Vec<_> = batch_into_frames(receive).collect().await;
        assert!(frames.iter().all(|frame| frame.encoded_len() <= 1 << 20));
        let counts: Vec<_> = frames.iter().map(|frame| frame.operations.len()).collect();
        assert_eq!((counts.iter().sum::<usize>(), &counts[..5]), (306, &[1, 1, 2, 1, 66][..]));
    }
}
