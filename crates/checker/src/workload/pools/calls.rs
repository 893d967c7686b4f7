//! Sends the calls on a pool, retries them on the next node, and records every attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::{CancellationToken, ClientOptions};
use leasehold_platform::net::AuthChannel;
use leasehold_platform::random;
use leasehold_proto::v1::change_setting_request::Change;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::{self, setting};
use rand::RngExt;
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt;

use super::Request;
use crate::clock::Moment;
use crate::history::{PoolCall, PoolHoldState, PoolHolder, PoolLimit, PoolRecord, PoolState, PoolWaiter, Recorder};
use crate::workload::ConnectionPool;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The limit in every request. It is above all stored limits, so a cluster that applies it grants too much.
const REQUESTED_LIMIT: u32 = 16;

/// Its calls return `None` if they are rejected, or have not succeeded by the deadline.
pub(super) struct PoolClient {
    connections: ConnectionPool,
    recorder: Recorder,
    ttl: Duration,
    node: usize,
    deadline: Moment,
    stop: CancellationToken,
    lock: Arc<str>,
    /// The ids of the round's holds that have not been released, by owner.
    hold_ids: BTreeMap<&'static str, String>,
}

impl PoolClient {
    pub(super) fn new(options: &ClientOptions, ttl: Duration, recorder: Recorder) -> Self {
        let (connections, deadline, stop) = (ConnectionPool::new(options), Moment::now(), CancellationToken::new());
        Self { connections, recorder, ttl, node: 0, deadline, stop, lock: Arc::default(), hold_ids: BTreeMap::new() }
    }

    /// Caches the address of every node, so that the client can fail over while DNS is down.
    pub(super) async fn connect_to_all_nodes(&self) {
        join_all((0..self.connections.node_count()).map(|node| self.connections.channel(node, false))).await;
    }

    /// No attempt begins after `deadline`, or once `stop` is canceled.
    pub(super) fn set_deadline(&mut self, deadline: Moment, stop: CancellationToken) {
        (self.deadline, self.stop) = (deadline, stop);
    }

    pub(super) fn begin_round(&mut self, lock: Arc<str>) {
        self.lock = lock;
        self.hold_ids.clear();
        self.node = random::rng().random_range(0..self.connections.node_count());
    }

    /// Ends the round's holds, and removes its stored limit.
    pub(super) async fn end_round(&mut self) -> Option<()> {
        while let Some(&owner) = self.hold_ids.keys().next() {
            self.release(owner).await?;
        }
        self.remove_limit(self.lock.to_string()).await
    }

    pub(super) async fn set_limit(&mut self, limit: PoolLimit) -> Option<()> {
        let (name, exclude) = (self.lock.to_string(), limit.excluded.clone());
        let semaphore = v1::Semaphore { name, limit: Some(limit.slot_count), exclude, ..Default::default() };
        let describe = |is_acknowledged| Some(PoolCall::SetLimit { limit: limit.clone(), is_acknowledged });
        self.change_setting(Change::Set(to_setting(semaphore)), describe).await
    }

    /// Removes the stored limits of all locks whose names start with `prefix`.
    pub(super) async fn remove_limits(&mut self, prefix: &str) -> Option<()> {
        let send =
            |channel| async { ClusterServiceClient::new(channel).list_settings(v1::ListSettingsRequest {}).await };
        for listed in self.call(send, |_| None).await?.ok()?.settings {
            if let Some(setting::Kind::Semaphore(semaphore)) = listed.kind
                && semaphore.name.starts_with(prefix)
            {
                self.remove_limit(semaphore.name).await?;
            }
        }
        Some(())
    }

    async fn remove_limit(&mut self, name: String) -> Option<()> {
        self.change_setting(Change::Remove(to_setting(v1::Semaphore { name, ..Default::default() })), |_| None).await
    }

    async fn change_setting(&mut self, change: Change, describe: impl Fn(bool) -> Option<PoolCall>) -> Option<()> {
        let request = &v1::ChangeSettingRequest { change: Some(change) };
        let send = |channel| async { ClusterServiceClient::new(channel).change_setting(request.clone()).await };
        self.call(send, |result| describe(result.is_ok())).await?.ok().map(drop)
    }

    /// Queues the request, or returns its current state.
    pub(super) async fn hold(&mut self, Request { owner, permits, priority }: Request) -> Option<PoolHoldState> {
        let id = self.hold_ids.entry(owner).or_insert_with(|| format!("{:032x}", random::rng().random::<u128>()));
        let (name, mode) = (self.lock.to_string(), v1::Mode::Permits.into());
        let request = &v1::HoldRequest {
            id: id.clone(),
            locks: vec![v1::LockRequest { name, mode, permits, limit: REQUESTED_LIMIT }],
            owner: owner.to_owned(),
            ttl_ms: self.ttl.as_millis() as u64,
            wait_ms: Some(0),
            priority,
            ..Default::default()
        };
        let send = |channel| async { HoldServiceClient::new(channel).hold(request.clone()).await };
        let describe = |result: &tonic::Result<_>| {
            Some(PoolCall::Hold { owner: owner.into(), permits, priority, state: to_hold_state(result) })
        };
        let result = self.call(send, describe).await?;
        Some(to_hold_state(&result)).filter(|state| result.is_ok() || *state == PoolHoldState::Cancelled)
    }

