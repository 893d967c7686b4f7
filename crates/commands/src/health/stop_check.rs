//! Decides whether a node can stop without a loss of quorum.

use leasehold_client::clock::Moment;
use leasehold_client::{ClientOptions, NodeStatus, StatusResponse};
use leasehold_command_io::exit::Failure;
use leasehold_proto::stop_queue::EntryKind;

use super::quorum::{self, Quorum};
use super::stop_queue::{QueueError, RESERVATION_TTL, StopQueue, StoppingNodes};
use super::{CheckError, EndpointCheck, fetch_status};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Safe,
    /// The quorum needs the node until another one recovers.
    NeededForQuorum,
    /// The quorum needs the node, but all running voters are waiting to stop.
    AllStopping,
    /// The cluster has fewer than three nodes.
    ClusterTooSmall,
    Unavailable,
}

/// The checks of one `can-stop` command.
pub struct StopCheck {
    options: ClientOptions,
    node: Option<u64>,
    reserves: bool,
    queue: StopQueue,
    /// Why the cluster has rejected this check's use of the queue.
    queue_rejection: Option<String>,
    /// Since when the node to be stopped has responded without a leader.
    cut_off_since: Option<Moment>,
    endpoints: EndpointCheck,
}

impl StopCheck {
    /// `node` defaults to the node that responds. With `reserves`, later checks count an approval by this one.
    pub fn new(options: ClientOptions, node: Option<u64>, reserves: bool) -> Self {
        let queue = StopQueue::new(&options);
        let endpoints = EndpointCheck::default();
        Self { options, node, reserves, queue, queue_rejection: None, cut_off_since: None, endpoints }
    }

    /// Tries every address in the options that is not in `known`. From then on, the node cannot stop while clients reach
    /// no other.
    pub async fn probe_endpoints(&mut self, known: &[(String, StatusResponse)]) -> Result<(), Failure> {
        self.endpoints = EndpointCheck::run(&self.options, known).await?;
        Ok(())
    }

    pub fn endpoints(&self) -> &EndpointCheck {
        &self.endpoints
    }

    /// Checks once, and returns the verdict with its reason.
    pub async fn run(&mut self) -> Result<(Verdict, String), CheckError> {
        if let Some(node) = self.only_reachable_node() {
            let problems = self.endpoints.problems.join("; ");
            let reason = format!("node {node} cannot stop, as clients reach no other: {problems}");
            return Ok((Verdict::NeededForQuorum, reason));
        }
        let status = fetch_status(&self.options).await?;
        let node = *self.node.get_or_insert(status.node_id);
        let alone = check_can_stop(&status, node, &StoppingNodes::default())?;
        let is_claim = alone.0 == Verdict::Safe;
        if !(is_claim || self.reserves && alone.0 == Verdict::NeededForQuorum) {
            return Ok(alone);
        }
        let is_voter = status.nodes.iter().any(|member| member.id == node && member.catching_up.is_none());
        if status.leader.is_none() {
            if !is_voter {
                return Ok(alone);
            }
            let others = status.nodes.iter().filter(|other| other.up && other.id != status.node_id);
            self.queue.use_endpoints(others.map(|other| other.address.clone()).collect());
        }
        let is_cut_off = status.leader.is_none() && node == status.node_id;
        self.cut_off_since = is_cut_off.then(|| self.cut_off_since.unwrap_or_else(|| self.options.clock.now()));
        let updated = self.update_queue(node, is_claim).await;
        let is_queued = updated.is_ok();
        let may_skip_queue = self.may_skip_queue(&status, self.options.clock.now());
        let stopping = match updated {
            Ok(stopping) => stopping,
            Err(_) if !is_claim || !is_voter => return Ok(alone),
            Err(_) if may_skip_queue => StoppingNodes::default(),
            Err(QueueError::Unavailable(reason)) => {
                let causes =
                    [reason.as_str()].into_iter().chain(status.nodes.iter().filter_map(super::reported_problem));
                let causes = causes.collect::<Vec<_>>().join("; ");
                let advice =
                    if is_cut_off && !self.reserves { ". Add --wait 1m to outlast their approvals" } else { "" };
                let reason =
                    format!("unavailable: cannot check whether other nodes are about to stop: {causes}{advice}");
                return Ok((Verdict::Unavailable, reason));
            }
            Err(QueueError::Rejected(reason)) => {
                let advice = "Use a credential for the namespace \"leasehold\"";
                let reason =
                    format!("unavailable: cannot check whether other nodes are about to stop: {reason}. {advice}");
                return Ok((Verdict::Unavailable, reason));
            }
        };
        // Read the status after the queue, so that a node that stops in between shows up in at least one of them.
        let checked = check_can_stop(&fetch_status(&self.options).await?, node, &stopping)?;
        Ok(match checked.0 {
            Verdict::Safe if !is_claim => alone,
            // Other commands would not count this approval.
            Verdict::Safe if !may_skip_queue && self.queue_rejection.is_some() => {
                let rejection = self.queue_rejection.as_deref().unwrap_or_default();
                let advice = "Without --wait, the command reserves nothing: run it for one node at a time";
                (Verdict::Unavailable, format!("unavailable: the stop could not be reserved: {rejection}. {advice}"))
            }
            // Between distant sites the check takes seconds, which must not shorten the approval.
            Verdict::Safe if is_queued && !matches!(self.queue.renew().await, Ok(true)) => {
                (Verdict::Unavailable, "unavailable: the stop could not be reserved".to_owned())
            }
            _ => checked,
        })
    }

