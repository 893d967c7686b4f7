//! A client of `Hold` whose requests are repeated, late and reordered, and which checks every promise in the answers.
//!
//! Each round has a lock of its own. A request without an answer is sent again to any node, so faults add more copies.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_platform::net::NamedChannel;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

use super::stage::Stage;
use crate::clock::Moment;
use crate::workload::Connections;

/// Name of the host.
pub(super) const NAME: &str = "holder";

const HOUR_MS: u64 = 3_600_000;
const TTLS_MS: [u64; 3] = [300, 3_000, HOUR_MS];
/// The longest that a queue position is promised for.
const PLACE_MS_MAX: u64 = 30_000;
/// After so long, the cluster has forgotten a hold that ended.
const FORGOTTEN_AFTER_MS: u64 = 65_000;
const ANSWER_MAX: Duration = Duration::from_secs(1);

pub(super) struct Holder {
    connections: Connections,
    random: StdRng,
    stage: Stage,
    /// Whether a request went unanswered in this round. A copy of it may arrive at any time.
    has_stray_copies: bool,
    /// Each kind of problem is reported once.
    reported: BTreeSet<&'static str>,
}

impl Holder {
    pub(super) fn new(options: &ClientOptions, random: StdRng, stage: Stage) -> Self {
        Self {
            connections: Connections::new(options),
            random,
            stage,
            has_stray_copies: false,
            reported: BTreeSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let (expired, released_early) = (self.new_hold("expired", TTLS_MS[0]), self.new_hold("early", TTLS_MS[0]));
        self.hold(&expired).await;
        self.end(&released_early).await;
        let forgotten = Moment::now().plus_ms(FORGOTTEN_AFTER_MS);
        for round in (0_u64..).take_while(|_| Moment::now() < forgotten) {
            self.round(&format!("hold-{round}")).await;
        }
        let is_released = self.end(&expired).await.released;
        self.check(!is_released, "a hold that expired long ago is reported as released", "expired");
        let is_held = matches!(self.hold(&released_early).await.1, State::Held(_));
        self.check(!is_held, "a hold that was released before its first request took a lock", "early");
    }

    /// One hold waits behind another, which is then released.
    async fn round(&mut self, lock: &str) {
        let blocker = self.new_hold(lock, HOUR_MS);
        self.hold(&blocker).await;
        self.has_stray_copies = false;
        let (sends, newest) = self.draw_sends(lock);
        let mut promised = Moment::now();
        for send in &sends {
            let (sent, state) = self.hold(send).await;
            let place_ms = if let State::Waiting(waiting) = &state { Some(waiting.ttl_ms) } else { None };
            promised = promised.max(sent.plus_ms(place_ms.unwrap_or(0)));
            let is_obeyed = if send.wait_ms.is_some() { place_ms > Some(0) } else { place_ms.is_none() };
            self.check(send.send < newest.send || is_obeyed, "the greatest send was ignored", lock);
            self.pause(0..50).await;
        }
        self.pause(0..600).await;
        let released = Moment::now();
        self.end(&blocker).await;
        let left_ms = self.get(lock).await.holders.first().map(|holder| holder.left_ms);
        if newest.wait_ms.is_none() {
            self.check(left_ms.is_none(), "a hold that gave up its position got the lock", lock);
        } else if let Some(left_ms) = left_ms.filter(|_| !self.has_stray_copies) {
            self.check(left_ms <= PLACE_MS_MAX, "an absent client was granted more than its position", lock);
            self.check(left_ms <= newest.ttl_ms, "the grant does not have the newest TTL", lock);
        } else if left_ms.is_none() {
            let until = promised.min(released.plus_ms(newest.ttl_ms));
            self.check(Moment::now() >= until, "a position or its grant ended before the promised time", lock);
        }
        self.end(&newest).await;
    }

    /// The requests of a hold in the order of their arrival, and the one with the greatest `send`.
    fn draw_sends(&mut self, lock: &str) -> (Vec<v1::HoldRequest>, v1::HoldRequest) {
        let hold = self.new_hold(lock, 0);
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

    fn new_hold(&mut self, lock: &str, ttl_ms: u64) -> v1::HoldRequest {
        let locks = vec![v1::LockRequest { name: lock.into(), ..Default::default() }];
        let id = format!("{:032x}", self.random.random::<u128>());
        v1::HoldRequest { id, locks, ttl_ms, owner: NAME.into(), ..Default::default() }
    }

    fn check(&mut self, holds: bool, problem: &'static str, lock: &str) {
        if !holds && self.reported.insert(problem) {
            self.stage.violation(format!("C16 (Hold keeps its promises): {problem}: {lock}"));
        }
    }

    async fn pause(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(ms))).await;
    }

    /// The answer, and when the request was sent that got it.
    async fn hold(&mut self, request: &v1::HoldRequest) -> (Moment, State) {
        let call = async |channel| HoldServiceClient::new(channel).hold(request.clone()).await;
        let (sent, response) = self.insist(call).await;
        self.stage.note(format_args!("{NAME}: {request:?} sent at {sent}: {response:?}"));
        (sent, response.state.expect("every answer has a state"))
    }

    async fn end(&mut self, hold: &v1::HoldRequest) -> v1::EndHoldResponse {
        let request = v1::EndHoldRequest { id: hold.id.clone() };
        self.insist(async |channel| HoldServiceClient::new(channel).end_hold(request.clone()).await).await.1
    }

    async fn get(&mut self, lock: &str) -> v1::LockInfo {
        let request = v1::GetRequest { name: lock.into(), ..Default::default() };
        let call = async |channel| LockServiceClient::new(channel).get(request.clone()).await;
        self.insist(call).await.1.lock.unwrap_or_default()
    }

    /// Makes a call through any node until one answers.
    async fn insist<T>(&mut self, call: impl AsyncFn(NamedChannel) -> Result<Response<T>, Status>) -> (Moment, T) {
        loop {
            let node = self.random.random_range(0..self.connections.nodes());
            if let Some(channel) = self.connections.channel(node, false).await {
                let sent = Moment::now();
                if let Ok(Ok(response)) = timeout(ANSWER_MAX, Box::pin(call(channel))).await {
                    return (sent, response.into_inner());
                }
                self.has_stray_copies = true;
                self.connections.forget(node);
            }
            self.pause(10..100).await;
        }
    }
}
