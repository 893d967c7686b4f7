//! Driver for Leasehold: three nodes running this binary.

use std::path::Path;
use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_command_io::exit::Failure;
use leasehold_local_cluster::{LocalCluster, NodeAddresses, TemporarySecret};
use leasehold_platform::net::Dialer;

use super::leasehold_apis::DAPR_STORE;
use super::{Job, SystemDescription, mutex};
use crate::launch_cluster;
use crate::load::schedule::StopFlag;
use crate::load::stats::Stats;
use crate::load::{self, RunPlan, connection};

pub(crate) struct Leasehold {
    cluster: LocalCluster,
    /// The cluster secret, or `None` if TLS is disabled.
    secret: Option<TemporarySecret>,
}

impl Leasehold {
    /// Starts the nodes. If `with_all_apis` is set, they also serve Dapr's lock API and the Redis protocol.
    pub(crate) async fn start(dir: &Path, with_all_apis: bool) -> Result<Self, Failure> {
        let flags: &[&str] =
            if with_all_apis { &["--dapr-store", DAPR_STORE, "--dapr-app-id", "default"] } else { &[] };
        let cluster = launch_cluster(Some(dir), with_all_apis, flags, &Dialer::tcp()).await?;
        Ok(Self { cluster, secret: None })
    }

    /// Starts the nodes with TLS on all connections.
    pub(crate) async fn start_encrypted(dir: &Path) -> Result<Self, Failure> {
        let secret = TemporarySecret::new()?;
        let cluster = launch_cluster(Some(dir), false, &["--secret-file", secret.path()], &secret.dialer()).await?;
        Ok(Self { cluster, secret: Some(secret) })
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        self.cluster.ensure_running()?;
        let dialer = self.secret.as_ref().map_or_else(Dialer::tcp, TemporarySecret::dialer);
        let options = ClientOptions { dialer, ..ClientOptions::new(self.cluster.endpoints()) };
        let addresses = connection::target_addresses(&options, job.target).await?;
        if job.unary {
            return mutex::run_job(job, &addresses, &options.dialer, stop).await;
        }
        run_on_streams(job, addresses, &options.dialer, options.connect_timeout, stop).await
    }

    pub(crate) fn describe(&self, unary: bool) -> SystemDescription {
        SystemDescription {
            name: if self.secret.is_some() { "leasehold-tls" } else { "leasehold" },
            version: env!("CARGO_PKG_VERSION").to_owned(),
            durability: "3 nodes, synced (fdatasync) on a quorum before responding",
            operations: if unary {
                "Lock and Unlock; unary calls"
            } else {
                "Acquire with a new lease (contended: queued in a session), Release; one stream per connection"
            },
        }
    }

    pub(crate) fn addresses(&self) -> Vec<NodeAddresses> {
        self.cluster.addresses()
    }

    pub(crate) fn stop(&mut self) {
        self.cluster.kill_all();
    }
}

/// Runs a job on `Connect` streams.
async fn run_on_streams(
    job: &Job,
    addresses: Vec<String>,
    dialer: &Dialer,
    connect_timeout: Duration,
    stop: &StopFlag,
) -> Result<Stats, Failure> {
    let plan = RunPlan {
        workload: job.to_workload(),
        clients: job.clients,
        preload_count: 0,
        preload_ttl: None,
        connections: job.connections,
        addresses,
        dialer: dialer.clone(),
        unary: false,
        namespace: "default".to_owned(),
        ttl: job.ttl,
        warm_up: job.warm_up,
        duration: job.duration,
        connect_timeout,
        leader_pid: None,
    };
    Ok(load::run(&plan, stop).await?.stats)
}
