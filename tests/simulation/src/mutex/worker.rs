//! A client that follows only mutex.proto. It sends each call to a random node, repeats undecided calls, and works for
//! as long as `valid_for_ms` allows. It also cancels calls, stalls, and keeps using handles whose lock is gone.

use std::ops::Range;
use std::time::Duration;

use leasehold_state_machine::Mode;
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::MutexClients;
use super::call::{CallEnd, LockRequest, Method, MutexCall, Protocol, Reply, Round, Success, Wait};
use super::connection::Connector;
use crate::by_owner::LOCK_PREFIX;
use crate::random::SeededRng;
use crate::topology::initial_node_count;

/// Number of locks that only these clients use. The native clients' locks are rarely free.
const OWN_LOCK_COUNT: u32 = 2;
const SEMAPHORE: Mode = Mode::Permits { permits: 1, limit: 2 };
/// Many waits last longer than the shorter TTLs.
const TTLS_MS: [u32; 3] = [400, 900, 2_400];
const WAIT_MS: Range<u64> = 20..2_000;
/// When a client cancels a wait without a deadline.
const CANCEL_AFTER_MS: Range<u64> = 100..4_000;
/// How long to wait for a response beyond the wait. This is enough for a commit across distant sites.
const RESPONSE_TIMEOUT_MS: u64 = 1_200;
/// Often ends while a healthy node is still executing the request.
const SHORT_TIMEOUT_MS: Range<u64> = 1..40;

pub(super) struct MutexWorker<'a> {
    clients: &'a MutexClients,
    connector: &'a Connector,
    protocol: Protocol,
    random: SeededRng,
}

/// A lock that the client has acquired.
struct HeldLock {
    round: usize,
    handle: String,
    renew_after_ms: u32,
    valid_until: Moment,
}

impl<'a> MutexWorker<'a> {
    pub(super) fn new(
        clients: &'a MutexClients,
        connector: &'a Connector,
        protocol: Protocol,
        random: SeededRng,
    ) -> Self {
        Self { clients, connector, protocol, random }
    }

    pub(super) async fn run(mut self) {
        loop {
            let round = self.begin_round();
            if let Some(CallEnd { reply: Reply::Ok(Success { handle, renew_after_ms, .. }), valid_until, .. }) =
                self.call(round, Method::Lock, "").await
            {
                self.use_lock(HeldLock { round, handle, renew_after_ms, valid_until }).await;
            }
            self.sleep_random(1..100).await;
        }
    }

    fn begin_round(&mut self) -> usize {
        let random = &mut self.random;
        let mode = if random.random_ratio(1, 5) { Mode::Shared } else { Mode::Exclusive };
        let (name, mode) = match random.random_range(0..6) {
            0..2 => (format!("{LOCK_PREFIX}{}", random.random_range(0..self.clients.native_lock_count)), mode),
            2 => ("mutex-semaphore".to_owned(), SEMAPHORE),
            _ => (format!("mutex-{}", random.random_range(0..OWN_LOCK_COUNT)), mode),
        };
        let wait = match random.random_range(0..4) {
            0 => Wait::Try,
            1 => Wait::Unlimited,
            _ => Wait::ForMs(random.random_range(WAIT_MS)),
        };
        let ttl_ms = TTLS_MS[random.random_range(0..TTLS_MS.len())];
        let mut rounds = self.clients.rounds.lock();
        let request = LockRequest { name, owner: format!("mutex-call-{}", rounds.len()), mode, ttl_ms, wait };
        rounds.push(Round { protocol: self.protocol, request, calls: Vec::new(), worked_at: Vec::new() });
        rounds.len() - 1
    }

