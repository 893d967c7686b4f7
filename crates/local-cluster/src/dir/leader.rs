//! Asks the nodes of a directory for their leader and their status.

use std::fmt::Write as _;
use std::process::Command;
use std::time::Duration;

use leasehold_client::{StatusResponse, cluster_status};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use tokio::time::{sleep, timeout};

use super::ClusterDir;
use crate::files::failure;
use crate::node::leasehold_variables;
use crate::process::State;

/// How long nodes that have just started may take to elect a leader.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a verb waits for the node that `leader` names.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_secs(4);

impl ClusterDir {
    /// Waits for a leader after a start, and for its followers. Fails at once if a node crashes.
    pub(crate) async fn wait_until_up(&self) -> Result<u64, Failure> {
        let heal = if self.faults()?.list().is_empty() { "" } else { "run cluster.sh heal to end the faults, or " };
        let remedy = format!("{heal}see the logs in {}", self.path.display());
        let ensure_no_crash = || self.ids().into_iter().try_for_each(|id| self.ensure_no_crash(id));
        let leader = self.wait_for_leader(START_TIMEOUT, &remedy, ensure_no_crash).await?;
        // A new node that is cut off before it has the first entries cannot elect another leader. So the next verb must
        // find the cluster formed, unless a fault already prevents that.
        let (mut target, seconds) = (None, START_TIMEOUT.as_secs());
        let catch_up = async {
            while self.faults()?.list().is_empty() && self.ids_in(State::Running) == self.ids() {
                if let Some(status) = self.status().await?.filter(|status| !status.cluster_id.is_empty()) {
                    let own = status.nodes.iter().filter(|node| node.id <= self.node_count());
                    let applied: Vec<_> = own.map(|node| node.applied).collect();
                    if applied.iter().min() >= target.get_or_insert(applied.iter().max().copied()).as_ref() {
                        return Ok(status.leader.unwrap_or(leader));
                    }
                }
                sleep(RETRY_DELAY).await;
            }
            ensure_no_crash().map(|()| leader)
        };
        let lagging = |_| failure(format!("not all nodes have caught up after {seconds} seconds; {remedy}"));
        timeout(START_TIMEOUT, catch_up).await.map_err(lagging)?
    }

    pub(crate) async fn find_leader(&self) -> Result<u64, Failure> {
        if self.ids_in(State::Exited) == self.ids() {
            return Err(failure("no node is running; run: cluster.sh up"));
        }
        self.wait_for_leader(ELECTION_TIMEOUT, "name a node by its number", || Ok(())).await
    }

    /// Runs `leasehold cluster status`, and returns its exit code.
    pub(crate) fn print_cluster_status(&self) -> Result<Exit, Failure> {
        let ids = Some(self.possible_leaders()?).filter(|ids| !ids.is_empty()).unwrap_or_else(|| self.ids());
        let cannot_run = |error| failure(format!("cannot run `leasehold cluster status`: {error}"));
        let mut command = Command::new(std::env::current_exe().map_err(cannot_run)?);
        leasehold_variables().for_each(|name| _ = command.env_remove(name));
        command.args(["cluster", "status"]).args(self.settings.client_flags(&self.endpoints(&ids)));
        let code = command.status().map_err(cannot_run)?.code().and_then(|code| u8::try_from(code).ok());
        Ok(code.map_or(Exit::Internal, Exit::Custom))
    }

    async fn wait_for_leader(
        &self,
        limit: Duration,
        remedy: &str,
        check: impl Fn() -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let poll = async {
            loop {
                check()?;
                if let Some(leader) = self.status().await?.and_then(|status| status.leader) {
                    return Ok(leader);
                }
                sleep(RETRY_DELAY).await;
            }
        };
        let report = async {
            loop {
                sleep(REPORT_INTERVAL).await;
                print_notice(&format!("still waiting for a leader: {}", self.explain_no_leader()?));
            }
        };
        tokio::select! {
            result = timeout(limit, poll) => {
                result.map_err(|_| failure(format!("no leader after {} seconds; {remedy}", limit.as_secs())))?
            }
            result = report => result,
        }
    }

    /// Returns the status if it names a possible leader.
    async fn status(&self) -> Result<Option<StatusResponse>, Failure> {
        let ids = self.possible_leaders()?;
        if ids.is_empty() {
            return Ok(None);
        }
        let options = self.settings.client_options(&self.endpoints(&ids))?;
        let status = timeout(STATUS_TIMEOUT, cluster_status(&options)).await.ok().and_then(Result::ok);
        Ok(status.filter(|status| status.leader.is_some_and(|leader| ids.contains(&leader))))
    }

    /// Returns the running nodes that clients reach, and whose links to a majority are intact. Any other node may still
    /// be reported as the leader for a while, even by itself.
    fn possible_leaders(&self) -> Result<Vec<u64>, Failure> {
        let (faults, all, mut ids) = (self.faults()?, self.ids(), self.ids_in(State::Running));
        let reached = |id: u64| all.iter().filter(|peer| !faults.is_cut(id, **peer)).count();
        ids.retain(|id| 2 * reached(*id) > all.len() && !faults.are_clients_cut(*id));
        Ok(ids)
    }

    fn endpoints(&self, ids: &[u64]) -> Vec<String> {
        (1..).zip(self.addresses()).filter(|(id, _)| ids.contains(id)).map(|(_, node)| node.client).collect()
    }

    fn explain_no_leader(&self) -> Result<String, Failure> {
        let mut text = String::new();
        // Writing to a string cannot fail.
        for id in self.ids().into_iter().filter(|id| self.state(*id) != State::Running) {
            let _ = write!(text, "node {id} is {}; ", self.describe_process(id));
        }
        for fault in self.faults()?.list() {
            let _ = write!(text, "{fault}; ");
        }
        Ok(text + "`cluster.sh status` shows what the nodes report")
    }
}
