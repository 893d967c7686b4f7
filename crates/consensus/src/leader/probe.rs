//! Probes every peer once a second. This measures round trips and clocks, and keeps connections open, so that an
//! election does not wait for a handshake.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use leasehold_proto::peer as pb;

use crate::apply::published::PublishedState;
use crate::leader::assessment::Assessment;
use crate::leader::leadership::Leadership;
use crate::options::Tuning;
use crate::raft::{Raft, membership};
use crate::transport::links::ProbeReport;
use crate::transport::{Client, ConnectionPurpose, Transport, is_from_member};
use crate::types::timing::{ROUND_TRIP_MAX, call_timeout};
use crate::types::{NodeNumber, RaftId, histogram};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for one probe request. It does not depend on the measured round trip, because a probe must still succeed
/// right after the round trip has increased.
const PROBE_TIMEOUT: Duration = call_timeout(Duration::from_secs(1), ROUND_TRIP_MAX);
/// The maximum number of requests per probe. The first may have to open a connection, and three more samples are enough
/// to move the median round trip.
const PROBE_REQUESTS_MAX: usize = 4;
/// At or above this round trip, the connection for appends is kept open too. Below it, its keep-alive pings would cost
/// an idle cluster more than a handshake costs a failover.
const PRECONNECT_RTT_MIN: Duration = Duration::from_millis(10);

pub(crate) struct Prober {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) tuning: Tuning,
}

impl Prober {
    /// Runs until the future is dropped.
    pub(crate) async fn run(&self) {
        let (mut running, mut probed) = (FuturesUnordered::new(), BTreeSet::new());
        let mut is_skew_logged = false;
        loop {
            let peers = probe_targets(&self.raft, &self.published, &self.transport);
            self.transport.peer_clocks.mark_unreachable(|node| peers.iter().all(|(id, _)| id.number() != node));
            self.transport.links.set_peers(&peers.iter().map(|(id, _)| *id).collect::<Vec<_>>());
            self.update_timing();
            self.log_clock_skew(&mut is_skew_logged);
            for (id, address) in peers.into_iter().filter(|(id, _)| probed.insert(*id)) {
                running.push(async move {
                    self.probe(id, &address).await;
                    tokio::time::sleep(PROBE_INTERVAL).await;
                    id
                });
            }
            tokio::select! {
                biased;
                () = self.transport.peer_clocks.reread_requested() => (running, probed) = Default::default(),
                Some(id) = running.next() => drop(probed.remove(&id)),
                () = tokio::time::sleep(PROBE_INTERVAL) => {}
            }
        }
    }

    async fn probe(&self, id: RaftId, address: &str) {
        let report = self.measure_round_trip(id, address).await;
        self.transport.links.set_report(id, report, self.published.clock.monotonic());
        self.update_timing();
        if report.is_some()
            && self.transport.timing.round_trip() >= PRECONNECT_RTT_MIN
            && let Ok(client) = self.transport.client(address, ConnectionPurpose::Append)
        {
            self.identify(client).await;
        }
    }

    /// Measures the round trip to a peer. A slow first response may include a handshake, so it is not used as a sample.
    /// The request is then repeated until a sample agrees with the estimated round trip.
    async fn measure_round_trip(&self, id: RaftId, address: &str) -> Option<ProbeReport> {
        let links = &self.transport.links;
        // Use one connection for all requests, even if a call with a shorter timeout makes the transport replace it.
        let client = self.transport.client(address, ConnectionPurpose::Control).ok()?;
        let mut report = None;
        for attempt in 0..PROBE_REQUESTS_MAX {
            let (required_index, sent) = (self.leadership.catch_up_index(), histogram::now());
            let response = self.identify(client.clone()).await;
            record_clock(&self.transport, id, response.as_ref());
            let response = response?;
            let sample = sent.elapsed();
            report = self.build_report(id, &response, sample, required_index);
            if attempt > 0 || !links.is_outlier(id, sample) {
                links.add_sample(id, sample);
                self.update_timing();
                if !links.is_outlier(id, sample) {
                    break;
                }
            }
        }
        report
    }

    async fn identify(&self, mut client: Client) -> Option<pb::IdentifyResponse> {
        let request = self.transport.new_request(pb::IdentifyRequest::default());
        Some(tokio::time::timeout(PROBE_TIMEOUT, client.identify(request)).await.ok()?.ok()?.into_inner())
    }

