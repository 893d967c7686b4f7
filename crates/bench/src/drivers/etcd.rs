//! Driver for etcd: three nodes from the Debian package, with default timing settings.

use std::path::{Path, PathBuf};

use leasehold_client::clock::Clock;
use leasehold_command_io::exit::Failure;
use tokio::process::Command;

use super::client_state::{ClientState, JobState, Reply, Request};
use super::etcd_client::{EtcdClient, server_args};
use super::processes::{ChildProcesses, find_in_path, free_ports, version_line};
use super::unary::{self, UnaryClient};
use super::{CONNECT_TIMEOUT, CompareWorkload, Job, SystemDescription};
use crate::load::connection::{Target, dial_plaintext};
use crate::load::schedule::{Schedule, StopFlag};
use crate::load::stats::Stats;

const NODE_COUNT: usize = 3;

pub(crate) struct Etcd {
    pub(crate) processes: ChildProcesses,
    /// `host:port` of each node.
    addresses: Vec<String>,
    version: String,
}

pub(crate) fn find_binary() -> Result<PathBuf, Failure> {
    find_in_path("etcd", "etcd-server")
}

impl Etcd {
    pub(crate) async fn start(dir: &Path) -> Result<Self, Failure> {
        let program = find_binary()?;
        let ports = free_ports(2 * NODE_COUNT)?;
        let (clients, peers) = ports.split_at(NODE_COUNT);
        let initial_cluster = (1..).zip(peers).map(|(id, peer)| format!("n{id}=http://127.0.0.1:{peer}"));
        let initial_cluster = initial_cluster.collect::<Vec<_>>().join(",");
        let mut processes = ChildProcesses::default();
        for (id, (client, peer)) in (1..).zip(clients.iter().zip(peers)) {
            let (client, peer) = (format!("127.0.0.1:{client}"), format!("127.0.0.1:{peer}"));
            let data_dir = dir.join(format!("etcd-{id}"));
            let mut command = Command::new(&program);
            command.args(server_args(&format!("n{id}"), &data_dir, &client, &peer, &initial_cluster));
            processes.start(&format!("etcd-{id}"), dir, &mut command)?;
        }
        let addresses: Vec<String> = clients.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        processes.wait_until("an etcd leader", || find_leader_index(&addresses)).await?;
        let version = version_line(&program, "--version").await;
        let version = version.rsplit(' ').next().unwrap_or("").to_owned();
        Ok(Self { processes, addresses, version })
    }

    pub(crate) fn describe(&self, workload: CompareWorkload) -> SystemDescription {
        SystemDescription {
            name: "etcd",
            version: self.version.clone(),
            durability: "3 nodes, synced (fdatasync) on a quorum before responding",
            operations: match workload {
                CompareWorkload::Contended => "Lock and Unlock (etcd's lock service), one pre-created lease per client",
                _ => "Txn that creates the key under an existing lease, DeleteRange; unary calls",
            },
        }
    }

    /// Returns the addresses of the nodes selected by `target`.
    async fn target_addresses(&self, target: Target) -> Result<Vec<String>, Failure> {
        if target == Target::All {
            return Ok(self.addresses.clone());
        }
        let leader = find_leader_index(&self.addresses).await;
        let leader = leader.ok_or_else(|| Failure::unavailable("etcd has no leader"))?;
        let is_wanted = |index: &usize| (*index == leader) == (target == Target::Leader);
        Ok((0..NODE_COUNT).filter(is_wanted).map(|index| self.addresses[index].clone()).collect())
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        self.processes.ensure_running()?;
        let targets = self.target_addresses(job.target).await?;
        let to_failure = |problem: String| Failure::unavailable(format!("etcd: {problem}"));
        let mut clients = Vec::with_capacity(job.connections);
        for index in 0..job.connections {
            let address = &targets[index % targets.len()];
            clients.push(EtcdClient::new(dial_plaintext(address, CONNECT_TIMEOUT).await.map_err(to_failure)?));
        }
        let clock = Clock::system();
        let job_state = JobState::new(job, clock.now());
        let ttl_s = i64::try_from(job.no_renewal_ttl().as_secs()).unwrap_or(i64::MAX);

        let holder_lease = clients[0].lease_grant(ttl_s).await.map_err(to_failure)?;
        let mut leases = vec![holder_lease];
        if job.workload == CompareWorkload::TryBusy {
            for lock in &job_state.contended_locks {
                clients[0].create_if_absent(&lock.name, holder_lease).await.map_err(to_failure)?;
            }
        }
        let mut lock_clients = Vec::with_capacity(job.clients);
        for (client, states) in clients.iter().zip(job_state.create_clients(job)) {
            let mut lease_id = client.clone().lease_grant(ttl_s).await.map_err(to_failure)?;
            leases.push(lease_id);
            for (index, state) in states.into_iter().enumerate() {
                // In etcd's lock service, a lock belongs to a lease. Two clients sharing a lease would both hold the
                // lock.
                if job.workload == CompareWorkload::Contended && index > 0 {
                    lease_id = client.clone().lease_grant(ttl_s).await.map_err(to_failure)?;
                    leases.push(lease_id);
                }
                let client =
                    EtcdLockClient { client: client.clone(), lease_id, key: Vec::new(), workload: job.workload };
                lock_clients.push((client, state));
            }
        }
        let result =
            unary::run_clients(lock_clients, &Schedule::starting_now(&clock, job.warm_up, job.duration, stop)).await;
        for lease_id in leases {
            clients[0].lease_revoke(lease_id).await.map_err(to_failure)?;
        }
        result
    }
}

/// Returns the index of the leader in `addresses`, or `None` unless all nodes agree on the leader.
async fn find_leader_index(addresses: &[String]) -> Option<usize> {
    let mut members = Vec::new();
    let mut leaders = Vec::new();
    for address in addresses {
        let mut client = EtcdClient::new(dial_plaintext(address, CONNECT_TIMEOUT).await.ok()?);
        let status = tokio::time::timeout(CONNECT_TIMEOUT, client.status()).await.ok()?.ok()?;
        members.push(status.header?.member_id);
        leaders.push(status.leader);
    }
    let first = *leaders.first()?;
    let all_agree = first != 0 && leaders.iter().all(|leader| *leader == first);
    members.iter().position(|member| all_agree && *member == first)
}

struct EtcdLockClient {
    client: EtcdClient,
    lease_id: i64,
    /// The ownership key returned by etcd's lock service.
    key: Vec<u8>,
    workload: CompareWorkload,
}

impl UnaryClient for EtcdLockClient {
    async fn call(&mut self, request: Request, state: &ClientState) -> Result<Reply, String> {
        let Self { client, lease_id, key, workload } = self;
        Ok(match (request, workload) {
            (Request::Acquire, CompareWorkload::Contended) => {
                *key = client.lock(&state.lock_name, *lease_id).await?.key;
                Reply::Acquired
            }
            (Request::Release, CompareWorkload::Contended) => {
                client.unlock(key.clone()).await?;
                Reply::Released
            }
            (Request::Acquire, _) if client.create_if_absent(&state.lock_name, *lease_id).await? => Reply::Acquired,
            (Request::Acquire, _) => Reply::AlreadyHeld,
            (Request::Release, _) if client.delete(&state.lock_name).await? => Reply::Released,
            (Request::Release, _) => Reply::NotHeld,
        })
    }
}
