//! A caller that uses one lock after another. It sends each call to a random node, and works for as long as the
//! responses allow. Like real callers, it cancels calls, repeats them before they have ended, uses a request after its
//! end, stalls, and disappears without a release. Like a proxy, it delivers copies late.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use super::request::{Grant, Reply, Request, Step};
use super::transport::Transport;
use crate::clock::Moment;
use crate::history::{Api, Mode, Record};
use crate::workload::{PERMITS_PER_POOL, WorkloadOptions};

/// Number of locks that only these callers use. The other clients' locks are rarely free.
const OWN_LOCK_COUNT: u32 = 6;
const WAIT_MS: Range<u64> = 100..2_000;
/// Often ends while a healthy node is still executing the call.
const SHORT_TIMEOUT_MS: Range<u64> = 1..30;
const PAUSE_MS: Range<u64> = 1..60;
/// How often a caller sends a try-lock or a release that stays undecided.
const CALLS_MAX: u32 = 4;

/// The calls that have not ended, of those that acquire one lock.
type OpenCalls<'a> = FuturesUnordered<BoxFuture<'a, (Reply, Moment)>>;

pub(super) struct Caller<'a> {
    api: Api,
    transport: &'a Transport,
    options: &'a WorkloadOptions,
    random: StdRng,
}

struct HeldLock {
    grant: Grant,
    valid_until: Moment,
}

impl HeldLock {
    fn new(grant: Grant, sent_at: Moment) -> Self {
        Self { valid_until: sent_at.plus_ms(grant.valid_for_ms), grant }
    }
}

impl<'a> Caller<'a> {
    pub(super) fn new(api: Api, transport: &'a Transport, options: &'a WorkloadOptions, random: StdRng) -> Self {
        Self { api, transport, options, random }
    }

    pub(super) async fn run(mut self) {
        loop {
            let request = self.random_request();
            let mut open = OpenCalls::new();
            let held = self.acquire(&request, &mut open).await;
            if request.id.is_some() && self.random.random_ratio(1, 4) {
                // This copy races the release.
                let (delay, wait_ms) = (self.random_duration(PAUSE_MS), self.random.random::<bool>().then_some(200));
                let copy = self.call(&request, Step::Acquire { wait_ms });
                open.push(sleep(delay).then(|()| copy).boxed());
            }
            let disappears = self.random.random_ratio(1, if held.is_some() { 20 } else { 5 });
            if disappears || self.random.random() {
                open.clear();
            }
            if !disappears {
                tokio::join!(Box::pin(self.finish(&request, held)), open.count());
            }
            if self.random.random_ratio(1, 4) {
                self.transport.read(&request.name, self.random_node()).await;
            }
            sleep(self.random_duration(PAUSE_MS)).await;
        }
    }

    fn random_request(&mut self) -> Request {
        let Self { api, options, random, .. } = self;
        let mode = if random.random_ratio(1, 5) { Mode::Shared } else { Mode::Exclusive };
        let (name, mode) = match random.random_range(0..8) {
            0..2 => (options.lock_name(random.random_range(0..options.lock_count)), mode),
            2 => (options.random_pool(random), Mode::Permits { permits: 1, limit: PERMITS_PER_POOL }),
            _ => (options.scoped(&format!("brief-{}", random.random_range(0..OWN_LOCK_COUNT))), mode),
        };
        let ttl_ms = random.random_range(options.ttl_range_ms.0..=options.ttl_range_ms.1);
        let mut request = Request::new(*api, name, mode, ttl_ms, options.level);
        request.id.take_if(|_| *api == Api::MutexService && random.random_ratio(1, 5));
        request
    }

    /// Repeats the request until it is granted or the caller stops trying. Calls that have not ended stay in `open`.
    async fn acquire<'r>(&mut self, request: &'r Request, open: &mut OpenCalls<'r>) -> Option<HeldLock>
    where
        'a: 'r,
    {
        let waits = self.random.random_ratio(3, 4);
        let wait_end = waits.then(|| Moment::now().plus_ms(self.random.random_range(WAIT_MS)));
        for count in 1.. {
            let wait_ms = wait_end.map(|end| end.duration_since(Moment::now()).as_millis() as u64);
            open.push(self.call(request, Step::Acquire { wait_ms }));
            let is_impatient = request.id.is_some() && self.random.random_ratio(1, 4);
            let patience = if is_impatient { self.random_duration(SHORT_TIMEOUT_MS) } else { Duration::MAX };
            let may_repeat = match timeout(patience, open.next()).await.ok().flatten() {
                Some((Reply::Held(grant), sent_at)) => return Some(HeldLock::new(grant, sent_at)),
                Some((Reply::Busy, _)) => waits,
                Some((Reply::Undecided, _)) | None => true,
                Some(_) => false,
            };
            let has_time = wait_end.map_or(count < CALLS_MAX, |end| Moment::now().plus_ms(WAIT_MS.start) < end);
            if !(may_repeat && has_time && request.id.is_some()) {
                break;
            }
        }
        None
    }

