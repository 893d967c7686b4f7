//! Opens connections. No other module of the client does.

use std::task::{Poll, ready};
use std::time::Duration;

use leasehold_platform::names::ResolveError;
use leasehold_platform::net::{Bearer, Dialer, NamedChannel, says_only_tls, says_refused};
use leasehold_proto::CLUSTER_HEADER;
use leasehold_proto::v1::ConnectResponse;
use leasehold_proto::v1::Operation;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::{ConnectRequest, StatusRequest, StatusResponse};
use prost::Message;
use tokio::sync::mpsc;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::runtime::within;

/// A peer that is silent for these two together is gone, even if its kernel still answers.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// A page of locks with long queues is large.
const DECODE_BYTES_MAX: usize = 64 << 20;
/// The most operations in one frame.
const FRAME_OPERATIONS_MAX: usize = 256;
/// The most bytes in one frame, unless it has a single operation.
const FRAME_BYTES: usize = 256 << 10;
/// The longest operation. A node takes frames of 1 MiB, and the rest is for what is around the operation.
pub(crate) const OPERATION_BYTES_MAX: usize = (1 << 20) - 64;

/// The answers of one node to operations on its stream.
pub(crate) struct Inbound {
    pub(crate) answers: tonic::Streaming<ConnectResponse>,
    /// The cluster that the node belongs to. None: it was not founded yet, or the node is of an older build.
    pub(crate) cluster: Option<String>,
    /// Who asks. All operations of a stream have the token with which it was opened.
    pub(crate) bearer: Bearer,
}

/// Opens the `Connect` stream to `address` (`HOST:PORT`). It sends what comes out of `operations`, with as many to a
/// frame as are there. The channel is the connection of the stream. An error says in words what failed.
pub(crate) async fn open(
    dialer: &Dialer,
    address: &str,
    bound: Duration,
    operations: mpsc::Receiver<Operation>,
) -> Result<(Inbound, NamedChannel), String> {
    let bearer = dialer.bearer(address)?;
    let channel = dial_within(dialer, address, &bearer, bound).await?;
    let opening = async {
        let mut client = LockServiceClient::new(channel.clone()).max_decoding_message_size(DECODE_BYTES_MAX);
        let answers = client.connect(frames(operations)).await.map_err(|status| status_text(&status))?;
        // A web server answers, too.
        let kind = answers.metadata().get("content-type").map(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        if kind != Some(true) {
            return Err(WRONG_PORT.to_owned());
        }
        let cluster =
            answers.metadata().get(CLUSTER_HEADER).and_then(|cluster| Some(cluster.to_str().ok()?.to_owned()));
        Ok((Inbound { answers: answers.into_inner(), cluster, bearer }, channel))
    };
    within(bound, opening).await.unwrap_or_else(|| Err(silent_for(bound)))
}

/// Asks the node at `address` for the state of its cluster.
pub(crate) async fn cluster_status(dialer: &Dialer, address: &str, bound: Duration) -> Result<StatusResponse, String> {
    status_over(dial_within(dialer, address, &dialer.bearer(address)?, bound).await?, bound).await
}

/// Does the same on a connection that is there.
pub(crate) async fn status_over(channel: NamedChannel, bound: Duration) -> Result<StatusResponse, String> {
    changed_status(channel, StatusRequest::default(), bound).await
}

/// Does the same, and the node may wait for a change before it answers, as the request says.
pub(crate) async fn changed_status(
    channel: NamedChannel,
    request: StatusRequest,
    bound: Duration,
) -> Result<StatusResponse, String> {
    let bound = bound + Duration::from_millis(request.wait_ms.into());
    let mut client = ClusterServiceClient::new(channel);
    let asking = async {
        let answer = client.status(request).await.map_err(|status| status_text(&status))?;
        Ok(answer.into_inner())
    };
    within(bound, asking).await.unwrap_or_else(|| Err(silent_for(bound)))
}

/// Asks the node at `address` something on a connection of its own. `ask` makes the call.
pub(crate) async fn ask_alone<T, F>(
    dialer: &Dialer,
    address: &str,
    (connect_bound, bound): (Duration, Duration),
    ask: impl Fn(NamedChannel) -> F,
) -> Result<T, tonic::Status>
where
    F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let dialing = async { dial_within(dialer, address, &dialer.bearer(address)?, connect_bound).await };
    let channel = dialing.await.map_err(tonic::Status::unavailable)?;
    match within(bound, ask(channel)).await {
        Some(Err(status)) if says_only_tls(&status) => Err(tonic::Status::unavailable(NEEDS_TLS)),
        Some(Err(status)) if is_wrong_port(&status) => {
            // A node of an older build answers like another gRPC service, but it knows the call for the status.
            let is_node = cluster_status(dialer, address, connect_bound).await.is_ok();
            Err(tonic::Status::unavailable(if is_node { OLDER_BUILD } else { WRONG_PORT }))
        }
        Some(answer) => answer.map(tonic::Response::into_inner),
        None => Err(tonic::Status::deadline_exceeded(silent_for(bound))),
    }
}

