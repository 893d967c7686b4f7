//! Connections to peers. No other module opens peer connections.

use std::collections::btree_map::Entry;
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
use tonic::{Request, Result, Status};

use crate::storage::identity::IdentityFile;
use crate::transport::address_book::AddressBook;
use crate::transport::links::Links;
use crate::transport::peer_clocks::PeerClocks;
use crate::transport::rehearsal;
use crate::types::clock::Clock;
use crate::types::timing::{AdaptiveTiming, ROUND_TRIP_MAX, call_timeout};
use crate::types::{Member, RaftId};

/// Maximum size of a peer message. It exceeds the largest batch of entries.
pub(crate) const PEER_MESSAGE_BYTES_MAX: usize = 32 << 20;
/// Timeout for connecting, long enough for the TCP and TLS handshakes at `ROUND_TRIP_MAX`. On a faster network, the
/// call's own timeout fires first, and the connection is replaced.
const CONNECT_TIMEOUT: Duration = ROUND_TRIP_MAX.saturating_mul(4);
/// On a fast network, a node that does not respond within this time counts as unreachable.
const IDENTIFY_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for an address whose round trip is not measured.
const DISTANT_TIMEOUT: Duration = call_timeout(IDENTIFY_TIMEOUT, ROUND_TRIP_MAX);
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) const CLUSTER_HEADER: &str = "leasehold-cluster";
pub(crate) const FROM_HEADER: &str = "leasehold-from";
pub(crate) const TO_HEADER: &str = "leasehold-to";
/// The sender's peer address.
pub(crate) const ADDRESS_HEADER: &str = "leasehold-address";

/// Marks an append stream as carrying heartbeats, whose responses do not wait for earlier I/O. See
/// `raft::compat::heartbeat_sync`.
pub(crate) const HEARTBEATS_HEADER: &str = "leasehold-heartbeats";

/// The kind of traffic on a connection. Each kind has its own connection, so that snapshots do not delay appends, and
/// neither delays votes or heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionPurpose {
    Append,
    /// Heartbeats, votes, read indexes and status requests.
    Control,
    Snapshot,
    Forward,
    /// Queries between frontends, whose responses can be large.
    Query,
    /// Notifications to the nodes of a replaced cluster, whose addresses this cluster may have reused.
    Retire,
}

/// The sender or recipient of a peer message: a Raft id and the incarnation of its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerId {
    pub(crate) node: RaftId,
    pub(crate) incarnation: u64,
}

impl PeerId {
    pub(crate) fn to_header(self) -> MetadataValue<Ascii> {
        let text = format!("{}-{:016x}", self.node, self.incarnation);
        text.parse().expect("digits and a dash are ASCII")
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (node, incarnation) = text.split_once('-')?;
        Some(Self { node: RaftId(node.parse().ok()?), incarnation: u64::from_str_radix(incarnation, 16).ok()? })
    }
}

