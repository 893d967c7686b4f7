//! Opens connections to the nodes selected by `--target`.

use std::time::Duration;

use leasehold_client::{ClientOptions, Role, StatusResponse, cluster_status};
use leasehold_command_connection::connectivity;
use leasehold_command_io::exit::Failure;
use leasehold_platform::net::{AuthChannel, Dialer};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_proto::v1::{ConnectRequest, ConnectResponse, Operation};
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};

use super::schedule::with_timeout;

/// Maximum size of a response message. Large enough for the response to a renewal of many sessions.
const DECODE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of operations per message. The client library uses the same limit.
const MESSAGE_OPERATIONS_MAX: usize = 256;
/// Maximum number of status polls while waiting for an unhealthy cluster to recover.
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

/// Queries the cluster for the addresses selected by `target`. The result is never empty.
pub(crate) async fn target_addresses(options: &ClientOptions, target: Target) -> Result<Vec<String>, Failure> {
    // Fetch the status even for `Target::All`, to distinguish a leaderless cluster from a slow one.
    let status = wait_for_healthy_status(options).await?;
    if !status.trouble.is_empty() {
        return Err(Failure::unavailable(format!("{}; nothing was measured", status.trouble)));
    }
    let role = match target {
        Target::All => return Ok(options.endpoints.clone()),
        Target::Leader => Role::Leader,
        Target::Follower => Role::Follower,
    };
    let nodes = status.nodes.iter().filter(|node| node.up && node.role() == role);
    let addresses: Vec<String> = nodes.map(|node| node.address.clone()).collect();
    if addresses.is_empty() {
        return Err(Failure::unavailable("no reachable node has the role selected by --target"));
    }
    Ok(addresses)
}

/// Returns the cluster status, waiting briefly for it to become healthy. The status is unhealthy during every election,
/// and a node that has just joined briefly reports that no cluster has formed.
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

/// Opens a plaintext connection.
pub(crate) async fn dial_plaintext(address: &str, timeout: Duration) -> Result<Channel, String> {
    dial_channel(&Dialer::tcp(), address, timeout).await
}

pub(crate) async fn dial_channel(dialer: &Dialer, address: &str, timeout: Duration) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| format!("{address}: {error}"))?
        .connect_timeout(timeout);
    let dialing = async { dialer.connect(&endpoint).await.map_err(|error| format!("{address}: {error}")) };
    with_timeout(timeout, address, dialing).await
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
        // Unbounded is safe here: the channel holds at most one operation per client.
        let (outgoing, mut requests) = mpsc::unbounded_channel();
        let messages = futures_util::stream::poll_fn(move |context| requests.poll_recv(context));
        let opening = async {
            lock_service_client(channel).connect(messages).await.map_err(|status| format!("{:?}", status.code()))
        };
        let responses = with_timeout(timeout, "the stream to open", opening).await?.into_inner();
        Ok(Self { outgoing, responses })
    }

    /// Sends all pending operations. If the stream has closed, the error surfaces on the response stream.
    pub(crate) fn send(&self, pending: &mut Vec<(u64, OperationKind)>) {
        while !pending.is_empty() {
            let batch_len = pending.len().min(MESSAGE_OPERATIONS_MAX);
            let operation = |(id, operation)| Operation { id, timeout_ms: 0, operation: Some(operation) };
            let operations = pending.drain(..batch_len).map(operation).collect();
            let _closed = self.outgoing.send(ConnectRequest { operations });
        }
    }
}
