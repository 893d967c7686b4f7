//! The joining node's side of a join: a node with a new data directory enters an existing cluster. The leader's side is
//! `cluster::admission`.

use std::time::Duration;

use leasehold_proto::peer as pb;
use pb::join_progress::State;

use crate::cluster::bootstrap::{Bootstrap, BootstrapStep, MembershipState};
use crate::cluster::peer_survey::PeerResponses;
use crate::storage::identity::Identity;
use crate::storage::remedy::CHECK_NODES_ADVICE;
use crate::transport::ConnectionPurpose;
use crate::types::{Member, RaftId, StopReason};

/// How long to wait for each progress update from the leader.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of progress updates per log line.
const UPDATES_PER_LOG_LINE: u32 = 50;

impl Bootstrap {
    /// Sends a join request to the leader and follows the progress updates.
    pub(super) async fn join(&self, own: Identity, cluster_id: String, responses: &PeerResponses) -> BootstrapStep {
        let Some((leader, member)) = find_leader(responses) else {
            return BootstrapStep::Joining("waiting for the cluster to elect a leader".to_owned());
        };
        let request = pb::JoinRequest {
            member_id: own.node_id.0,
            incarnation: own.incarnation,
            level_max: self.options.level_max,
            peer_address: self.options.peer_address.clone(),
            address: self.options.client_address.clone(),
            cluster_id,
            new_node: self.options.join,
        };
        let call = async {
            let mut client = self.transport.client(&member.peer_address, ConnectionPurpose::Control)?;
            client.join(self.transport.request_to(leader, &member, request)).await
        };
        let mut progress = match tokio::time::timeout(PROGRESS_TIMEOUT, call).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return BootstrapStep::Joining(format!("cannot reach the leader: {}", status.message())),
            Err(_) => return BootstrapStep::Joining("the leader is not responding".to_owned()),
        };
        let mut update_count = 0_u32;
        while let Ok(Ok(Some(update))) = tokio::time::timeout(PROGRESS_TIMEOUT, progress.message()).await {
            match update.state() {
                State::CatchingUp => {
                    let pb::JoinProgress { matched, last, .. } = update;
                    let percent = percent_applied(matched, last);
                    let text =
                        format!("joining the cluster: {percent}% of the log received (entry {matched} of {last})");
                    if update_count.is_multiple_of(UPDATES_PER_LOG_LINE) {
                        tracing::info!(node_id = self.options.node_id, "{text}");
                    }
                    update_count += 1;
                    *self.membership_state.lock() = MembershipState::Joining(text);
                }
                State::Refused => return BootstrapStep::Joining(update.why),
                State::TooOld => return BootstrapStep::Rejected(StopReason::UnsupportedLevel(update.why)),
                State::Voter => break,
                State::NotLeading | State::Unspecified => {
                    return BootstrapStep::Joining("waiting for the cluster to elect a leader".to_owned());
                }
            }
        }
        // The next bootstrap round determines from the local log whether this node has become a voter.
        BootstrapStep::Joining("joining the cluster".to_owned())
    }
}

/// Returns a reason not to join yet if the cluster does not include a majority of the peers in `--peers`.
///
/// The unreachable peers could form a different cluster that does have that majority. There is one exception: if all
/// peers respond and the cluster has a leader, the peers outside it are new nodes. The cluster is then being expanded,
/// and one existing member is enough to join it.
pub(super) fn reason_to_delay_join(
    cluster: &str,
    peer_count: usize,
    responses: &PeerResponses,
    unreachable: &[String],
) -> Option<String> {
    let agreeing = responses.values().filter(|response| response.cluster_id.is_some()).count();
    let summary = format!("{agreeing} of {peer_count} listed peers belong to cluster {cluster}");
    match (2 * agreeing > peer_count, responses.len() == peer_count) {
        (true, _) => None,
        (false, true) if find_leader(responses).is_some() => None,
        (false, true) => Some(format!("{summary}, which has no leader, and the others are new. {CHECK_NODES_ADVICE}")),
        (false, false) => Some(format!(
            "{summary}, and the others may belong to a different cluster (unreachable: {}). Start the unreachable \
             nodes, or remove those that no longer exist from --peers and restart this node. {CHECK_NODES_ADVICE}",
            unreachable.join("; ")
        )),
    }
}

/// Returns `applied` as a percentage of `last`, capped at 100.
pub(crate) fn percent_applied(applied: u64, last: u64) -> u32 {
    let percent = applied.saturating_mul(100).checked_div(last).unwrap_or(0);
    u32::try_from(percent.min(100)).unwrap_or(100)
}

/// Returns the leader according to the peers' responses.
fn find_leader(responses: &PeerResponses) -> Option<(RaftId, Member)> {
    responses.values().find_map(|response| {
        let id = response.leader?;
        let entry = response.members.iter().find(|member| member.node_id == id)?;
        let member =
            Member { peer_address: entry.peer_address.clone(), incarnation: entry.incarnation, ..Member::default() };
        Some((RaftId(id), member))
    })
}
