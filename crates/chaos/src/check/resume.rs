//! Ends the faults after the user's command, and finds out which nodes serve again.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_checker::clock::Moment;
use leasehold_checker::workload::{NodeError, Probes};
use leasehold_client::{ClientOptions, cluster_status};
use leasehold_command_io::output::print_notice;
use leasehold_local_cluster::ClusterDir;
use tokio::time::{sleep, timeout};

/// How long the nodes have to serve again once the faults have ended. They usually need about a second. The rest is
/// for a busy machine, which must not cause a violation.
pub(super) const RESUME_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the check's own clients keep running during that time. On a busy machine, their load alone can keep every
/// response later than its timeout, and the cluster must not be blamed for that.
pub(super) const LOAD_DURATION_MAX: Duration = Duration::from_secs(10);
/// How often to start the nodes that have exited during that time.
const RESTART_INTERVAL: Duration = Duration::from_secs(2);
/// How long to retry a rejected request. A limit on capacity may admit it once other locks are released.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The state of a node after the faults have ended.
#[derive(Clone)]
pub(super) enum NodeState {
    Serves,
    /// The scenario has removed it from the cluster.
    Removed,
    /// It works, but the scenario has changed a limit or a permission so that it grants no lock. This is its error.
    Rejects(String),
    /// It has granted no lock. This is its last error.
    Fails(String),
}

/// Ends all faults, and waits until each member has granted a lock. Returns the state of each node, and the launcher's
/// error if it cannot end a fault or start a node. The cluster is then not to blame for a node that fails.
///
/// Like a service manager, this starts a node again if it exits. A node does that on purpose once it finds that the
/// cluster has lost entries which it has.
pub(super) async fn resume(
    cluster: &ClusterDir,
    options: &ClientOptions,
    probes: &Probes,
) -> (Vec<NodeState>, Option<String>) {
    let mut states = vec![NodeState::Fails("no response".to_owned()); cluster.addresses().len()];
    let mut last_problem = None;
    let mut recover = async || {
        let problem = cluster.recover().await.err().map(|failure| failure.message);
        if let Some(problem) = problem.as_ref().filter(|problem| Some(*problem) != last_problem.as_ref()) {
            print_notice(&format!("leasehold: {problem}"));
        }
        last_problem = problem;
    };
    recover().await;
    let keep_nodes_running = async {
        loop {
            sleep(RESTART_INTERVAL).await;
            recover().await;
            if let Err(failure) = cluster.ensure_nodes_can_run() {
                return failure.message;
            }
        }
    };
    let attempts = (1..).zip(&mut states).map(|(node, state)| async move {
        let mut first_rejection = None;
        while let Err(error) = probes.try_node(node).await {
            match error {
                NodeError::Rejected(error) => {
                    *state = NodeState::Rejects(error);
                    if first_rejection.get_or_insert_with(Moment::now).elapsed() >= REJECTION_TIMEOUT {
                        return;
                    }
                }
                NodeError::Failed(error) => {
                    *state = NodeState::Fails(error);
                    if is_removed(options, node).await {
                        print_notice(&format!(
                            "Node {node} is not a member of the cluster, so it does not have to serve"
                        ));
                        *state = NodeState::Removed;
                        return;
                    }
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        *state = NodeState::Serves;
    });
    let launch_error = tokio::select! {
        _ = timeout(RESUME_TIMEOUT, join_all(attempts)) => None,
        error = keep_nodes_running => Some(error),
    };
    (states, launch_error)
}

/// Only a member that has a leader is believed, because a node that is joining lists just some of the members.
pub(super) async fn is_removed(options: &ClientOptions, node: u64) -> bool {
    cluster_status(options).await.is_ok_and(|status| {
        let is_voter = |id| status.nodes.iter().any(|other| other.id == id && other.catching_up.is_none());
        status.leader.is_some() && is_voter(status.node_id) && status.nodes.iter().all(|other| other.id != node)
    })
}