async fn dial_within(dialer: &Dialer, address: &str, bearer: &Bearer, bound: Duration) -> Result<NamedChannel, String> {
    let dialing = within(bound, dial(dialer, address, bound)).await;
    let channel = dialing.unwrap_or_else(|| {
        Err(format!("connection timed out after {bound:?}: is the host down, or is a firewall blocking the port?"))
    });
    Ok(NamedChannel::new(channel?, bearer.clone()))
}

fn silent_for(bound: Duration) -> String {
    format!("connected, but no response within {bound:?}: is the process stopped or overloaded?")
}

async fn dial(dialer: &Dialer, address: &str, bound: Duration) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| error.to_string())?
        .connect_timeout(bound)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    dialer.connect(&endpoint).await.map_err(|error| with_causes(&error))
}

fn frames(mut operations: mpsc::Receiver<Operation>) -> impl futures_util::Stream<Item = ConnectRequest> {
    let mut batch = Vec::new();
    futures_util::stream::poll_fn(move |cx| {
        if batch.is_empty() && ready!(operations.poll_recv_many(cx, &mut batch, FRAME_OPERATIONS_MAX)) == 0 {
            return Poll::Ready(None);
        }
        let rest = batch.split_off(fitting(&batch));
        Poll::Ready(Some(ConnectRequest { operations: std::mem::replace(&mut batch, rest) }))
    })
}

/// Returns how many of these operations go into one frame.
fn fitting(operations: &[Operation]) -> usize {
    let mut bytes = 0;
    let fits = |operation: &&Operation| {
        bytes += operation.encoded_len();
        bytes <= FRAME_BYTES
    };
    operations.iter().take_while(fits).count().max(1)
}

/// Another program listens there. Waiting does not change that.
pub(crate) const WRONG_PORT: &str = "not a Leasehold client port: use the node's --listen address (port 7400 by default), not its peer, HTTP or Redis address";

/// The node says so, and a client without TLS cannot go on.
pub(crate) const NEEDS_TLS: &str = "the node requires TLS: specify the cluster's secret (--secret-file, LEASEHOLD_SECRET_FILE) or CA certificate (--tls-ca, LEASEHOLD_TLS_CA)";

const OLDER_BUILD: &str =
    "the node runs an older version of Leasehold, which does not support this call; nothing was done";

/// Returns whether something else than a node has answered. Another gRPC service does not know the call. If the peer
/// speaks no HTTP/2, the HTTP/2 library reports it in these words.
fn is_wrong_port(status: &tonic::Status) -> bool {
    status.code() == Code::Unimplemented || status.message().ends_with("h2 protocol error: http2 error")
}

pub(crate) fn status_text(status: &tonic::Status) -> String {
    if says_only_tls(status) {
        NEEDS_TLS.to_owned()
    } else if is_wrong_port(status) {
        WRONG_PORT.to_owned()
    } else {
        format!("{:?}: {}", status.code(), status.message())
    }
}

/// Returns the causes of an error in words. The text of tonic itself is only "transport error", and the last cause says
/// most.
fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    if says_refused(error) {
        return "connection refused".to_owned();
    }
    if let Some(why) = ResolveError::find(error) {
        return why.to_string();
    }
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut told: Vec<String> = Vec::new();
    for text in causes.map(ToString::to_string).filter(|text| text != "transport error") {
        // An outer text often ends with the inner one.
        if !told.iter().any(|before| before.contains(&text)) {
            told.push(text);
        }
    }
    if told.is_empty() { error.to_string() } else { told.join(": ") }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use leasehold_proto::v1::{GetRequest, operation};

    use super::*;

    fn get(name_bytes: usize) -> Operation {
        let get = GetRequest { name: "n".repeat(name_bytes), ..Default::default() };
        Operation { id: 1, timeout_ms: 0, operation: Some(operation::Operation::Get(get)) }
    }

    #[tokio::test]
    async fn a_frame_is_never_longer_than_a_node_takes() {
        let (send, receive) = mpsc::channel(1_000);
        let sizes = [100, FRAME_BYTES, 100, 100, OPERATION_BYTES_MAX - 100, 10];
        for size in sizes.into_iter().chain([4_000; 300]) {
            send.try_send(get(size)).unwrap();
        }
        drop(send);
        let frames: Vec<_> = frames(receive).collect().await;
        assert!(frames.iter().all(|frame| frame.encoded_len() <= 1 << 20));
        let counts: Vec<_> = frames.iter().map(|frame| frame.operations.len()).collect();
        assert_eq!((counts.iter().sum::<usize>(), &counts[..5]), (306, &[1, 1, 2, 1, 66][..]));
    }
}
