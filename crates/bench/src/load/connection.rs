//! Opens connections to the nodes that `--target` means.

use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::reaching;
use leasehold_client::{ClientOptions, Role, StatusResponse, cluster_status};
use leasehold_platform::net::{Dialer, NamedChannel};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::operation::Operation as Asked;
use leasehold_proto::v1::{ConnectRequest, ConnectResponse, Operation};
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};

use super::schedule::within;

/// A renewal of many sessions has a long answer.
const DECODE_BYTES_MAX: usize = 64 << 20;
/// Most operations in one message. The client library has the same limit.
const MESSAGE_OPERATIONS_MAX: usize = 256;
/// How often a cluster in trouble is asked whether that is over, and the time between.
const LOOKS_MAX: usize = 20;
const LOOK_EVERY: Duration = Duration::from_millis(100);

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
pub(crate) async fn addresses(options: &ClientOptions, target: Target) -> Result<Vec<String>, Failure> {
    // This is also done for all nodes. It tells a cluster without a leader from a slow one.
    let status = settled_status(options).await?;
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
async fn settled_status(options: &ClientOptions) -> Result<StatusResponse, Failure> {
    let mut looks = 0;
    loop {
        looks += 1;
        let status = match cluster_status(options).await {
            Ok(status) => status,
            Err(error) => return Err(reaching::unreached(options, error).await),
        };
        if status.trouble.is_empty() || looks == LOOKS_MAX {
            return Ok(status);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Opens one connection without TLS.
pub(crate) async fn dial(address: &str, bound: Duration) -> Result<Channel, String> {
    dial_by(&Dialer::tcp(), address, bound).await
}

/// Opens one connection.
async fn dial_by(dialer: &Dialer, address: &str, bound: Duration) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| format!("{address}: {error}"))?
        .connect_timeout(bound);
    let dialing = async { dialer.connect(&endpoint).await.map_err(|error| format!("{address}: {error}")) };
    within(bound, address, dialing).await
}

/// Opens one connection whose calls bring the token of the client, if it has one.
pub(crate) async fn dial_named(dialer: &Dialer, address: &str, bound: Duration) -> Result<NamedChannel, String> {
    let bearer = dialer.bearer(address)?;
    Ok(NamedChannel::new(dial_by(dialer, address, bound).await?, bearer))
}

pub(crate) fn client(channel: NamedChannel) -> LockServiceClient<NamedChannel> {
    LockServiceClient::new(channel).max_decoding_message_size(DECODE_BYTES_MAX)
}

/// An open `Connect` stream.
pub(crate) struct Link {
    outgoing: mpsc::UnboundedSender<ConnectRequest>,
    pub(crate) answers: tonic::Streaming<ConnectResponse>,
}

impl Link {
    pub(crate) async fn open(channel: NamedChannel, bound: Duration) -> Result<Self, String> {
        // The channel never has more than one operation of each caller.
        let (outgoing, mut requests) = mpsc::unbounded_channel();
        let messages = futures_util::stream::poll_fn(move |context| requests.poll_recv(context));
        let opening =
            async { client(channel).connect(messages).await.map_err(|status| format!("{:?}", status.code())) };
        let answers = within(bound, "the stream to open", opening).await?.into_inner();
        Ok(Self { outgoing, answers })
    }

    /// Sends all operations. If the stream has ended, the stream of answers says so.
    pub(crate) fn send(&self, asked: &mut Vec<(u64, Asked)>) {
        while !asked.is_empty() {
            let rest = asked.len().min(MESSAGE_OPERATIONS_MAX);
            let operation = |(id, operation)| Operation { id, timeout_ms: 0, operation: Some(operation) };
            let operations = asked.drain(..rest).map(operation).collect();
            let _ended = self.outgoing.send(ConnectRequest { operations });
        }
    }
}