    /// Gives up the position in the queue. Call this unless the stop was approved.
    pub async fn leave(&mut self) {
        self.queue.leave().await;
    }

    /// Returns the node to be stopped, if the last probe reached no other although others are up.
    pub fn only_reachable_node(&self) -> Option<u64> {
        self.node.filter(|node| self.endpoints.depends_on(*node))
    }

    /// Returns whether no other approval can matter, so that waiting for the queue would only block the remedy.
    fn may_skip_queue(&self, status: &StatusResponse, now: Moment) -> bool {
        match self.cut_off_since {
            // By then, every approval that relied on this node has expired.
            Some(since) => now.since(since) >= RESERVATION_TTL,
            // The cluster grants no locks at all, for example after a restore.
            None => status.leader.is_some() && !status.trouble.is_empty(),
        }
    }

    async fn update_queue(&mut self, node: u64, is_claim: bool) -> Result<StoppingNodes, QueueError> {
        self.queue_rejection = None;
        if self.reserves {
            match self.queue.enter(node, is_claim).await {
                // A stop hook that may only read must still wait for the approvals of others.
                Err(QueueError::Rejected(reason)) => self.queue_rejection = Some(reason),
                entered => entered?,
            }
        }
        self.queue.read().await
    }
}

fn check_can_stop(
    status: &StatusResponse,
    node: u64,
    stopping: &StoppingNodes,
) -> Result<(Verdict, String), CheckError> {
    let member = status.nodes.iter().find(|member| member.id == node);
    if member.is_some_and(|member| member.catching_up.is_some()) {
        return Ok((Verdict::Safe, format!("node {node} can stop: it is not a voter yet")));
    }
    let Some(quorum) = Quorum::from_status(status) else {
        return Ok((Verdict::Unavailable, format!("unavailable: {}", quorum::outage_reason(status))));
    };
    let Some(member) = member else {
        let message = format!("the cluster has no node {node}: `leasehold cluster status` lists its nodes");
        return Err(CheckError::Rejected(message));
    };
    let may_stop = |other: &&NodeStatus| stopping.ahead.contains(&(other.id, EntryKind::Claim));
    let ahead = status.nodes.iter().filter(|other| other.up && other.id != node).filter(may_stop);
    let ahead: Vec<u64> = ahead.map(|other| other.id).collect();
    let spare = quorum::tolerated_after_stop(member);
    // The responding node may be the only one that cannot reach it.
    let is_down = !member.up && status.nodes.iter().flat_map(|other| &other.round_trips).all(|to| to.node != node);
    let mut running_voters = status.nodes.iter().filter(|other| other.up && other.catching_up.is_none());
    if is_down && ahead.is_empty() || spare.is_some_and(|spare| ahead.len() <= spare as usize) {
        return Ok((Verdict::Safe, format!("node {node} can stop: the other nodes form a quorum")));
    }
    let mut causes: Vec<String> = ahead.iter().map(|id| format!("node {id} is about to stop")).collect();
    causes.extend(quorum.problems());
    let (verdict, cause) = if status.nodes.len() < 3 {
        (Verdict::ClusterTooSmall, "the cluster has fewer than three nodes".to_owned())
    } else if running_voters.all(|voter| stopping.all.contains(&voter.id)) {
        causes.push("all remaining nodes are about to stop".to_owned());
        (Verdict::AllStopping, causes.join("; "))
    } else {
        (Verdict::NeededForQuorum, causes.join("; "))
    };
    Ok((verdict, format!("node {node} cannot stop without a loss of quorum: {cause}")))
}

#[cfg(test)]
mod tests {
    use super::Verdict::{AllStopping, ClusterTooSmall, NeededForQuorum, Safe, Unavailable};
    use super::*;

