//! etcd: three nodes of Debian's package, with default timing.

use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_client::clock::Clock;
use tokio::process::Command;

use super::calls::{self, Calls};
use super::etcd_client::{EtcdClient, arguments};
use super::processes::{Processes, find, first_line, free_ports, unavailable};
use super::seat::{Floor, Reply, Request, Seat};
use super::{About, Job, Work};
use crate::load::connection::{Target, dial};
use crate::load::record::Record;
use crate::load::schedule::{Schedule, Stop};

const NODES: usize = 3;
const CONNECT_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Etcd {
    pub(crate) processes: Processes,
    /// `host:port` of each node.
    addresses: Vec<String>,
    version: String,
}

pub(crate) fn program() -> Result<PathBuf, Failure> {
    find("etcd", "etcd-server")
}

impl Etcd {
    pub(crate) async fn start(folder: &Path) -> Result<Self, Failure> {
        let program = program()?;
        let ports = free_ports(2 * NODES)?;
        let (clients, peers) = ports.split_at(NODES);
        let listed = (1..).zip(peers).map(|(id, peer)| format!("n{id}=http://127.0.0.1:{peer}"));
        let listed = listed.collect::<Vec<_>>().join(",");
        let mut processes = Processes::default();
        for (id, (client, peer)) in (1..).zip(clients.iter().zip(peers)) {
            let (client, peer) = (format!("127.0.0.1:{client}"), format!("127.0.0.1:{peer}"));
            let data_dir = folder.join(format!("etcd-{id}"));
            let mut command = Command::new(&program);
            command.args(arguments(&format!("n{id}"), &data_dir, &client, &peer, &listed));
            processes.start(&format!("etcd-{id}"), folder, &mut command)?;
        }
        let addresses: Vec<String> = clients.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        processes.wait("an etcd leader", || leader(&addresses)).await?;
        let version = first_line(&program, "--version").await;
        let version = version.rsplit(' ').next().unwrap_or("").to_owned();
        Ok(Self { processes, addresses, version })
    }

    pub(crate) fn about(&self, work: Work) -> About {
        About {
            name: "etcd",
            version: self.version.clone(),
            durability: "3 nodes, synced (fdatasync) on a quorum before responding",
            operations: match work {
                Work::Contended => "Lock and Unlock (etcd's lock service), one pre-created lease per client",
                _ => "Txn that creates the key under an existing lease, DeleteRange; unary calls",
            },
        }
    }

    /// The addresses of the nodes that `target` means.
    async fn targets(&self, target: Target) -> Result<Vec<String>, Failure> {
        let led = || async { leader(&self.addresses).await.ok_or_else(|| unavailable("etcd has no leader")) };
        Ok(match target {
            Target::All => self.addresses.clone(),
            Target::Leader => vec![self.addresses[led().await?].clone()],
            Target::Follower => {
                let leader = led().await?;
                let others = self.addresses.iter().enumerate().filter(|(at, _)| *at != leader);
                others.map(|(_, address)| address.clone()).collect()
            }
        })
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &Stop) -> Result<Record, Failure> {
        self.processes.check()?;
        let targets = self.targets(job.target).await?;
        let failed = |problem: String| unavailable(&format!("etcd: {problem}"));
        let mut clients = Vec::with_capacity(job.connections);
        for number in 0..job.connections {
            let address = &targets[number % targets.len()];
            clients.push(EtcdClient::new(dial(address, CONNECT_MAX).await.map_err(failed)?));
        }
        let clock = Clock::system();
        let floor = Floor::new(job, clock.now());
        let ttl_s = i64::try_from(job.long_ttl().as_secs()).unwrap_or(i64::MAX);
        let mut leases = Vec::new();
        let held = clients[0].lease_grant(ttl_s).await.map_err(failed)?;
        leases.push(held);
        if job.work == Work::TryBusy {
            for lock in &floor.shared {
                clients[0].create(&lock.name, held).await.map_err(failed)?;
            }
        }
        let mut callers = Vec::with_capacity(job.callers);
        for (client, seats) in clients.iter().zip(floor.seats(job)) {
            let mut lease = client.clone().lease_grant(ttl_s).await.map_err(failed)?;
            leases.push(lease);
            for (number, seat) in seats.into_iter().enumerate() {
                // In etcd's lock service a lock belongs to a lease. Two callers under one lease would hold it together.
                if job.work == Work::Contended && number > 0 {
                    lease = client.clone().lease_grant(ttl_s).await.map_err(failed)?;
                    leases.push(lease);
                }
                callers.push((Caller { client: client.clone(), lease, key: Vec::new(), work: job.work }, seat));
            }
        }
        let ended = calls::drive(callers, &Schedule::begin(&clock, job.warm_up, job.length, stop)).await;
        for lease in leases {
            clients[0].lease_revoke(lease).await.map_err(failed)?;
        }
        ended
    }
}

/// The place of the leader in `addresses`, if all nodes follow the same one.
async fn leader(addresses: &[String]) -> Option<usize> {
    let mut members = Vec::new();
    let mut leaders = Vec::new();
    for address in addresses {
        let mut client = EtcdClient::new(dial(address, CONNECT_MAX).await.ok()?);
        let status = tokio::time::timeout(CONNECT_MAX, client.status()).await.ok()?.ok()?;
        members.push(status.header?.member_id);
        leaders.push(status.leader);
    }
    let first = *leaders.first()?;
    let agreed = first != 0 && leaders.iter().all(|leader| *leader == first);
    members.iter().position(|member| agreed && *member == first)
}

struct Caller {
    client: EtcdClient,
    lease: i64,
    /// The key that holds the lock, in etcd's lock service.
    key: Vec<u8>,
    work: Work,
}

impl Calls for Caller {
    async fn call(&mut self, request: Request, seat: &Seat) -> Result<Reply, String> {
        let Self { client, lease, key, work } = self;
        Ok(match (request, work) {
            (Request::Take, Work::Contended) => {
                *key = client.lock(&seat.lock, *lease).await?.key;
                Reply::Taken
            }
            (Request::Give, Work::Contended) => {
                client.unlock(key.clone()).await?;
                Reply::Given
            }
            (Request::Take, _) if client.create(&seat.lock, *lease).await? => Reply::Taken,
            (Request::Take, _) => Reply::Held,
            (Request::Give, _) if client.delete(&seat.lock).await? => Reply::Given,
            (Request::Give, _) => Reply::NotHeld,
        })
    }
}
