//! A client that always uses the same owner, as Redisson and Spring do, and can change nodes with every call.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use leasehold_state_machine::{FencingToken, HolderSummary};
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::{sleep, timeout};

use super::call::{Action, Change, ClientKind, OwnerCall, OwnerRequest, OwnerResponse};
use super::dapr::DaprConnections;
use super::redis::RedisConnections;
use super::{LOCK_PREFIX, OwnerClients};
use crate::random::SeededRng;
use crate::timeline::NAMESPACE;
use crate::topology::initial_node_count;

/// Long enough to get the response of a node that was partitioned when the request arrived.
const LONG_TIMEOUT_MS: u64 = 5_000;
/// Short enough to continue on another node while a fault lasts.
const FAILOVER_TIMEOUT_MS: Range<u64> = 300..900;
/// Often ends while a healthy node is still executing the request.
const SHORT_TIMEOUT_MS: Range<u64> = 1..100;
/// Only the unlock of a hash is retried, because only its latch makes that safe.
const HASH_UNLOCK_ATTEMPTS_MAX: u32 = 3;

pub(super) struct OwnerWorker<'a> {
    clients: &'a OwnerClients,
    kind: ClientKind,
    owner: String,
    ttl_ms: u64,
    random: SeededRng,
    redis: RedisConnections,
    dapr: DaprConnections,
    /// The highest applied index when the previous response arrived.
    previous_index: u64,
}

impl<'a> OwnerWorker<'a> {
    pub(super) fn new(clients: &'a OwnerClients, kind: ClientKind, owner: String, mut random: SeededRng) -> Self {
        // Dapr counts in whole seconds.
        let ttl_ms = random.random_range(1..=2) * 1_000;
        let (redis, dapr) = (RedisConnections::new(), DaprConnections::new());
        Self { clients, kind, owner, ttl_ms, random, redis, dapr, previous_index: 0 }
    }

    pub(super) async fn run(mut self) {
        loop {
            // The native clients' locks are rarely free, so consecutive grants to one owner need a separate lock.
            let (name, rounds) = if self.random.random_ratio(2, 3) {
                (self.random.random_range(0..self.clients.native_lock_count).to_string(), 1)
            } else {
                (self.owner.clone(), 6)
            };
            for _ in 0..rounds {
                self.run_round(&format!("{LOCK_PREFIX}{name}"), 0..400).await;
            }
        }
    }

    pub(super) async fn run_on_own_lock(mut self) {
        loop {
            self.run_round(&format!("{LOCK_PREFIX}{}", self.owner), 20..80).await;
        }
    }

    /// Tries to acquire the lock, uses it, and usually releases it.
    async fn run_round(&mut self, lock: &str, hold_ms: Range<u64>) {
        let mut response = self.call(Action::Lock, lock).await;
        let is_redis = matches!(self.kind, ClientKind::RedisString | ClientKind::RedisHash);
        while is_redis && self.random.random_ratio(2, 5) {
            self.sleep_random(0..100).await;
            let action = [Action::Lock, Action::Extend, Action::Read][self.random.random_range(0..3)];
            self.call(action, lock).await;
        }
        self.sleep_random(hold_ms).await;
        // A lock that is left to expire shows whether its TTL was honored.
        if response != Some(OwnerResponse::Denied) && self.random.random_ratio(1, 16) {
            self.sleep_random(self.ttl_ms - 200..self.ttl_ms + 100).await;
        }
        loop {
            response = self.call(Action::Unlock, lock).await;
            if !matches!(response, Some(OwnerResponse::Applied(Change::Unlocked(1..)))) {
                break;
            }
        }
    }

