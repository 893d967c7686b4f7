//! Leasehold in a comparison: three nodes of this binary.

use std::path::Path;
use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_cli::nodes::{Addresses, Nodes, Place};
use leasehold_cli::secret::TemporarySecret;
use leasehold_client::ClientOptions;
use leasehold_platform::net::Dialer;

use super::doors::STORE;
use super::{About, Job};
use crate::load::record::Record;
use crate::load::schedule::Stop;
use crate::load::{self, Plan};
use crate::load::{connection, own};

pub(crate) struct Leasehold {
    nodes: Nodes,
    /// None: nothing is encrypted.
    secret: Option<TemporarySecret>,
}

impl Leasehold {
    /// With `doors` the nodes also serve Dapr's lock API and the Redis protocol.
    pub(crate) async fn start(folder: &Path, doors: bool) -> Result<Self, Failure> {
        let flags: &[&str] = if doors { &["--dapr-store", STORE] } else { &[] };
        let place = Place { flags, redis: doors, ..own::place(Some(folder)) };
        let mut nodes = Nodes::prepare(own::NODES, place)?;
        own::start(&mut nodes, &Dialer::tcp()).await?;
        Ok(Self { nodes, secret: None })
    }

    /// Starts nodes whose connections are all encrypted.
    pub(crate) async fn start_encrypted(folder: &Path) -> Result<Self, Failure> {
        let secret = TemporarySecret::new()?;
        let place = Place { flags: &["--secret-file", secret.path()], ..own::place(Some(folder)) };
        let mut nodes = Nodes::prepare(own::NODES, place)?;
        own::start(&mut nodes, &secret.dialer()).await?;
        Ok(Self { nodes, secret: Some(secret) })
    }

    fn dialer(&self) -> Dialer {
        self.secret.as_ref().map_or_else(Dialer::tcp, TemporarySecret::dialer)
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &Stop) -> Result<Record, Failure> {
        self.nodes.check()?;
        let options = ClientOptions { dialer: self.dialer(), ..ClientOptions::new(self.nodes.endpoints()) };
        let addresses = connection::addresses(&options, job.target).await?;
        load(job, addresses, &options.dialer, options.connect_timeout, stop).await
    }

    pub(crate) fn about(&self, unary: bool) -> About {
        About {
            name: if self.secret.is_some() { "leasehold-tls" } else { "leasehold" },
            version: env!("CARGO_PKG_VERSION").to_owned(),
            durability: "3 nodes, synced (fdatasync) on a quorum before responding",
            operations: if unary {
                "Acquire with a new lease (contended: queued in a session), Release; unary calls"
            } else {
                "Acquire with a new lease (contended: queued in a session), Release; one stream per connection"
            },
        }
    }

    pub(crate) fn addresses(&self) -> Vec<Addresses> {
        self.nodes.addresses().cloned().collect()
    }

    pub(crate) async fn end(&mut self) {
        self.nodes.end().await;
    }
}

/// Runs a job against servers that speak Leasehold's API.
pub(crate) async fn load(
    job: &Job,
    addresses: Vec<String>,
    dialer: &Dialer,
    bound: Duration,
    stop: &Stop,
) -> Result<Record, Failure> {
    let plan = Plan {
        workload: job.workload(),
        callers: job.callers,
        held: 0,
        held_for: None,
        connections: job.connections,
        addresses,
        dialer: dialer.clone(),
        unary: job.unary,
        namespace: "default".to_owned(),
        ttl: job.ttl,
        warm_up: job.warm_up,
        length: job.length,
        bound,
        leader_pid: None,
    };
    Ok(load::run(&plan, stop).await?.record)
}