/// Keeps one connection per peer and purpose.
pub(crate) struct Transport {
    pub(crate) address_book: AddressBook,
    pub(crate) timing: Arc<AdaptiveTiming>,
    pub(crate) links: Links,
    pub(crate) peer_clocks: PeerClocks,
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
        timing: AdaptiveTiming,
        clock: Clock,
    ) -> Arc<Self> {
        let (timing, links, peer_clocks) = (Arc::new(timing), Links::default(), PeerClocks::new(clock));
        Arc::new(Self { address_book, timing, links, peer_clocks, identity, dialer, channels: Mutex::default() })
    }

    /// Returns this node's TLS mode: `none`, `optional` or `required`.
    pub(crate) fn tls_mode(&self) -> &'static str {
        self.dialer.encryption()
    }

    /// Returns the resolved IP addresses of the peers' host names.
    pub(crate) fn known_hosts(&self) -> BTreeMap<String, BTreeSet<IpAddr>> {
        self.dialer.hosts().known()
    }

    /// Returns the public names of the secrets that this node currently trusts.
    pub(crate) fn secret_names(&self) -> Vec<String> {
        self.dialer.present_secrets()
    }

    pub(crate) fn certificate_expires_in(&self) -> Option<Duration> {
        self.dialer.certificate_expires_in()
    }

    /// Returns a client for the member's most likely address.
    pub(crate) fn member_client(&self, id: RaftId, member: &Member, purpose: ConnectionPurpose) -> Result<Client> {
        self.client(&self.address_book.address(id, member), purpose)
    }

    /// Returns a client for the peer at `address`. It connects on first use.
    pub(crate) fn client(&self, address: &str, purpose: ConnectionPurpose) -> Result<Client> {
        let channel = match self.channels.lock().entry((address.to_owned(), purpose)) {
            Entry::Occupied(entry) => entry.get().clone(),
            Entry::Vacant(entry) => entry.insert(self.connect(address)?).clone(),
        };
        let client = PeerClient::new(channel);
        Ok(client.max_decoding_message_size(PEER_MESSAGE_BYTES_MAX).max_encoding_message_size(PEER_MESSAGE_BYTES_MAX))
    }

    /// Drops an unresponsive connection, so that the next call reconnects instead of waiting for a TCP timeout.
    pub(crate) fn drop_connection(&self, address: &str, purpose: ConnectionPurpose) {
        self.channels.lock().remove(&(address.to_owned(), purpose));
    }

    /// Drops the connection to the member's most likely address, and triggers a search at all of its addresses.
    pub(crate) fn drop_member_connection(&self, id: RaftId, member: &Member, purpose: ConnectionPurpose) {
        self.drop_connection(&self.address_book.address(id, member), purpose);
        self.address_book.mark_suspect(id);
    }

    /// Handles an RPC that failed or was rejected. After a stale DNS lookup, its connection may lead to a different
    /// node. Address discovery checks only the control connection, so any other is dropped.
    pub(crate) fn handle_rpc_error(&self, id: RaftId, member: &Member, purpose: ConnectionPurpose) {
        if purpose == ConnectionPurpose::Control {
            self.address_book.mark_suspect(id);
        } else {
            self.drop_member_connection(id, member, purpose);
        }
    }

    /// Drops all connections to an address at which an unexpected node responds. They would otherwise stay connected to
    /// that node even after the host name resolves to the right one.
    pub(crate) fn drop_connections_to(&self, address: &str) {
        self.channels.lock().retain(|(connected, _), _| connected != address);
    }

    /// Requests the identity of the node at `address`.
    pub(crate) async fn identify(&self, address: &str) -> Result<pb::IdentifyResponse> {
        self.identify_with(address, pb::IdentifyRequest::default()).await
    }

    pub(crate) async fn identify_with(
        &self,
        address: &str,
        request: pb::IdentifyRequest,
    ) -> Result<pb::IdentifyResponse> {
        self.identify_within(address, request, self.timing.call_timeout(IDENTIFY_TIMEOUT)).await
    }

    /// Like `identify`, for an address whose round trip is not measured. It allows for the longest one.
    pub(crate) async fn identify_distant(&self, address: &str) -> Result<pb::IdentifyResponse> {
        self.identify_within(address, pb::IdentifyRequest::default(), DISTANT_TIMEOUT).await
    }

    /// Returns whether a connection to `address` is established, whatever listens there. No handshake follows.
    pub(crate) async fn accepts_connections(&self, address: &str) -> bool {
        matches!(tokio::time::timeout(DISTANT_TIMEOUT, self.dialer.reach(address)).await, Ok(Ok(())))
    }

    async fn identify_within(
        &self,
        address: &str,
        request: pb::IdentifyRequest,
        timeout: Duration,
    ) -> Result<pb::IdentifyResponse> {
        let mut client = self.client(address, ConnectionPurpose::Control)?;
        match tokio::time::timeout(timeout, client.identify(self.new_request(request))).await {
            Ok(response) => {
                let response = response?.into_inner();
                rehearsal::check_response(&self.identity, &response).map(|()| response)
            }
            Err(_) => {
                self.drop_connection(address, ConnectionPurpose::Control);
                Err(Status::deadline_exceeded("timed out waiting for a response"))
            }
        }
    }

    /// Returns whether the node at `address` has the member's Raft id and incarnation.
    pub(crate) async fn is_member_at(&self, address: &str, id: RaftId, member: &Member) -> bool {
        self.verify_member_at(address, id, member).await.is_ok()
    }

    /// Like `is_member_at`, but returns the member's client address, or the reason for the failure.
    pub(super) async fn verify_member_at(&self, address: &str, id: RaftId, member: &Member) -> Result<String, String> {
        let response = self.identify(address).await.map_err(|status| match status.source() {
            Some(cause) => net::root_cause(cause),
            None => status.message().to_owned(),
        })?;
        if is_from_member(&response, id, member) {
            return Ok(response.address);
        }
        self.drop_connections_to(address);
        Err("the peer at this address has a different node ID or data directory than expected".to_owned())
    }

    /// Returns whether the host refuses connections, which means that no process is listening. A timeout or a
    /// successful connection is inconclusive.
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

    /// Builds a request with headers that identify the cluster, the sender and the recipient.
    pub(crate) fn request_to<T>(&self, target: RaftId, member: &Member, message: T) -> Request<T> {
        let mut request = self.new_request(message);
        let to = PeerId { node: target, incarnation: member.incarnation };
        request.metadata_mut().insert(TO_HEADER, to.to_header());
        request
    }

    /// Builds a request with headers that identify the cluster, the sender and the sender's address.
    pub(crate) fn new_request<T>(&self, message: T) -> Request<T> {
        let identity = self.identity.get();
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        let from = PeerId { node: identity.node_id, incarnation: identity.incarnation };
        metadata.insert(FROM_HEADER, from.to_header());
        rehearsal::mark_request(&self.identity, metadata);
        // A non-ASCII address cannot be sent in a header. Peers must then get it from their configuration.
        if let Ok(address) = self.address_book.own_address.parse() {
            metadata.insert(ADDRESS_HEADER, address);
        }
        if let Some(cluster) = identity.cluster {
            metadata.insert(CLUSTER_HEADER, cluster.to_string().parse().expect("hexadecimal digits are ASCII"));
        }
        request
    }

    fn connect(&self, address: &str) -> Result<Channel> {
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

/// Returns whether this member sent the response. A node with the same Raft id but a different data directory is not
/// this member.
pub(crate) fn is_from_member(response: &pb::IdentifyResponse, id: RaftId, member: &Member) -> bool {
    response.node_id == id.0 && response.incarnation == member.incarnation
}

pub(crate) fn parse_cluster_header(metadata: &MetadataMap) -> Result<Option<ClusterId>> {
    let Some(value) = metadata.get(CLUSTER_HEADER) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let id = u128::from_str_radix(text, 16)
        .map_err(|_| Status::invalid_argument(format!("{CLUSTER_HEADER} is not a valid cluster ID")))?;
    Ok(Some(ClusterId(id)))
}

pub(crate) fn parse_peer_header(metadata: &MetadataMap, header: &'static str) -> Result<PeerId> {
    let text = metadata.get(header).and_then(|value| value.to_str().ok()).unwrap_or_default();
    PeerId::parse(text).ok_or_else(|| Status::invalid_argument(format!("{header} is missing or malformed")))
}