    async fn call(&mut self, action: Action, lock: &str) -> Option<OwnerResponse> {
        let OwnerClients { monitor, calls, .. } = self.clients;
        let id = calls.lock().len();
        let request =
            OwnerRequest { id, action, lock: lock.to_owned(), owner: self.owner.clone(), ttl_ms: self.ttl_ms };
        // The call is recorded first, because the run may end before it does.
        calls.lock().push(OwnerCall {
            kind: self.kind,
            request: request.clone(),
            sent_at: Moment::now(),
            sent_index: monitor.highest_applied_index(),
            response: None,
            is_in_doubt: true,
            is_on_lagging_node: false,
        });
        let has_latch = (self.kind, action) == (ClientKind::RedisHash, Action::Unlock);
        for attempt in 0..if has_latch { HASH_UNLOCK_ATTEMPTS_MAX } else { 1 } {
            let (node, timeout_ms) = self.plan_attempt(&request);
            let is_on_lagging_node = monitor.applied_index(node) < Some(self.previous_index);
            monitor.log(format_args!("{} call {id} to node {node}: {request:?}", self.kind.name()));
            let result = self.send(node, &request, timeout_ms).await.map_err(|error| error.to_string());
            monitor.log(format_args!("{} call {id} returns {result:?}", self.kind.name()));
            let Ok(response) = result else {
                self.sleep_random(0..300).await;
                continue;
            };
            self.previous_index = monitor.highest_applied_index();
            let call = &mut calls.lock()[id];
            call.response = Some((response.clone(), self.previous_index));
            // Only a successful unlock sets the latch that rejects its earlier attempts.
            call.is_in_doubt = attempt > 0 && !matches!(response, OwnerResponse::Applied(_));
            call.is_on_lagging_node = is_on_lagging_node;
            return Some(response);
        }
        None
    }

    /// Returns the node and timeout of an attempt. Favors the hardest case: an unlock through a node that still has an
    /// earlier grant of this owner.
    fn plan_attempt(&mut self, request: &OwnerRequest) -> (u64, u64) {
        let mut nodes: Vec<u64> = (1..=initial_node_count()).collect();
        nodes.shuffle(&mut self.random);
        let random_node = nodes[0];
        nodes.retain(|node| self.clients.monitor.node(*node).is_some());
        nodes.sort_by_key(|node| self.clients.monitor.applied_index(*node));
        let [lagging, current] = [nodes.first(), nodes.last()].map(|node| node.copied().unwrap_or(random_node));
        let [old_token, token] = [lagging, current].map(|node| self.own_token_on(node, &request.lock));
        if request.action == Action::Unlock && old_token.is_some() && old_token != token {
            return (lagging, LONG_TIMEOUT_MS);
        }
        let node = match self.random.random_range(0..8) {
            0..2 => random_node,
            2..5 if matches!(request.action, Action::Extend | Action::Read) => lagging,
            _ => current,
        };
        let timeout_ms = match self.random.random_range(0..10) {
            0 => self.random.random_range(SHORT_TIMEOUT_MS),
            1..3 => LONG_TIMEOUT_MS,
            _ => self.random.random_range(FAILOVER_TIMEOUT_MS),
        };
        (node, timeout_ms)
    }

    fn own_token_on(&self, node: u64, lock: &str) -> Option<FencingToken> {
        match self.clients.monitor.node(node)?.state().holder_summary(NAMESPACE, lock) {
            HolderSummary::Exclusive(holder) if holder.owner == self.owner => Some(holder.token),
            _ => None,
        }
    }

    async fn send(&mut self, node: u64, request: &OwnerRequest, timeout_ms: u64) -> Result<OwnerResponse> {
        let response = Box::pin(async {
            match self.kind {
                ClientKind::RedisString => self.redis.call_string(node, request).await,
                ClientKind::RedisHash => self.redis.call_hash(node, request).await,
                ClientKind::DaprGrpc => Box::pin(self.dapr.call_grpc(node, request)).await,
                ClientKind::DaprHttp => self.dapr.call_http(node, request).await,
            }
        });
        timeout(Duration::from_millis(timeout_ms), response).await?
    }

    async fn sleep_random(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(ms))).await;
    }
}