    async fn use_lock(&mut self, mut lock: HeldLock) {
        self.work(&lock);
        let mut is_held = true;
        while is_held && self.random.random_ratio(1, 4) {
            sleep(Duration::from_millis(lock.renew_after_ms.into())).await;
            is_held = self.renew(&mut lock).await;
        }
        if is_held && self.random.random_ratio(1, 5) {
            // Uses all of `valid_for_ms`, which shows whether it was overstated. The next call races the expiry.
            sleep(lock.valid_until.duration_since(Moment::now().plus_ms(2))).await;
            self.work(&lock);
            self.sleep_random(0..200).await;
            if self.random.random() {
                self.renew(&mut lock).await;
            }
        } else if is_held {
            self.sleep_random(0..50).await;
            self.work(&lock);
        }
        self.call_until_decided(&lock, Method::Unlock).await;
        while self.random.random_ratio(1, 3) {
            let method = if self.random.random() { Method::Unlock } else { Method::Renew };
            self.call_until_decided(&lock, method).await;
        }
    }

    /// Relies on the lock, unless its time is over.
    fn work(&self, lock: &HeldLock) {
        let now = Moment::now();
        if now < lock.valid_until {
            self.clients.rounds.lock()[lock.round].worked_at.push(now);
        }
    }

    /// Returns whether the lock is still held.
    async fn renew(&mut self, lock: &mut HeldLock) -> bool {
        let end = self.call_until_decided(lock, Method::Renew).await;
        let Reply::Ok(success) = end.reply else { return false };
        (lock.renew_after_ms, lock.valid_until) = (success.renew_after_ms, end.valid_until);
        self.work(lock);
        true
    }

    async fn call_until_decided(&mut self, lock: &HeldLock, method: Method) -> CallEnd {
        loop {
            let end = self.call(lock.round, method, &lock.handle).await;
            if let Some(end) = end.filter(|end| !matches!(end.reply, Reply::Undecided(_) | Reply::Cancelled)) {
                return end;
            }
            self.sleep_random(1..100).await;
        }
    }

    /// Makes and records one call on a random node. Returns `None` if that node is unreachable.
    async fn call(&mut self, round: usize, method: Method, handle: &str) -> Option<CallEnd> {
        let MutexClients { monitor, rounds, clock_ppm, .. } = self.clients;
        let node = self.random.random_range(1..=initial_node_count());
        let connection = Box::pin(self.connector.connect(self.protocol, node)).await?;
        let request = rounds.lock()[round].request.clone();
        let timeout_ms = self.choose_timeout_ms(method, request.wait);
        let (sent_at, sent_index) = (Moment::now(), monitor.highest_applied_index());
        // The call is recorded first, because the run may end before it does.
        rounds.lock()[round].calls.push(MutexCall { method, sent_at, sent_index, end: None });
        let reply = timeout(Duration::from_millis(timeout_ms), connection.call(method, &request, handle)).await;
        let reply = reply.unwrap_or(Reply::Cancelled);
        let name = self.protocol.name();
        monitor.log(format_args!("{name}: {method:?} of {request:?} sent to node {node} at {sent_at}: {reply:?}"));
        let may_be_dead = match reply {
            Reply::Undecided(_) => true,
            Reply::Cancelled => timeout_ms >= RESPONSE_TIMEOUT_MS,
            _ => false,
        };
        if may_be_dead && self.protocol == Protocol::Grpc {
            self.connector.evict(node);
        }
        let valid_for_ms = if let Reply::Ok(success) = &reply { success.valid_for_ms } else { 0 };
        // One millisecond on the slowest clock lasts a nanosecond longer for each part per million.
        let valid_until = Moment(sent_at.0 + u64::from(valid_for_ms) * (1_000_000 + u64::from(*clock_ppm)));
        let end = CallEnd { reply, at: Moment::now(), index: monitor.highest_applied_index(), valid_until };
        rounds.lock()[round].calls.last_mut()?.end = Some(end.clone());
        Some(end)
    }

    fn choose_timeout_ms(&mut self, method: Method, wait: Wait) -> u64 {
        match (method, wait) {
            _ if self.random.random_ratio(1, 10) => self.random.random_range(SHORT_TIMEOUT_MS),
            (Method::Lock, Wait::ForMs(ms)) => ms + RESPONSE_TIMEOUT_MS,
            (Method::Lock, Wait::Unlimited) => self.random.random_range(CANCEL_AFTER_MS),
            _ => RESPONSE_TIMEOUT_MS,
        }
    }

    async fn sleep_random(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(ms))).await;
    }
}
