//! A `Hold` client that duplicates, delays and reorders its requests, and checks every guarantee in the responses.
//!
//! Each round uses a separate lock. A request without a response is retried on a random node, so faults create
//! additional duplicates.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::workload::ConnectionPool;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::{sleep, timeout};
use tonic::Response;

use super::monitor::Monitor;
use crate::random::SeededRng;

pub(super) const HOST_NAME: &str = "holder";

const HOUR_MS: u64 = 3_600_000;
const TTLS_MS: [u64; 3] = [300, 3_000, HOUR_MS];
/// The longest time for which a waiter is guaranteed to keep its queue position.
const QUEUE_POSITION_TTL_MS_MAX: u64 = 30_000;
/// After this long, the cluster no longer has a record of an ended hold.
const ENDED_HOLD_RETENTION_MS: u64 = 65_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct HoldClient {
    connections: ConnectionPool,
    random: SeededRng,
    monitor: Monitor,
    /// Whether a request got no response in this round. Such a request may still arrive at any time.
    has_unanswered_requests: bool,
    /// The problems already reported, so that each is reported only once.
    reported_violations: BTreeSet<&'static str>,
}

impl HoldClient {
    pub(super) fn new(options: &ClientOptions, random: SeededRng, monitor: Monitor) -> Self {
        let connections = ConnectionPool::new(options);
        Self { connections, random, monitor, has_unanswered_requests: false, reported_violations: BTreeSet::new() }
    }

    pub(super) async fn run(mut self) {
        let (expired, released_early) =
            (self.new_hold_request("expired", TTLS_MS[0]), self.new_hold_request("early", TTLS_MS[0]));
        self.send_hold(&expired).await;
        self.end_hold(&released_early).await;
        let retention_end = Moment::now().plus_ms(ENDED_HOLD_RETENTION_MS);
        for round in (0_u64..).take_while(|_| Moment::now() < retention_end) {
            self.run_round(&format!("hold-{round}")).await;
        }
        let is_released = self.end_hold(&expired).await.released;
        self.check_invariant(!is_released, "a hold that expired long ago is reported as released", "expired");
        let is_held = matches!(self.send_hold(&released_early).await.1, State::Held(_));
        self.check_invariant(!is_held, "a hold that was released before its first request took a lock", "early");
    }

    /// Queues one hold behind another, and then releases the first.
    async fn run_round(&mut self, lock: &str) {
        let blocker = self.new_hold_request(lock, HOUR_MS);
        self.send_hold(&blocker).await;
        self.has_unanswered_requests = false;
        let (sends, newest) = self.random_requests(lock);
        let mut guaranteed_until = Moment::now();
        for send in &sends {
            let (sent, state) = self.send_hold(send).await;
            let position_ttl_ms = if let State::Waiting(waiting) = &state { Some(waiting.ttl_ms) } else { None };
            guaranteed_until = guaranteed_until.max(sent.plus_ms(position_ttl_ms.unwrap_or(0)));
            let is_honored = if send.wait_ms.is_some() { position_ttl_ms > Some(0) } else { position_ttl_ms.is_none() };
            self.check_invariant(send.send < newest.send || is_honored, "the greatest send was ignored", lock);
            self.sleep_random(0..50).await;
        }
        self.sleep_random(0..600).await;
        let released = Moment::now();
        self.end_hold(&blocker).await;
        let left_ms = self.get_lock(lock).await.holders.first().map(|holder| holder.left_ms);
        if newest.wait_ms.is_none() {
            self.check_invariant(left_ms.is_none(), "a hold that gave up its position got the lock", lock);
        } else if let Some(left_ms) = left_ms.filter(|_| !self.has_unanswered_requests) {
            let is_capped = left_ms <= QUEUE_POSITION_TTL_MS_MAX;
            self.check_invariant(is_capped, "an absent client was granted more than its position", lock);
            self.check_invariant(left_ms <= newest.ttl_ms, "the grant does not have the newest TTL", lock);
        } else if left_ms.is_none() {
            let until = guaranteed_until.min(released.plus_ms(newest.ttl_ms));
            self.check_invariant(
                Moment::now() >= until,
                "a position or its grant ended before the promised time",
                lock,
            );
        }
        self.end_hold(&newest).await;
    }

