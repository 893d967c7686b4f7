//! Drives `MutexService`, with one unary call for each `Lock` and `Unlock`.

use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_command_io::exit::Failure;
use leasehold_platform::net::Dialer;
use leasehold_platform::random;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use leasehold_proto::v1::{MutexLockRequest, MutexUnlockRequest};
use rand::RngExt;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::client_state::{ClientState, JobState, Reply, Request};
use super::leasehold_apis::OWNER;
use super::unary::{self, UnaryClient};
use super::{CONNECT_TIMEOUT, CompareWorkload, Job};
use crate::load::connection::dial_channel;
use crate::load::schedule::{Schedule, StopFlag};
use crate::load::stats::Stats;

/// Runs a job against the servers at `addresses`.
pub(super) async fn run_job(
    job: &Job,
    addresses: &[String],
    dialer: &Dialer,
    stop: &StopFlag,
) -> Result<Stats, Failure> {
    let mut stubs = Vec::with_capacity(job.connections);
    for address in addresses.iter().cycle().take(job.connections) {
        let channel = dial_channel(dialer, address, CONNECT_TIMEOUT).await.map_err(Failure::unavailable)?;
        stubs.push(MutexServiceClient::new(channel));
    }
    let clock = Clock::system();
    let job_state = JobState::new(job, clock.now());
    let try_lock = job.workload == CompareWorkload::TryBusy;
    let mut blocker = stubs[0].clone();
    let mut handles = Vec::new();
    for lock in job_state.contended_locks.iter().filter(|_| try_lock) {
        let locked = blocker.lock(lock_request(&lock.name, job.no_renewal_ttl(), true)).await;
        handles.push(locked.map_err(|status| Failure::unavailable(describe(&status)))?.into_inner().handle);
    }
    let mut clients = Vec::with_capacity(job.clients);
    for (stub, states) in stubs.iter().zip(job_state.create_clients(job)) {
        let client = || MutexClient { stub: stub.clone(), ttl: job.ttl, try_lock, handle: String::new() };
        clients.extend(states.into_iter().map(|state| (client(), state)));
    }
    let stats = unary::run_clients(clients, &Schedule::starting_now(&clock, job.warm_up, job.duration, stop)).await?;
    for handle in handles {
        blocker
            .unlock(MutexUnlockRequest { handle, ..Default::default() })
            .await
            .map_err(|status| Failure::unavailable(describe(&status)))?;
    }
    Ok(stats)
}

struct MutexClient {
    stub: MutexServiceClient<Channel>,
    ttl: Duration,
    try_lock: bool,
    /// The handle of the latest grant.
    handle: String,
}

impl UnaryClient for MutexClient {
    async fn call(&mut self, request: Request, state: &ClientState) -> Result<Reply, String> {
        let reply = match request {
            Request::Acquire => {
                let locked = self.stub.lock(lock_request(&state.lock_name, self.ttl, self.try_lock)).await;
                locked.map(|locked| self.handle = locked.into_inner().handle).map(|()| Reply::Acquired)
            }
            Request::Release => self
                .stub
                .unlock(MutexUnlockRequest { handle: self.handle.clone(), ..Default::default() })
                .await
                .map(|_| Reply::Released),
        };
        reply.or_else(|status| match status.code() {
            Code::Aborted => Ok(Reply::AlreadyHeld),
            Code::NotFound => Ok(Reply::NotHeld),
            _ => Err(describe(&status)),
        })
    }
}

fn lock_request(name: &str, ttl: Duration, try_lock: bool) -> MutexLockRequest {
    let ttl_ms = ttl.as_millis().try_into().unwrap_or(u32::MAX);
    let request_id = format!("{:032x}", random::rng().random::<u128>());
    MutexLockRequest {
        name: name.to_owned(),
        request_id,
        ttl_ms,
        try_lock,
        owner: OWNER.to_owned(),
        ..Default::default()
    }
}

fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
