//! The steps of the demo. The demo fails if any step has an unexpected result.

use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use leasehold_client::{Client, ClientOptions, Guard, LockInfo, StatusResponse, Token, TryAcquire, cluster_status};
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::print_output;
use leasehold_local_cluster::{LocalCluster, is_formed};
use leasehold_platform::net::Dialer;
use tokio::task::JoinHandle;

use super::with_step_timeout;

const LOCK_NAME: &str = "nightly-report";
const TTL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Scenario {
    clock: Clock,
    started_at: Moment,
    dialer: Dialer,
}

impl Scenario {
    pub(super) fn new(dialer: Dialer) -> Self {
        let clock = Clock::system();
        let started_at = clock.now();
        Self { clock, started_at, dialer }
    }

    pub(super) async fn run(&self, nodes: &mut LocalCluster) -> Result<(), Failure> {
        let (leader, [one, other]) = self.find_leader(nodes).await?;
        let alice = self.connect(nodes, one, "alice").await?;
        let bob = self.connect(nodes, other, "bob").await?;
        let guard = self.acquire_lock(&alice, &bob, one, other).await?;
        let waiting = self.queue_waiter(&bob, other).await?;
        self.kill_leader(nodes, leader, other, &guard, &bob).await?;
        self.release_to_waiter(guard, waiting).await?;
        self.restart_and_catch_up(nodes, leader).await
    }

    pub(super) fn print_step(&self, text: &str) {
        let since = self.clock.now().since(self.started_at);
        print_output(&format!("{:>7.3} s  {text}", since.as_secs_f64()));
    }

    fn client_options(&self, endpoints: Vec<String>, owner: &str) -> ClientOptions {
        let (owner, dialer) = (owner.to_owned(), self.dialer.clone());
        ClientOptions { owner, dialer, session_ttl: TTL, ..ClientOptions::new(endpoints) }
    }

    async fn connect(&self, nodes: &LocalCluster, id: u64, owner: &str) -> Result<Client, Failure> {
        Ok(Client::connect(self.client_options(vec![nodes.node(id).addresses.client.clone()], owner)).await?)
    }

    /// Returns the leader and two other nodes.
    async fn find_leader(&self, nodes: &mut LocalCluster) -> Result<(u64, [u64; 2]), Failure> {
        let (count, dir) = (nodes.nodes.len(), nodes.dir.path().display());
        self.print_step(&format!("started {count} server processes on loopback, data in {dir}"));
        let status = nodes.wait_for_status(&self.dialer, |_| true).await?;
        let leader = status.leader.unwrap_or_default();
        self.print_step(&format!("node {leader} was elected leader, term {}", status.term));
        let mut others = nodes.nodes.iter().map(|node| node.id).filter(|id| *id != leader);
        match (others.next(), others.next()) {
            (Some(one), Some(other)) => Ok((leader, [one, other])),
            _ => Err(Failure::internal("too few nodes")),
        }
    }

    async fn acquire_lock(
        &self,
        alice: &Client,
        bob: &Client,
        alice_node: u64,
        bob_node: u64,
    ) -> Result<Guard, Failure> {
        let outcome = with_step_timeout("the lock", async { Ok(alice.lock(LOCK_NAME).try_acquire().await?) }).await?;
        let TryAcquire::Acquired(guard) = outcome else {
            return Err(Failure::internal(format!("{LOCK_NAME} is already held in a new cluster")));
        };
        let token = guard.token();
        self.print_step(&format!(
            "alice acquired the lock {LOCK_NAME:?} through node {alice_node}: fencing token {token}"
        ));
        let lock = with_step_timeout("a read of the lock", async { Ok(bob.get(LOCK_NAME).await?) }).await?;
        check_holder(&lock, "alice", token)?;
        self.print_step(&format!("node {bob_node} agrees: held by alice, token {token}"));
        Ok(guard)
    }