    /// Returns the requests of one hold, shuffled and with duplicates, in the order in which to send them. Also returns
    /// the newest request: the one with the highest sequence number (`send`).
    fn random_requests(&mut self, lock: &str) -> (Vec<v1::HoldRequest>, v1::HoldRequest) {
        let hold = self.new_hold_request(lock, 0);
        let count = self.random.random_range(2..=4);
        let last = if self.random.random_ratio(1, 4) { u32::MAX - 1 } else { count };
        let mut sends: Vec<_> = (last - count + 1..=last)
            .map(|send| {
                let ttl_ms = TTLS_MS[self.random.random_range(0..TTLS_MS.len())];
                let waits = send < last || self.random.random_ratio(3, 4);
                v1::HoldRequest { send, ttl_ms, wait_ms: waits.then_some(0), ..hold.clone() }
            })
            .collect();
        let newest = sends[sends.len() - 1].clone();
        for _ in 0..self.random.random_range(0..4) {
            let repeat = sends.choose(&mut self.random).cloned();
            sends.extend(repeat);
        }
        sends.shuffle(&mut self.random);
        (sends, newest)
    }

    fn new_hold_request(&mut self, lock: &str, ttl_ms: u64) -> v1::HoldRequest {
        let locks = vec![v1::LockRequest { name: lock.into(), ..Default::default() }];
        let id = format!("{:032x}", self.random.random::<u128>());
        v1::HoldRequest { id, locks, ttl_ms, owner: HOST_NAME.into(), ..Default::default() }
    }

    fn check_invariant(&mut self, holds: bool, problem: &'static str, lock: &str) {
        if !holds && self.reported_violations.insert(problem) {
            self.monitor.record_violation(format!("C16 (Hold keeps its promises): {problem}: {lock}"));
        }
    }

    async fn sleep_random(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(ms))).await;
    }

    /// Sends a hold request. Returns the send time of the successful attempt and the resulting state.
    async fn send_hold(&mut self, request: &v1::HoldRequest) -> (Moment, State) {
        let call = async |channel| HoldServiceClient::new(channel).hold(request.clone()).await;
        let (sent, response) = self.call_with_retry(call).await;
        self.monitor.log(format_args!("{HOST_NAME}: {request:?} sent at {sent}: {response:?}"));
        (sent, response.state.expect("every response has a state"))
    }

    async fn end_hold(&mut self, hold: &v1::HoldRequest) -> v1::EndHoldResponse {
        let request = v1::EndHoldRequest { id: hold.id.clone(), exit_status: None };
        self.call_with_retry(async |channel| HoldServiceClient::new(channel).end_hold(request.clone()).await).await.1
    }

    async fn get_lock(&mut self, lock: &str) -> v1::LockInfo {
        let request = v1::GetRequest { name: lock.into(), ..Default::default() };
        let call = async |channel| LockServiceClient::new(channel).get(request.clone()).await;
        self.call_with_retry(call).await.1.lock.unwrap_or_default()
    }

    /// Retries a call on random nodes until it succeeds.
    async fn call_with_retry<T>(
        &mut self,
        call: impl AsyncFn(AuthChannel) -> tonic::Result<Response<T>>,
    ) -> (Moment, T) {
        loop {
            let node = self.random.random_range(0..self.connections.node_count());
            if let Some(channel) = self.connections.channel(node, false).await {
                let sent = Moment::now();
                if let Ok(Ok(response)) = timeout(RESPONSE_TIMEOUT, Box::pin(call(channel))).await {
                    return (sent, response.into_inner());
                }
                self.has_unanswered_requests = true;
                self.connections.evict(node);
            }
            self.sleep_random(10..100).await;
        }
    }
}
