//! A client that follows only mutex.proto. It sends each call to a random node, repeats undecided calls, and works for
//! as long as `valid_for_ms` allows. It also cancels calls, stalls, keeps using handles whose lock is gone, and
//! disappears without `Unlock`. Like a proxy, it repeats a `Lock` that is still open, and delivers copies late.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use leasehold_state_machine::{Mode, UNSERVED_MS_MAX};
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use tokio::time::{sleep, timeout};

use super::call::{CallEnd, LockRequest, Method, OWNER_PREFIX, Reply, Round, Success, Target, Wait};
use super::caller::{Caller, PlannedCall, RESPONSE_TIMEOUT_MS};
use crate::by_owner::LOCK_PREFIX;
use crate::random::SeededRng;
use crate::topology::initial_node_count;

/// Number of locks of each kind that only these clients use. The native clients' locks are rarely free.
const OWN_LOCK_COUNT: u32 = 2;
const SEMAPHORE: Mode = Mode::Permits { permits: 1, limit: 2 };
/// Many waits last longer than the shorter TTLs.
const TTLS_MS: [u32; 3] = [400, 900, 2_400];
/// Cleanup can shorten only such a TTL. It has its own locks, on which it delays fewer other requests.
const LONG_TTL_MS: u32 = UNSERVED_MS_MAX as u32 + 1_000;
const WAIT_MS: Range<u64> = 20..2_000;
/// When a client cancels a wait without a deadline.
const CANCEL_AFTER_MS: Range<u64> = 100..4_000;
/// Often ends while a healthy node is still executing the request.
const SHORT_TIMEOUT_MS: Range<u64> = 1..40;
const PAUSE_MS: Range<u64> = 1..100;
/// A `Lock` that is repeated after this pause races the removal of its request.
const LONG_PAUSE_MS: Range<u64> = UNSERVED_MS_MAX - 100..UNSERVED_MS_MAX + 400;
const LOCK_COPIES_MAX: u32 = 4;

/// The calls of `Lock` that a round has planned, and that have not ended.
type OpenLocks<'a> = FuturesUnordered<LocalBoxFuture<'a, Option<CallEnd>>>;

pub(super) struct MutexWorker<'a> {
    caller: Caller<'a>,
    random: SeededRng,
}

/// The request of the current round.
struct CurrentRound {
    number: usize,
    request: LockRequest,
}

/// A lock that the client has acquired.
struct HeldLock {
    handle: String,
    renew_after_ms: u32,
    valid_until: Moment,
}

impl<'a> MutexWorker<'a> {
    pub(super) fn new(caller: Caller<'a>, random: SeededRng) -> Self {
        Self { caller, random }
    }

    pub(super) async fn run(mut self) {
        loop {
            let (round, mut open) = (self.begin_round(), OpenLocks::new());
            let lock = self.acquire(&round, &mut open).await;
            if round.request.is_repeatable() && self.random.random_ratio(1, 3) {
                open.push(self.late_copy(&round));
            }
            let disappears = self.random.random_ratio(1, if lock.is_some() { 15 } else { 4 });
            if disappears {
                drop(open);
            } else {
                join(Box::pin(self.finish(&round, lock)), open.count()).await;
            }
            self.sleep_random(PAUSE_MS).await;
        }
    }

    fn begin_round(&mut self) -> CurrentRound {
        let Self { caller: Caller { clients, protocol, .. }, random } = self;
        let mode = if random.random_ratio(1, 5) { Mode::Shared } else { Mode::Exclusive };
        let ttl_ms = TTLS_MS[random.random_range(0..TTLS_MS.len())];
        let (name, mode, ttl_ms) = match random.random_range(0..7) {
            0..2 => (format!("{LOCK_PREFIX}{}", random.random_range(0..clients.native_lock_count)), mode, ttl_ms),
            2 => ("mutex-semaphore".to_owned(), SEMAPHORE, ttl_ms),
            3 => (format!("mutex-long-{}", random.random_range(0..OWN_LOCK_COUNT)), mode, LONG_TTL_MS),
            _ => (format!("mutex-{}", random.random_range(0..OWN_LOCK_COUNT)), mode, ttl_ms),
        };
        let wait = match random.random_range(0..4) {
            0 => Wait::Try,
            1 => Wait::Unlimited,
            _ => Wait::ForMs(random.random_range(WAIT_MS)),
        };
        let id = if random.random_ratio(3, 4) { format!("{:032x}", random.random::<u128>()) } else { String::new() };
        let mut rounds = clients.rounds.lock();
        let number = rounds.len();
        let request = LockRequest { name, id, owner: format!("{OWNER_PREFIX}{number}"), mode, ttl_ms, wait };
        rounds.push(Round { protocol: *protocol, request: request.clone(), calls: Vec::new(), worked_at: Vec::new() });
        CurrentRound { number, request }
    }

