//! Opens connections to the nodes that `--target` means.

use std::time::Duration;

use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_client::{ClientOptions, Role, StatusResponse, cluster_status};
use leasehold_platform::net::{AuthChannel, Dialer};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::operation::Operation as Asked;
use leasehold_proto::v1::{ConnectRequest, ConnectResponse, Operation};
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};

use super::schedule::with_timeout;

/// A renewal of many sessions has a long answer.
const DECODE_BYTES_MAX: usize = 64 << 20;
/// Most operations in one message. The client library has the same limit.
const MESSAGE_OPERATIONS_MAX: usize = 256;
/// How often a cluster in trouble is asked whether that is over, and the time between.
const STATUS_POLLS_MAX: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The nodes to connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Target {
    /// The endpoints, in turn.
    All,
    /// The leader, whichever node that is.
    Leader,
    /// The followers, in turn.
    Follower,
}

/// Asks the cluster for the addresses that `target` means. There is at least one.
pub(crate) async fn target_addresses(options: &ClientOptions, target: Target) -> Result<Vec<String>, Failure> {
    // This is also done for all nodes. It tells a cluster without a leader from a slow one.
    let status = wait_for_healthy_status(options).await?;
    if !status.trouble.is_empty() {
        let problem = format!("unavailable: {}; nothing was measured", status.trouble);
        return Err(Failure::new(Exit::Unavailable, problem));
    }
    let role = match target {
        Target::All => return Ok(options.endpoints.clone()),
        Target::Leader => Role::Leader,
        Target::Follower => Role::Follower,
    };
    let nodes = status.nodes.iter().filter(|node| node.up && node.role() == role);
    let addresses: Vec<String> = nodes.map(|node| node.address.clone()).collect();
    if addresses.is_empty() {
        return Err(Failure::new(
            Exit::Unavailable,
            "unavailable: no reachable node has the role selected by --target",
        ));
    }
    Ok(addresses)
}

/// The status of the cluster, without trouble if that ends soon: each election is some, and a node that has just
/// joined says for a moment that no cluster is formed.
async fn wait_for_healthy_status(options: &ClientOptions) -> Result<StatusResponse, Failure> {
    let mut polls = 0;
    loop {
        polls += 1;
        let status = match cluster_status(options).await {
            Ok(status) => status,
            Err(error) => return Err(connectivity::diagnose_error(options, error).await),
        };
        if status.trouble.is_empty() || polls == STATUS_POLLS_MAX {
            return Ok(status);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Opens one connection without TLS.
pub(crate) async fn dial(address: &str, timeout: Duration) -> Result<Channel, String> {
    dial_with(&Dialer::tcp(), address, timeout).await
}

/// Opens one connection.
async fn dial_with(dialer: &Dialer, address: &str, timeout: Duration) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| format!("{address}: {error}"))?
        .connect_timeout(timeout);
    let dialing = async { dialer.connect(&endpoint).await.map_err(|error| format!("{address}: {error}")) };
    with_timeout(timeout, address, dialing).await
}

/// Opens one connection whose calls bring the token of the client, if it has one.
pub(crate) async fn dial_authenticated(
    dialer: &Dialer,
    address: &str,
    timeout: Duration,
) -> Result<AuthChannel, String> {
    let bearer = dialer.bearer(address)?;
    Ok(AuthChannel::new(dial_with(dialer, address, timeout).await?, bearer))
}

pub(crate) fn lock_service_client(channel: AuthChannel) -> LockServiceClient<AuthChannel> {
    LockServiceClient::new(channel).max_decoding_message_size(DECODE_BYTES_MAX)
}

/// An open `Connect` stream.
pub(crate) struct OperationStream {
    outgoing: mpsc::UnboundedSender<ConnectRequest>,
    pub(crate) responses: tonic::Streaming<ConnectResponse>,
}

impl OperationStream {
    pub(crate) async fn open(channel: AuthChannel, timeout: Duration) -> Result<Self, String> {
        // The channel never has more than one operation of each caller.
        let (outgoing, mut requests) = mpsc::unbounded_channel();
        let messages = futures_util::stream::poll_fn(move |context| requests.poll_recv(context));
        let opening = async {
            lock_service_client(channel).connect(messages).await.map_err(|status| format!("{:?}", status.code()))
        };
        let responses = with_timeout(timeout, "the stream to open", opening).await?.into_inner();
        Ok(Self { outgoing, responses })
    }

    /// Sends all operations. If the stream has ended, the stream of answers says so.
    pub(crate) fn send(&self, pending: &mut Vec<(u64, Asked)>) {
        while !pending.is_empty() {
            let batch_len = pending.len().min(MESSAGE_OPERATIONS_MAX);
            let operation = |(id, operation)| Operation { id, timeout_ms: 0, operation: Some(operation) };
            let operations = pending.drain(..batch_len).map(operation).collect();
            let _closed = self.outgoing.send(ConnectRequest { operations });
        }
    }
}
