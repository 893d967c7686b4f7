//! The same nodes of Leasehold, through their other doors: Dapr's lock API and the Redis protocol.

use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_cli::nodes::Addresses;
use leasehold_client::ClientOptions;
use leasehold_client::clock::Clock;
use leasehold_platform::names;
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::unlock_response::Status;
use leasehold_proto::dapr::{TryLockRequest, UnlockRequest};
use tonic::transport::Channel;

use super::calls::{self, Calls};
use super::http::{Api, Http};
use super::pipeline::{self, Line};
use super::processes::unavailable;
use super::seat::{Floor, Reply, Request, Seat};
use super::{About, Job, redis};
use crate::load::connection::{self, dial};
use crate::load::record::Record;
use crate::load::schedule::{Schedule, Stop};

/// The lock store of Dapr's API that the nodes are started with.
pub(crate) const STORE: &str = "lockstore";
/// Names a caller to these APIs.
pub(crate) const OWNER: &str = "leasehold-bench";
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// A way to the locks beside the native one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    DaprGrpc,
    DaprHttp,
    Hold,
    Redis,
}

/// One door of all nodes.
pub(crate) struct Door {
    pub(crate) protocol: Protocol,
    pub(crate) nodes: Vec<Addresses>,
}

impl Door {
    pub(crate) fn about(&self) -> About {
        let (name, operations) = match self.protocol {
            Protocol::DaprGrpc => ("dapr-grpc", "Dapr's TryLockAlpha1 and UnlockAlpha1; unary calls"),
            Protocol::DaprHttp => {
                ("dapr-http", "Dapr's lock and unlock over HTTP/1.1; one call in flight per connection")
            }
            Protocol::Hold => ("hold", "Hold and EndHold as JSON over HTTP/1.1; one call in flight per connection"),
            Protocol::Redis => ("redis-door", "SET NX PX, compare-and-delete script via EVALSHA; pipelined"),
        };
        let version = env!("CARGO_PKG_VERSION").to_owned();
        About { name, version, durability: "the same Leasehold nodes, through another API", operations }
    }

    pub(crate) async fn measure(&self, job: &Job, stop: &Stop) -> Result<Record, Failure> {
        let options = ClientOptions::new(self.nodes.iter().map(|node| node.client.clone()));
        let clients = connection::addresses(&options, job.target).await?;
        let meant = self.nodes.iter().filter(|node| clients.contains(&node.client));
        let addresses: Vec<String> = match self.protocol {
            Protocol::DaprGrpc => clients,
            Protocol::DaprHttp | Protocol::Hold => meant.map(|node| node.http.clone()).collect(),
            Protocol::Redis => meant.filter_map(|node| node.redis.clone()).collect(),
        };
        if self.protocol == Protocol::Redis {
            return redis::load(&addresses, job, stop).await;
        }
        let failed = |problem: String| unavailable(&format!("{}: {problem}", self.about().name));
        let clock = Clock::system();
        let seats = Floor::new(job, clock.now()).seats(job);
        let expiry_s = i32::try_from(job.ttl.as_secs()).unwrap_or(i32::MAX).max(1);
        let address = |number: usize| &addresses[number % addresses.len()];
        if self.protocol == Protocol::DaprGrpc {
            let mut callers = Vec::with_capacity(job.callers);
            for (number, seats) in seats.into_iter().enumerate() {
                let dapr = DaprClient::new(dial(address(number), CONNECT_MAX).await.map_err(failed)?);
                callers.extend(seats.into_iter().map(|seat| (Grpc { dapr: dapr.clone(), expiry_s }, seat)));
            }
            return calls::drive(callers, &Schedule::begin(&clock, job.warm_up, job.length, stop)).await;
        }
        let mut lines = Vec::with_capacity(job.connections);
        for number in 0..job.connections {
            let stream = names::connect(address(number)).await.map_err(|error| failed(error.to_string()))?;
            stream.set_nodelay(true).map_err(|error| failed(error.to_string()))?;
            let api = if self.protocol == Protocol::Hold { Api::hold(job.ttl) } else { Api::Dapr { expiry_s } };
            lines.push(Line { stream, dialect: Http { api } });
        }
        pipeline::drive(lines, seats, &Schedule::begin(&clock, job.warm_up, job.length, stop)).await
    }
}

struct Grpc {
    dapr: DaprClient<Channel>,
    expiry_s: i32,
}

impl Calls for Grpc {
    async fn call(&mut self, request: Request, seat: &Seat) -> Result<Reply, String> {
        let (store_name, resource_id, lock_owner) = (STORE.to_owned(), seat.lock.clone(), OWNER.to_owned());
        let refused = |status: tonic::Status| format!("{:?}: {}", status.code(), status.message());
        match request {
            Request::Take => {
                let request = TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds: self.expiry_s };
                let locked = self.dapr.try_lock_alpha1(request).await.map_err(refused)?;
                Ok(if locked.into_inner().success { Reply::Taken } else { Reply::Held })
            }
            Request::Give => {
                let request = UnlockRequest { store_name, resource_id, lock_owner };
                let unlocked = self.dapr.unlock_alpha1(request).await.map_err(refused)?;
                Ok(if unlocked.into_inner().status() == Status::Success { Reply::Given } else { Reply::NotHeld })
            }
        }
    }
}