    /// Repeats the `Lock` until one copy has a definite result, or the client gives up. The other copies stay in
    /// `open`.
    async fn acquire(&mut self, round: &CurrentRound, open: &mut OpenLocks<'a>) -> Option<HeldLock> {
        let is_repeatable = round.request.is_repeatable();
        let copies = if is_repeatable { self.random.random_range(1..=LOCK_COPIES_MAX) } else { 1 };
        for copy in 0..copies {
            let delay_ms = match self.random.random_range(0..10) {
                _ if copy == 0 || !open.is_empty() => 0,
                0 => self.random.random_range(LONG_PAUSE_MS),
                _ => self.random.random_range(PAUSE_MS),
            };
            let planned = PlannedCall { delay_ms, ..self.plan(round, Method::Lock, Target::default()) };
            open.push(self.caller.call(planned).boxed_local());
            let end = if is_repeatable && self.random.random_ratio(1, 3) {
                let patience_ms = if self.random.random() { SHORT_TIMEOUT_MS } else { WAIT_MS };
                let patience = Duration::from_millis(delay_ms + self.random.random_range(patience_ms));
                timeout(patience, open.next()).await.ok().flatten()
            } else {
                open.next().await
            };
            match end.flatten() {
                Some(CallEnd { reply: Reply::Ok(Success { handle, renew_after_ms, .. }), valid_until, .. }) => {
                    return Some(HeldLock { handle, renew_after_ms, valid_until });
                }
                Some(end) if end.reply.is_decided() => break,
                _ => {}
            }
        }
        None
    }

    /// Returns a copy of the `Lock` that races the `Unlock`. Half of them break off while the lock is in use.
    fn late_copy(&mut self, round: &CurrentRound) -> LocalBoxFuture<'a, Option<CallEnd>> {
        let mut planned = self.plan(round, Method::Lock, Target::default());
        if self.random.random() {
            planned.timeout_ms = self.random.random_range(SHORT_TIMEOUT_MS);
        } else {
            planned.delay_ms = self.random.random_range(PAUSE_MS);
        }
        self.caller.call(planned).boxed_local()
    }

    /// Uses the lock, if the client has it, and ends the request.
    async fn finish(&mut self, round: &CurrentRound, lock: Option<HeldLock>) {
        let handle = match lock {
            Some(lock) => self.use_lock(round, lock).await,
            None if round.request.is_repeatable() => String::new(),
            None => return,
        };
        self.unlock(round, &handle).await;
        while self.random.random_ratio(1, 3) {
            if handle.is_empty() || self.random.random() {
                self.unlock(round, &handle).await;
            } else {
                self.call_renew(round, &handle).await;
            }
        }
    }

    /// Returns the handle once the work is done.
    async fn use_lock(&mut self, round: &CurrentRound, mut lock: HeldLock) -> String {
        self.work(round, &lock);
        let mut is_held = true;
        while is_held && self.random.random_ratio(1, 4) {
            sleep(Duration::from_millis(lock.renew_after_ms.into())).await;
            is_held = self.renew(round, &mut lock).await;
        }
        if is_held && self.random.random_ratio(1, 5) {
            // Uses all of `valid_for_ms`, which shows whether it was overstated. The next call races the expiry.
            sleep(lock.valid_until.duration_since(Moment::now().plus_ms(2))).await;
            self.work(round, &lock);
            self.sleep_random(0..200).await;
            if self.random.random() {
                self.renew(round, &mut lock).await;
            }
        } else if is_held {
            self.sleep_random(0..50).await;
            self.work(round, &lock);
        }
        lock.handle
    }

    /// Relies on the lock, unless its time is over.
    fn work(&self, round: &CurrentRound, lock: &HeldLock) {
        let now = Moment::now();
        if now < lock.valid_until {
            self.caller.clients.rounds.lock()[round.number].worked_at.push(now);
        }
    }

    /// Returns whether the lock is still held.
    async fn renew(&mut self, round: &CurrentRound, lock: &mut HeldLock) -> bool {
        let end = self.call_renew(round, &lock.handle).await;
        let Reply::Ok(success) = end.reply else { return false };
        (lock.renew_after_ms, lock.valid_until) = (success.renew_after_ms, end.valid_until);
        self.work(round, lock);
        true
    }

    async fn call_renew(&mut self, round: &CurrentRound, handle: &str) -> CallEnd {
        self.call_until_decided(round, Method::Renew, Target { handle: handle.to_owned(), ..Target::default() }).await
    }

    /// Unlocks by id, by handle or by both, as far as the client has them.
    async fn unlock(&mut self, round: &CurrentRound, handle: &str) {
        let mut target = Target { request_id: round.request.id.clone(), handle: handle.to_owned() };
        if round.request.is_repeatable() && !handle.is_empty() {
            match self.random.random_range(0..3) {
                0 => target.request_id.clear(),
                1 => target.handle.clear(),
                _ => {}
            }
        }
        self.call_until_decided(round, Method::Unlock, target).await;
    }

    async fn call_until_decided(&mut self, round: &CurrentRound, method: Method, target: Target) -> CallEnd {
        loop {
            let planned = self.plan(round, method, target.clone());
            if let Some(end) = Box::pin(self.caller.call(planned)).await.filter(|end| end.reply.is_decided()) {
                return end;
            }
            self.sleep_random(PAUSE_MS).await;
        }
    }

    fn plan(&mut self, round: &CurrentRound, method: Method, target: Target) -> PlannedCall {
        let node = self.random.random_range(1..=initial_node_count());
        let timeout_ms = match (method, round.request.wait) {
            _ if self.random.random_ratio(1, if method == Method::Lock { 5 } else { 10 }) => {
                self.random.random_range(SHORT_TIMEOUT_MS)
            }
            (Method::Lock, Wait::ForMs(ms)) if self.random.random_ratio(1, 5) => self.random.random_range(1..=ms),
            (Method::Lock, Wait::ForMs(ms)) => ms + RESPONSE_TIMEOUT_MS,
            (Method::Lock, Wait::Unlimited) => self.random.random_range(CANCEL_AFTER_MS),
            _ => RESPONSE_TIMEOUT_MS,
        };
        PlannedCall { round: round.number, method, target, node, delay_ms: 0, timeout_ms }
    }

    async fn sleep_random(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(ms))).await;
    }
}
