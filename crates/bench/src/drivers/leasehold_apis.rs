//! Drives the same Leasehold nodes through their other APIs: Dapr's lock API, JSON holds and the Redis protocol.

use leasehold_client::ClientOptions;
use leasehold_client::clock::Clock;
use leasehold_command_io::exit::Failure;
use leasehold_local_cluster::NodeAddresses;
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::unlock_response::Status;
use leasehold_proto::dapr::{TryLockRequest, UnlockRequest};
use tonic::transport::Channel;

use super::client_state::{ClientState, JobState, Reply, Request};
use super::http::HttpApi;
use super::pipeline::{self, PipelinedConnection};
use super::unary::{self, UnaryClient};
use super::{CONNECT_TIMEOUT, Job, SystemDescription, redis};
use crate::load::connection::{self, dial_plaintext};
use crate::load::schedule::{Schedule, StopFlag};
use crate::load::stats::Stats;

/// Name of the Dapr lock store that the nodes are configured with.
pub(crate) const DAPR_STORE: &str = "lockstore";
/// The lock owner sent to these APIs.
pub(crate) const OWNER: &str = "leasehold-bench";

/// A lock API other than the native gRPC one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    DaprGrpc,
    DaprHttp,
    HttpHold,
    Redis,
}

/// One API of the Leasehold cluster, with the addresses of all nodes.
pub(crate) struct LeaseholdApi {
    pub(crate) protocol: Protocol,
    pub(crate) nodes: Vec<NodeAddresses>,
}

impl LeaseholdApi {
    pub(crate) fn describe(&self) -> SystemDescription {
        let (name, operations) = match self.protocol {
            Protocol::DaprGrpc => ("dapr-grpc", "Dapr's TryLockAlpha1 and UnlockAlpha1; unary calls"),
            Protocol::DaprHttp => {
                ("dapr-http", "Dapr's lock and unlock over HTTP/1.1; one call in flight per connection")
            }
            Protocol::HttpHold => ("hold", "Hold and EndHold as JSON over HTTP/1.1; one call in flight per connection"),
            Protocol::Redis => ("leasehold-redis", "SET NX PX, compare-and-delete script via EVALSHA; pipelined"),
        };
        let version = env!("CARGO_PKG_VERSION").to_owned();
        SystemDescription { name, version, durability: "the same Leasehold nodes, through another API", operations }
    }

    pub(crate) async fn measure(&self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        let options = ClientOptions::new(self.nodes.iter().map(|node| node.client.clone()));
        let client_addresses = connection::target_addresses(&options, job.target).await?;
        let target_nodes = self.nodes.iter().filter(|node| client_addresses.contains(&node.client));
        let addresses: Vec<String> = match self.protocol {
            Protocol::DaprGrpc => client_addresses,
            Protocol::DaprHttp | Protocol::HttpHold => target_nodes.map(|node| node.http.clone()).collect(),
            Protocol::Redis => target_nodes.filter_map(|node| node.redis.clone()).collect(),
        };
        if self.protocol == Protocol::Redis {
            return redis::run_job(&addresses, job, stop).await;
        }
        let to_failure = |problem: String| Failure::unavailable(format!("{}: {problem}", self.describe().name));
        let clock = Clock::system();
        let states = JobState::new(job, clock.now()).create_clients(job);
        let expiry_s = i32::try_from(job.ttl.as_secs()).unwrap_or(i32::MAX).max(1);
        let address = |index: usize| &addresses[index % addresses.len()];
        if self.protocol == Protocol::DaprGrpc {
            let mut dapr_clients = Vec::with_capacity(job.clients);
            for (index, states) in states.into_iter().enumerate() {
                let dapr = DaprClient::new(dial_plaintext(address(index), CONNECT_TIMEOUT).await.map_err(to_failure)?);
                dapr_clients
                    .extend(states.into_iter().map(|state| (DaprGrpcClient { dapr: dapr.clone(), expiry_s }, state)));
            }
            return unary::run_clients(dapr_clients, &Schedule::starting_now(&clock, job.warm_up, job.duration, stop))
                .await;
        }
        let mut connections = Vec::with_capacity(job.connections);
        for index in 0..job.connections {
            let stream = pipeline::connect(address(index)).await.map_err(to_failure)?;
            let api = if self.protocol == Protocol::HttpHold {
                HttpApi::new_hold_api(job.ttl)
            } else {
                HttpApi::Dapr { expiry_s }
            };
            connections.push(PipelinedConnection { stream, codec: api });
        }
        pipeline::run_connections(connections, states, &Schedule::starting_now(&clock, job.warm_up, job.duration, stop))
            .await
    }
}

struct DaprGrpcClient {
    dapr: DaprClient<Channel>,
    expiry_s: i32,
}

impl UnaryClient for DaprGrpcClient {
    async fn call(&mut self, request: Request, state: &ClientState) -> Result<Reply, String> {
        let (store_name, resource_id, lock_owner) = (DAPR_STORE.to_owned(), state.lock_name.clone(), OWNER.to_owned());
        let to_message = |status: tonic::Status| format!("{:?}: {}", status.code(), status.message());
        match request {
            Request::Acquire => {
                let request = TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds: self.expiry_s };
                let locked = self.dapr.try_lock_alpha1(request).await.map_err(to_message)?;
                Ok(if locked.into_inner().success { Reply::Acquired } else { Reply::AlreadyHeld })
            }
            Request::Release => {
                let request = UnlockRequest { store_name, resource_id, lock_owner };
                let unlocked = self.dapr.unlock_alpha1(request).await.map_err(to_message)?;
                Ok(if unlocked.into_inner().status() == Status::Success { Reply::Released } else { Reply::NotHeld })
            }
        }
    }
}