    pub(super) async fn release(&mut self, owner: &'static str) -> Option<()> {
        let request = &v1::EndHoldRequest { id: self.hold_ids.get(owner)?.clone(), exit_status: None };
        let send = |channel| async { HoldServiceClient::new(channel).end_hold(request.clone()).await };
        self.call(send, |_| Some(PoolCall::Release { owner: owner.into() })).await?.ok()?;
        self.hold_ids.remove(owner).map(drop)
    }

    pub(super) async fn cancel_waiters(&mut self, owner: &'static str) -> Option<()> {
        let request =
            &v1::CancelWaitersRequest { name: self.lock.to_string(), owner: owner.to_owned(), ..Default::default() };
        let send = |channel| async { LockServiceClient::new(channel).cancel_waiters(request.clone()).await };
        let describe = |result: &tonic::Result<v1::CancelWaitersResponse>| {
            let is_cancelled = result.as_ref().is_ok_and(|response| response.cancelled > 0);
            Some(PoolCall::CancelWaiters { owner: owner.into(), is_cancelled })
        };
        self.call(send, describe).await?.ok().map(drop)
    }

    pub(super) async fn read(&mut self) -> Option<()> {
        let request = &v1::GetRequest { name: self.lock.to_string(), ..Default::default() };
        let send = |channel| async { LockServiceClient::new(channel).get(request.clone()).await };
        let describe = |result: &tonic::Result<v1::GetResponse>| {
            Some(PoolCall::Read(to_pool_state(result.as_ref().ok()?.lock.as_ref()?)))
        };
        self.call(send, describe).await?.ok().map(drop)
    }

    /// Makes attempts until one succeeds or is rejected, and records what `describe` returns for each.
    async fn call<T, F: Future<Output = tonic::Result<Response<T>>>>(
        &mut self,
        send: impl Fn(AuthChannel) -> F,
        describe: impl Fn(&tonic::Result<T>) -> Option<PoolCall>,
    ) -> Option<tonic::Result<T>> {
        while Moment::now() < self.deadline && !self.stop.is_cancelled() {
            if let Some(channel) = Box::pin(self.connections.channel(self.node, false)).await {
                let invoked_at = Moment::now();
                let result = match timeout(RESPONSE_TIMEOUT, Box::pin(send(channel))).await {
                    Ok(result) => result.map(Response::into_inner),
                    Err(_) => Err(Status::deadline_exceeded("no response")),
                };
                if let Some(call) = describe(&result) {
                    let (lock, ended_at) = (Arc::clone(&self.lock), Moment::now());
                    self.recorder.push_pool_record(PoolRecord { lock, invoked_at, ended_at, call });
                }
                if !result.as_ref().is_err_and(is_transient) {
                    return Some(result);
                }
                self.connections.evict(self.node);
            }
            self.node = (self.node + 1) % self.connections.node_count();
            sleep(RETRY_DELAY).await;
        }
        None
    }
}

fn is_transient(status: &Status) -> bool {
    use Code::{FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented};
    !matches!(status.code(), FailedPrecondition | InvalidArgument | PermissionDenied | Unauthenticated | Unimplemented)
}

fn to_setting(semaphore: v1::Semaphore) -> v1::Setting {
    v1::Setting { kind: Some(setting::Kind::Semaphore(semaphore)) }
}

fn to_hold_state(result: &tonic::Result<v1::HoldResponse>) -> PoolHoldState {
    match result.as_ref().map(|response| &response.state) {
        Ok(Some(State::Held(held))) => held.grants.first().map_or(PoolHoldState::Other, |grant| PoolHoldState::Held {
            token: grant.token,
            slots: grant.slots.clone(),
            ttl_ms: held.ttl_ms,
        }),
        Ok(Some(State::Waiting(_))) => PoolHoldState::Waiting,
        Err(status) if status.get_details_error_info().is_some_and(|info| info.reason == "WAIT_CANCELLED") => {
            PoolHoldState::Cancelled
        }
        _ => PoolHoldState::Other,
    }
}

fn to_pool_state(lock: &v1::LockInfo) -> PoolState {
    let limit = |stored: &v1::SemaphoreInfo| PoolLimit { slot_count: stored.limit, excluded: stored.excluded.clone() };
    let holder = |holder: &v1::Holder| PoolHolder {
        owner: holder.owner.as_str().into(),
        token: holder.token,
        slots: holder.slots.clone(),
        held_ms: holder.held_ms,
    };
    let waiter = |waiter: &v1::Waiter| PoolWaiter { owner: waiter.owner.as_str().into(), waited_ms: waiter.waited_ms };
    PoolState {
        limit: lock.semaphore.as_ref().map(limit),
        holders: lock.holders.iter().map(holder).collect(),
        waiters: lock.waiters.iter().map(waiter).collect(),
    }
}