    /// Builds the report for a probe response, or returns `None` if the response is not from member `id`.
    /// `required_index` is the log index that the member must have applied to count as caught up.
    fn build_report(
        &self,
        id: RaftId,
        response: &pb::IdentifyResponse,
        round_trip: Duration,
        required_index: Option<u64>,
    ) -> Option<ProbeReport> {
        let membership = membership::latest(&self.raft);
        membership.get_node(&id).filter(|member| is_from_member(response, id, member))?;
        let is_voter = membership.voter_ids().any(|voter| voter == id);
        let own_ms = i64::try_from(self.published.clock.unix_time().saturating_sub(round_trip / 2).as_millis()).ok();
        let peer_ms = i64::try_from(response.unix_ms).ok().filter(|ms| is_voter && *ms > 0);
        let has_same_leader =
            response.leader.is_some() && response.leader.map(RaftId) == *self.leadership.known_leader().borrow();
        let voters: BTreeSet<RaftId> = membership.voter_ids().collect();
        let assess = |index| Assessment::new(response.into(), index, self.leadership.limits());
        let is_healthy = required_index.is_some_and(|index| assess(index).can_lead(&voters));
        Some(ProbeReport {
            clock_offset_ms: peer_ms.zip(own_ms).map(|(peer, own)| peer - own),
            leader_priority: response.leader_priority,
            can_lead: is_voter && has_same_leader && is_healthy,
        })
    }

    fn update_timing(&self) {
        let (links, tuning) = (&self.transport.links, &self.tuning);
        let round_trip = links.longest_round_trip();
        self.transport.timing.update(round_trip, links.is_measuring(), tuning.election_min, tuning.election_max);
    }

    /// Logs when the skew exceeds the limit, and when it no longer does.
    fn log_clock_skew(&self, reported: &mut bool) {
        let measurements = self.transport.links.stats();
        let Some(skew_ms) = measurements.clock_skew_ms else { return };
        let description = measurements.describe_clock_skew();
        match (&description, *reported) {
            (Some(description), false) => {
                tracing::warn!(
                    skew_ms,
                    "this node's wall clock {description}: check time synchronization on all nodes"
                );
            }
            (None, true) => tracing::info!(skew_ms, "this node's wall clock agrees with the other nodes again"),
            _ => {}
        }
        *reported = description.is_some();
    }
}

/// Reads the wall clocks of the peers now. Returns once every peer has responded or failed.
pub(crate) async fn read_clocks(raft: &Raft, published: &PublishedState, transport: &Transport) {
    let peers = probe_targets(raft, published, transport);
    let reads = peers.iter().map(|(id, address)| async move {
        record_clock(transport, *id, transport.identify(address).await.ok().as_ref());
    });
    join_all(reads).await;
}

/// Returns the other members and their addresses. During a bootstrap, join or restore, also includes the configured
/// peers that are not members yet.
fn probe_targets(raft: &Raft, published: &PublishedState, transport: &Transport) -> Vec<(RaftId, String)> {
    let (book, own) = (&transport.address_book, *raft.node_id());
    let members = membership::members(raft);
    let others = members.iter().filter(|(id, _)| id.number() != own.number());
    let mut peers: Vec<_> = others.map(|(id, member)| (*id, book.address(*id, member))).collect();
    let is_serving = {
        let state = published.state.read();
        state.cluster().is_some() && state.grace_period_left_ms().is_none()
    };
    if !is_serving {
        let is_new = |node: NodeNumber| node != own.number() && members.iter().all(|(id, _)| id.number() != node);
        let new_nodes = book.configured_addresses().iter().filter(|(node, _)| is_new(**node));
        peers.extend(new_nodes.map(|(node, address)| (RaftId(*node), address.clone())));
    }
    peers
}

/// Records the peer's wall clock, which is used to derive tokens and terms. `response` is `None` if the request failed.
fn record_clock(transport: &Transport, id: RaftId, response: Option<&pb::IdentifyResponse>) {
    match response.filter(|response| RaftId(response.node_id).number() == id.number() && response.unix_ms > 0) {
        Some(response) => transport.peer_clocks.record(id, response.unix_ms),
        None => transport.peer_clocks.mark_unreachable(|node| node == id.number()),
    }
}