    /// Uses the lock, if the caller has it, and ends the request.
    async fn finish(&mut self, request: &Request, mut held: Option<HeldLock>) {
        match &mut held {
            Some(held) => self.use_lock(request, held).await,
            None if request.id.is_none() => return,
            None => {}
        }
        let grant = held.as_ref().map(|held| &held.grant);
        for _ in 0..CALLS_MAX {
            if !matches!(self.call(request, Step::Release(grant)).await.0, Reply::Undecided) {
                break;
            }
        }
        // None of these may bring the request back.
        let step = match (self.random.random_range(0..8), grant) {
            (0, _) if request.id.is_some() => Step::Acquire { wait_ms: None },
            (1, Some(grant)) => Step::Renew(grant),
            (2, _) => Step::Release(grant),
            _ => return,
        };
        self.call(request, step).await;
    }

    async fn use_lock(&mut self, request: &Request, held: &mut HeldLock) {
        let (worker, token) = (self.transport.worker, held.grant.token);
        let resources = self.options.external_resources.as_ref().filter(|_| request.mode == Mode::Exclusive);
        let read = resources.map(|resources| resources.read(worker, &request.name, token));
        self.work(request, held);
        while self.random.random_ratio(1, 3) {
            sleep(self.random_duration(0..request.ttl_ms.min(300))).await;
            self.renew(request, held).await;
        }
        if self.random.random_ratio(1, 10) {
            // Uses all the time that was reported, which shows whether it was overstated. The next call races the
            // expiry.
            sleep(held.valid_until.duration_since(Moment::now().plus_ms(5))).await;
            self.work(request, held);
            sleep(self.random_duration(0..200)).await;
            if self.random.random() {
                self.renew(request, held).await;
            }
        } else {
            sleep(self.random_duration(PAUSE_MS)).await;
            self.work(request, held);
        }
        if let Some((resources, read)) = resources.zip(read) {
            resources.write(&request.name, token, read);
        }
    }

    async fn renew(&mut self, request: &Request, held: &mut HeldLock) {
        match self.call(request, Step::Renew(&held.grant)).await {
            (Reply::Held(grant), sent_at) => held.valid_until = HeldLock::new(grant, sent_at).valid_until,
            (Reply::Lost, _) => held.valid_until = Moment::default(),
            _ => {}
        }
    }

    /// Relies on the lock, unless its time is over.
    fn work(&self, request: &Request, held: &HeldLock) {
        let now = Moment::now();
        if now < held.valid_until {
            let record = Record::assumed_held(self.transport.worker, &request.name, held.grant.token, now);
            self.transport.sink.push(Record { api: self.api, ..record });
        }
    }

    /// Returns a call to a random node. Some calls are canceled, and a few of those take their connection with them.
    fn call<'r>(&mut self, request: &'r Request, step: Step<'r>) -> BoxFuture<'r, (Reply, Moment)>
    where
        'a: 'r,
    {
        let (transport, node) = (self.transport, self.random_node());
        let limit = match self.random.random_range(0..20) {
            0..2 => self.random_duration(SHORT_TIMEOUT_MS),
            2 => self.random_duration(WAIT_MS),
            _ => Duration::MAX,
        };
        let breaks_socket = self.api == Api::Hold && self.random.random_ratio(1, 4);
        let call = async move {
            timeout(limit, transport.call(request, step, node)).await.unwrap_or_else(|_| {
                if breaks_socket {
                    transport.break_socket(node);
                }
                (Reply::Undecided, Moment::now())
            })
        };
        call.boxed()
    }

    fn random_node(&mut self) -> usize {
        self.random.random_range(0..self.transport.node_count())
    }

    fn random_duration(&mut self, ms: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(ms))
    }
}
