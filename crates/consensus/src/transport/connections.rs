//! Connections to peers. No other module opens any.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::{self, Dialer, is_connection_refused};
use leasehold_proto::peer as pb;
use leasehold_proto::peer::peer_client::PeerClient;
use leasehold_state_machine::ClusterId;
use parking_lot::Mutex;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::storage::identity::IdentityFile;
use crate::transport::address_book::AddressBook;
use crate::transport::links::Links;
use crate::transport::peer_clocks::PeerClocks;
use crate::types::Member;
use crate::types::clock::Clock;
use crate::types::timing::{ROUND_TRIP_MAX, Timing};

/// The largest message between peers. It is larger than the largest batch of entries.
pub(crate) const PEER_MESSAGE_BYTES_MAX: usize = 32 << 20;
/// TCP and TLS at the longest round trip. On a faster network, a call times out first and replaces the connection.
const CONNECT_TIMEOUT: Duration = ROUND_TRIP_MAX.saturating_mul(4);
/// On a fast network, a node that does not respond within this time counts as unreachable.
const IDENTIFY_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) const CLUSTER_HEADER: &str = "leasehold-cluster";
pub(crate) const FROM_HEADER: &str = "leasehold-from";
pub(crate) const TO_HEADER: &str = "leasehold-to";
/// Where peers reach the sender.
pub(crate) const ADDRESS_HEADER: &str = "leasehold-address";

/// On a stream of appends: they are heartbeats, whose answers say nothing of the log. See `heartbeats`.
pub(crate) const HEARTBEATS_HEADER: &str = "leasehold-heartbeats";

/// What a connection is for. A snapshot must not hold up appends, and neither of them a vote or a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionPurpose {
    Append,
    /// Heartbeats, votes, read indexes, status.
    Control,
    Snapshot,
    Forward,
    /// Word to the nodes of a lost cluster, whose addresses this cluster may use again.
    Retire,
}

/// One end of a peer message: a node and the name of its data folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerId {
    pub(crate) node: u64,
    pub(crate) incarnation: u64,
}

impl PeerId {
    pub(crate) fn to_header(self) -> MetadataValue<Ascii> {
        let text = format!("{}-{:016x}", self.node, self.incarnation);
        text.parse().expect("digits and a dash are ASCII")
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (node, incarnation) = text.split_once('-')?;
        Some(Self { node: node.parse().ok()?, incarnation: u64::from_str_radix(incarnation, 16).ok()? })
    }
}

/// Keeps one connection per peer and purpose.
pub(crate) struct Transport {
    pub(crate) address_book: AddressBook,
    pub(crate) timing: Arc<Timing>,
    pub(crate) links: Links,
    pub(crate) clocks: PeerClocks,
    identity: Arc<IdentityFile>,
    dialer: Dialer,
    channels: Mutex<BTreeMap<(String, ConnectionPurpose), Channel>>,
}

pub(crate) type Client = PeerClient<Channel>;

impl Transport {
    pub(crate) fn new(
        identity: Arc<IdentityFile>,
        dialer: Dialer,
        address_book: AddressBook,
        timing: Timing,
        clock: Clock,
    ) -> Arc<Self> {
        let (timing, links, clocks) = (Arc::new(timing), Links::default(), PeerClocks::new(clock));
        Arc::new(Self { address_book, timing, links, clocks, identity, dialer, channels: Mutex::default() })
    }