    async fn queue_waiter(&self, bob: &Client, bob_node: u64) -> Result<PendingAcquire, Failure> {
        let waiting = tokio::spawn(bob.lock(LOCK_NAME).acquire());
        with_step_timeout("the queue", async {
            while bob.get(LOCK_NAME).await?.waiter_count == 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        })
        .await?;
        self.print_step(&format!("bob is queued for the lock through node {bob_node}"));
        Ok(waiting)
    }

    async fn kill_leader(
        &self,
        nodes: &mut LocalCluster,
        leader: u64,
        other: u64,
        guard: &Guard,
        bob: &Client,
    ) -> Result<(), Failure> {
        let pid = nodes.node(leader).pid().unwrap_or_default();
        nodes.node_mut(leader).kill();
        let killed = self.clock.now();
        self.print_step(&format!("kill -9 {pid}: node {leader}, the leader, is down"));
        let read = async { Ok(bob.get(LOCK_NAME).await?) };
        let lock = with_step_timeout("a read of the lock after the leader died", read).await?;
        let gap = self.clock.now().since(killed);
        check_holder(&lock, "alice", guard.token())?;
        let survivors = self.client_options(vec![nodes.node(other).addresses.client.clone()], "demo");
        let (successor, status) = with_step_timeout("a new leader", async {
            loop {
                match current_leader(&survivors).await {
                    Some((new, status)) if new != leader => return Ok((new, status)),
                    _ => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        })
        .await?;
        let (term, token) = (status.term, guard.token());
        self.print_step(&format!(
            "node {successor} is the new leader, term {term}; {} ms after the kill, a read shows that alice \
             holds the lock (still token {token})",
            gap.as_millis()
        ));
        if !guard.is_held() {
            return Err(Failure::internal("alice lost the lock"));
        }
        Ok(())
    }

    async fn release_to_waiter(&self, guard: Guard, pending_acquire: PendingAcquire) -> Result<(), Failure> {
        let old = guard.token();
        let response = with_step_timeout("the release", async { Ok(guard.release().await?) }).await?;
        if !response.released {
            return Err(Failure::internal("alice lost the lock before releasing it"));
        }
        self.print_step("alice released it");
        let granted = async { Ok(pending_acquire.await.map_err(|error| Failure::internal(error.to_string()))??) };
        let guard = with_step_timeout("bob's turn", granted).await?;
        let new = guard.token();
        if new <= old {
            return Err(Failure::internal(format!("bob's token {new} is not greater than alice's token {old}")));
        }
        self.print_step(&format!(
            "bob, first in the queue, acquired it: token {new} > {old}, so storage can reject a late write from alice"
        ));
        with_step_timeout("bob's release", async { Ok(guard.release().await?) }).await?;
        Ok(())
    }

    async fn restart_and_catch_up(&self, nodes: &mut LocalCluster, killed_node: u64) -> Result<(), Failure> {
        nodes.start_all()?;
        self.print_step(&format!("restarting node {killed_node} with its existing data"));
        let applied = nodes.wait_for_status(&self.dialer, is_formed).await?.nodes[0].applied;
        self.print_step(&format!(
            "node {killed_node} has caught up: all {} nodes have applied the log up to index {applied}",
            nodes.nodes.len()
        ));
        Ok(())
    }
}

type PendingAcquire = JoinHandle<Result<Guard, leasehold_client::Error>>;

/// Returns the leader and the status, or `None` if the cluster does not respond or has no leader.
async fn current_leader(options: &ClientOptions) -> Option<(u64, StatusResponse)> {
    let status = cluster_status(options).await.ok()?;
    status.leader.map(|leader| (leader, status))
}

fn check_holder(lock: &LockInfo, owner: &str, token: Token) -> Result<(), Failure> {
    match lock.holders.as_slice() {
        [holder] if holder.owner == owner && holder.token == token.0 => Ok(()),
        other => {
            Err(Failure::internal(format!("expected {owner} to hold the lock with token {token}, found: {other:?}")))
        }
    }
}
