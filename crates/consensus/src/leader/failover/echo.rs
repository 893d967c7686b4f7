//! Tests the link to every peer, also while the cluster is idle.
//!
//! Heartbeats are small, and use connections that the leader opened. They therefore pass a wrong MTU and a firewall in
//! front of the leader. An echo is larger than a packet, and uses the connection on which commands are forwarded.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use leasehold_proto::peer as pb;

use super::monitor::StallMonitor;
use crate::raft::membership;
use crate::transport::ConnectionPurpose;
use crate::types::{Member, RaftId};

/// Exceeds Ethernet's MTU, even if HTTP/2 writes the first 1,024 bytes separately. A limit that only jumbo frames
/// exceed shows as a stall of the log instead.
pub(crate) static PADDING: [u8; 2_600] = [0; 2_600];
const LEADER_INTERVAL: Duration = Duration::from_millis(300);
/// Shorter than the keep-alive interval, so that echoes replace those pings.
const PEER_INTERVAL: Duration = Duration::from_millis(900);
/// Short, so that the links to a restarted node are confirmed by the time it is ready.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A stateful firewall lets open connections pass, but the next leader needs new ones to its followers. The
/// connection to the current leader is kept, because it carries the forwarded commands, and the leader serves as long
/// as it works.
const ECHOES_PER_CONNECTION: u64 = 8;

/// Runs until openraft stops.
pub(crate) async fn run(monitor: &StallMonitor) {
    let raft = &monitor.leadership.raft;
    let (mut running, mut peers, mut changes) =
        (FuturesUnordered::new(), BTreeSet::new(), monitor.leadership.server_changes());
    loop {
        for (id, member) in membership::peers(raft).into_iter().filter(|(id, _)| peers.insert(*id)) {
            running.push(async move {
                let is_leader = || monitor.leadership.with_current_leader(|leader, _| leader) == Some(id);
                if monitor.record_echo_sent(id).is_multiple_of(ECHOES_PER_CONNECTION) && !is_leader() {
                    let transport = &monitor.leadership.network.transport;
                    transport.drop_connection(&transport.address_book.address(id, &member), ConnectionPurpose::Forward);
                }
                let interval = if send_echo(monitor, id, &member).await {
                    monitor.record_echo_response(id);
                    if is_leader() { LEADER_INTERVAL } else { PEER_INTERVAL }
                } else {
                    RETRY_INTERVAL
                };
                tokio::time::sleep(interval).await;
                id
            });
        }
        tokio::select! {
            biased;
            Some(id) = running.next() => drop(peers.remove(&id)),
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns whether the peer responded.
async fn send_echo(monitor: &StallMonitor, id: RaftId, member: &Member) -> bool {
    let network = &monitor.leadership.network;
    let (transport, purpose) = (&network.transport, ConnectionPurpose::Forward);
    let request = transport.request_to(id, member, pb::EchoRequest { padding: Bytes::from_static(&PADDING) });
    let call = async { transport.member_client(id, member, purpose)?.echo(request).await };
    // The second timeout applies while the round trip is unknown.
    let timeout = monitor.leadership.limits().response_timeout().max(transport.timing.call_timeout(Duration::ZERO));
    match tokio::time::timeout(timeout, call).await {
        Ok(Ok(response)) => {
            network.peer_stats.for_peer(id).record_report(response.into_inner().progress.unwrap_or_default())
        }
        _ => {
            transport.handle_rpc_error(id, member, purpose);
            return false;
        }
    }
    true
}