    /// Whether this node takes TLS: `none`, `optional` or `required`.
    pub(crate) fn encryption(&self) -> &'static str {
        self.dialer.encryption()
    }

    /// Where the names of peers lead.
    pub(crate) fn known_hosts(&self) -> BTreeMap<String, BTreeSet<IpAddr>> {
        self.dialer.hosts().known()
    }

    /// What this node proves itself with, and whom it trusts.
    pub(crate) fn secrets(&self) -> Vec<String> {
        self.dialer.present_secrets()
    }

    /// A client of a member, wherever it is now.
    pub(crate) fn member_client(&self, id: u64, member: &Member, purpose: ConnectionPurpose) -> Result<Client, Status> {
        self.client(&self.address_book.address(id, member), purpose)
    }

    /// A client of the peer at `address`; connects when first used.
    pub(crate) fn client(&self, address: &str, purpose: ConnectionPurpose) -> Result<Client, Status> {
        let mut channels = self.channels.lock();
        let key = (address.to_owned(), purpose);
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let channel = self.connect(address)?;
                channels.insert(key, channel.clone());
                channel
            }
        };
        let client = PeerClient::new(channel);
        Ok(client.max_decoding_message_size(PEER_MESSAGE_BYTES_MAX).max_encoding_message_size(PEER_MESSAGE_BYTES_MAX))
    }

    /// Drops a connection that stopped answering. The next call then makes a new one instead of waiting for TCP.
    pub(crate) fn drop_connection(&self, address: &str, purpose: ConnectionPurpose) {
        self.channels.lock().remove(&(address.to_owned(), purpose));
    }

    /// Drops all connections to an address, because another node than expected answers there. They would last as long
    /// as that node does, even if the name in the address leads to the right one by now.
    pub(crate) fn drop_connections_to(&self, address: &str) {
        self.channels.lock().retain(|(connected, _), _| connected != address);
    }

    /// Asks who answers at an address.
    pub(crate) async fn identify(&self, address: &str) -> Result<pb::IdentifyResponse, Status> {
        let mut client = self.client(address, ConnectionPurpose::Control)?;
        let timeout = self.timing.call_timeout(IDENTIFY_TIMEOUT);
        match tokio::time::timeout(timeout, client.identify(self.with_sender(pb::IdentifyRequest {}))).await {
            Ok(response) => Ok(response?.into_inner()),
            Err(_) => {
                self.drop_connection(address, ConnectionPurpose::Control);
                Err(Status::deadline_exceeded("timed out waiting for a response"))
            }
        }
    }

    /// Whether this member answers at an address, with the data folder by which it is known.
    pub(crate) async fn is_member_at(&self, address: &str, id: u64, member: &Member) -> bool {
        self.verify_member_at(address, id, member).await.is_ok()
    }

    /// The same. Returns where its clients reach it, or why it does not answer.
    pub(super) async fn verify_member_at(&self, address: &str, id: u64, member: &Member) -> Result<String, String> {
        let response = self.identify(address).await.map_err(|status| match status.source() {
            Some(cause) => net::root_cause(cause),
            None => status.message().to_owned(),
        })?;
        if response.node_id == id && response.incarnation == member.incarnation {
            return Ok(response.address);
        }
        self.drop_connections_to(address);
        Err("the peer at this address has a different node ID or data directory than expected".to_owned())
    }

    /// Whether the host refuses the connection because no process listens there. Neither silence nor a connection says
    /// anything.
    pub(crate) async fn is_connection_refused(&self, address: &str, probes_max: u32) -> bool {
        let Ok(endpoint) = Endpoint::from_shared(format!("http://{address}")) else { return false };
        let endpoint = endpoint.connect_timeout(PROBE_TIMEOUT + 2 * self.timing.round_trip());
        for _ in 0..probes_max {
            match self.dialer.connect(&endpoint).await {
                Err(error) if is_connection_refused(&error) => return true,
                _ => tokio::time::sleep(PROBE_INTERVAL).await,
            }
        }
        false
    }

    /// A request that names the cluster and both ends.
    pub(crate) fn request<T>(&self, target: u64, member: &Member, message: T) -> Request<T> {
        let mut request = self.with_sender(message);
        let to = PeerId { node: target, incarnation: member.incarnation };
        request.metadata_mut().insert(TO_HEADER, to.to_header());
        request
    }

    /// A request that names the cluster and the sender, with its address.
    pub(crate) fn with_sender<T>(&self, message: T) -> Request<T> {
        let identity = self.identity.get();
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        let from = PeerId { node: identity.node_id, incarnation: identity.incarnation };
        metadata.insert(FROM_HEADER, from.to_header());
        // A name that is not ASCII does not fit a header. Peers then know the address from their settings only.
        if let Ok(address) = self.address_book.own_address.parse() {
            metadata.insert(ADDRESS_HEADER, address);
        }
        if let Some(cluster) = identity.cluster {
            metadata.insert(CLUSTER_HEADER, cluster.to_string().parse().expect("hexadecimal digits are ASCII"));
        }
        request
    }

    fn connect(&self, address: &str) -> Result<Channel, Status> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| Status::invalid_argument(format!("peer address {address}: {error}")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(8 << 20)
            .initial_connection_window_size(16 << 20);
        Ok(self.dialer.connect_lazy(&endpoint))
    }
}

/// The cluster that a peer message names.
pub(crate) fn parse_cluster_header(metadata: &MetadataMap) -> Result<Option<ClusterId>, Status> {
    let Some(value) = metadata.get(CLUSTER_HEADER) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let id = u128::from_str_radix(text, 16)
        .map_err(|_| Status::invalid_argument(format!("{CLUSTER_HEADER} is not a valid cluster ID")))?;
    Ok(Some(ClusterId(id)))
}

/// One end that a peer message names.
pub(crate) fn parse_peer_header(metadata: &MetadataMap, header: &'static str) -> Result<PeerId, Status> {
    let text = metadata.get(header).and_then(|value| value.to_str().ok()).unwrap_or_default();
    PeerId::parse(text).ok_or_else(|| Status::invalid_argument(format!("{header} is missing or malformed")))
}