    /// Returns the verdict for node 2. `queue` lists the stopping nodes in queue order.
    fn verdict(applied: &[u64], failures_tolerated: Option<u32>, queue: &[u64]) -> Verdict {
        let ahead = queue.iter().take_while(|id| **id != 2).map(|id| (*id, EntryKind::Claim)).collect();
        check_can_stop(
            &quorum::status_fixture(applied, failures_tolerated),
            2,
            &StoppingNodes { ahead, all: queue.to_vec() },
        )
        .unwrap()
        .0
    }

    #[test]
    fn node_can_stop_if_other_nodes_form_quorum() {
        assert_eq!(verdict(&[9, 9, 9], Some(1), &[]), Safe);
        assert_eq!(verdict(&[9, 9, 0], Some(0), &[]), NeededForQuorum);
        assert_eq!(verdict(&[9, 9, 1], Some(0), &[]), NeededForQuorum);
        assert_eq!(verdict(&[9, 1, 9], Some(0), &[]), Safe, "node 2 is the lagging node");
        assert_eq!(verdict(&[9, 0, 9], Some(0), &[]), Safe);
        assert_eq!(verdict(&[9, 9, 9, 9, 0], Some(1), &[]), Safe);
        assert_eq!(verdict(&[9, 9], Some(0), &[]), ClusterTooSmall);
        assert_eq!(verdict(&[0, 9, 0], None, &[]), Unavailable);
    }

    #[test]
    fn nodes_queued_earlier_count_as_stopped() {
        assert_eq!(verdict(&[9, 9, 9], Some(1), &[2, 1, 3]), Safe);
        assert_eq!(verdict(&[9, 9, 9], Some(1), &[1, 2]), NeededForQuorum);
        assert_eq!(verdict(&[9, 9, 9, 9, 9], Some(2), &[1, 2]), Safe);
        assert_eq!(verdict(&[0, 9, 9, 9, 9], Some(1), &[1, 2]), Safe, "node 1 counts once");
        assert_eq!(verdict(&[0, 9, 9], Some(0), &[2, 3]), AllStopping);
        assert_eq!(verdict(&[9, 1, 9], Some(0), &[1, 2]), NeededForQuorum, "node 1 was approved before node 2 lagged");
        assert_eq!(verdict(&[9, 0, 9], Some(0), &[1, 2]), NeededForQuorum, "node 2 may only be paused");
        assert_eq!(verdict(&[9, 9, 1], Some(0), &[1, 2]), NeededForQuorum, "node 3 may catch up");
    }

    #[test]
    fn unreachable_queue_is_skipped_only_once_no_approval_can_depend_on_the_node() {
        let mut status = quorum::status_fixture(&[9, 9, 9], Some(1));
        let mut check = StopCheck::new(ClientOptions::new(["127.0.0.1:1"]), Some(2), true);
        let now = check.options.clock.now();
        assert!(!check.may_skip_queue(&status, now), "the cluster grants locks, so it may approve other stops");
        status.trouble = "the grace period after a restore".to_owned();
        assert!(check.may_skip_queue(&status, now));

        status.leader = None;
        assert!(!check.may_skip_queue(&status, now), "another node responds, and may be the one that is cut off");
        check.cut_off_since = Some(now);
        assert!(!check.may_skip_queue(&status, now.after(RESERVATION_TTL / 2)));
        assert!(check.may_skip_queue(&status, now.after(RESERVATION_TTL)));
        check.reserves = false;
        assert!(!check.may_skip_queue(&status, now), "a single check cannot outlast an approval");
    }

    #[test]
    fn only_one_end_of_broken_link_can_stop() {
        let mut status = quorum::status_fixture(&[9, 9, 9], Some(0));
        for (node, failures_tolerated_after_stop) in status.nodes.iter_mut().zip([None, Some(0), Some(0)]) {
            node.health = Some(leasehold_client::NodeHealth { failures_tolerated_after_stop, problem: String::new() });
        }
        // The responding node has no leader itself.
        status.leader = None;
        status.nodes[0].set_role(leasehold_client::Role::Leader);
        for (node, ahead, expected) in
            [(1, None, NeededForQuorum), (2, None, Safe), (3, None, Safe), (3, Some(2), NeededForQuorum)]
        {
            let stopping =
                StoppingNodes { ahead: ahead.map(|id| (id, EntryKind::Claim)).into_iter().collect(), all: Vec::new() };
            assert_eq!(check_can_stop(&status, node, &stopping).unwrap().0, expected, "node {node} after {ahead:?}");
        }
    }
}
