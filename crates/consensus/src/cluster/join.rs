//! How a node with a new data folder joins a cluster that is formed. The leader's side is `membership::admission`.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_proto::peer as pb;
use pb::join_progress::State;
use tonic::Code;

use crate::cluster::bootstrap::{Formation, Standing, Step};
use crate::storage::identity::Identity;
use crate::storage::remedy::ASK_OTHERS;
use crate::transport::Purpose;
use crate::types::{Member, StopReason};

/// The longest silence of a leader that takes this node in.
const PROGRESS_MAX: Duration = Duration::from_secs(5);
/// Answers between two log lines about the progress.
const ANSWERS_PER_LOG: u32 = 50;

impl Formation {
    /// Asks the leader to take this node in, and follows its progress.
    pub(super) async fn join(
        &self,
        own: Identity,
        cluster_id: String,
        answers: &BTreeMap<u64, pb::IdentifyResponse>,
    ) -> Step {
        let Some((leader, member)) = leader(answers) else {
            return Step::Join("waiting for the cluster to elect a leader".to_owned());
        };
        let request = pb::JoinRequest {
            member_id: own.node_id,
            incarnation: own.incarnation,
            level_max: self.options.level_max,
            peer_address: self.options.peer_address.clone(),
            address: self.options.client_address.clone(),
            cluster_id,
            new_node: self.options.join,
        };
        let asked = async {
            let mut client = self.transport.client(&member.peer_address, Purpose::Control)?;
            client.join(self.transport.request(leader, &member, request)).await
        };
        let mut progress = match tokio::time::timeout(PROGRESS_MAX, asked).await {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                let build = "the leader runs an older build that cannot add nodes: upgrade it";
                return Step::Join(build.to_owned());
            }
            Ok(Err(status)) => return Step::Join(format!("cannot reach the leader: {}", status.message())),
            Err(_) => return Step::Join("the leader is not responding".to_owned()),
        };
        let mut heard = 0_u32;
        while let Ok(Ok(Some(told))) = tokio::time::timeout(PROGRESS_MAX, progress.message()).await {
            match told.state() {
                State::CatchingUp => {
                    let text = format!(
                        "joining the cluster: {}% of the log received (entry {} of {})",
                        percent(told.matched, told.last),
                        told.matched,
                        told.last
                    );
                    if heard.is_multiple_of(ANSWERS_PER_LOG) {
                        tracing::info!(node_id = self.options.node_id, "{text}");
                    }
                    heard += 1;
                    *self.standing.lock() = Standing::Joining(text);
                }
                State::Refused => return Step::Join(told.why),
                State::TooOld => return Step::Refused(StopReason::Level(told.why)),
                State::Voter => break,
                State::NotLeading | State::Unspecified => {
                    return Step::Join("waiting for the cluster to elect a leader".to_owned());
                }
            }
        }
        // The log of this node tells it when it is a voter, and the next step looks there.
        Step::Join("joining the cluster".to_owned())
    }
}

/// Why a node does not join yet the cluster that some of its listed peers belong to.
///
/// While others are silent, they may be the majority of another cluster. If all answer, and this cluster has a leader,
/// the others are new: the cluster grows, and one member is enough to join it.
pub(super) fn doubt(
    cluster: &str,
    peers: usize,
    answers: &BTreeMap<u64, pb::IdentifyResponse>,
    silent: &[String],
) -> Option<String> {
    let agreeing = answers.values().filter(|answer| answer.cluster_id.is_some()).count();
    let found = format!("{agreeing} of {peers} listed peers belong to cluster {cluster}");
    match (2 * agreeing > peers, answers.len() == peers) {
        (true, _) => None,
        (false, true) if leader(answers).is_some() => None,
        (false, true) => Some(format!("{found}, which has no leader, and the others are new. {ASK_OTHERS}")),
        (false, false) => Some(format!(
            "{found}, and the others may belong to a different cluster (unreachable: {}). Start the unreachable \
             nodes, or remove those that no longer exist from --peers. {ASK_OTHERS}",
            silent.join("; ")
        )),
    }
}

/// How much of the log a node has.
pub(crate) fn percent(applied: u64, last: u64) -> u32 {
    let percent = applied.saturating_mul(100).checked_div(last).unwrap_or(0);
    u32::try_from(percent.min(100)).unwrap_or(100)
}

/// The leader, by what a peer says of itself or knows of another.
fn leader(answers: &BTreeMap<u64, pb::IdentifyResponse>) -> Option<(u64, Member)> {
    answers.values().find_map(|answer| {
        // An older build tells only whether it leads itself.
        let id = answer.leader.or((answer.role() == pb::Role::Leader).then_some(answer.node_id))?;
        let known = answer.members.iter().find(|member| member.node_id == id)?;
        let member =
            Member { peer_address: known.peer_address.clone(), incarnation: known.incarnation, ..Member::default() };
        Some((id, member))
    })
}
