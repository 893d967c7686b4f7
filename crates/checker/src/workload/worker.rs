//! A workload client that uses the client library.

use std::sync::Arc;
use std::time::Duration;

use leasehold_client::{
    Actor, CancellationToken, Client, Error, Guard, LockSpec, MultiGuard, Shared, Token, TryAcquire, Wait,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};

use super::{LARGE_VALUE_BYTES, PERMITS_PER_POOL, WorkloadOptions};
use crate::clock::Moment;
use crate::history::{Record, RecordSink};

const ERROR_BACKOFF: Duration = Duration::from_millis(50);
/// The largest value of a grant.
const LISTED_VALUE_BYTES: usize = 4_096;
/// These take about as long as one acquire.
const LISTINGS_PER_STEP: usize = 4;

pub(super) struct Worker {
    number: u32,
    client: Client,
    options: WorkloadOptions,
    sink: Arc<dyn RecordSink>,
    random: StdRng,
    actor: Actor,
}

impl Worker {
    pub(super) fn new(number: u32, client: Client, options: &WorkloadOptions, sink: Arc<dyn RecordSink>) -> Self {
        let random = StdRng::seed_from_u64(options.seed ^ (u64::from(number) << 48));
        let actor = client.actor(format!("task-{number}"));
        Self { number, client, options: options.clone(), sink, random, actor }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let choice = self.random.random_range(0..100);
            tokio::select! {
                () = stop.cancelled() => {}
                done = self.step(choice) => if done.is_err() { sleep(ERROR_BACKOFF).await },
            }
        }
    }

    fn random_lock_name(&mut self) -> String {
        self.options.lock_name(self.random.random_range(0..self.options.lock_count))
    }

    fn random_lock_pair(&mut self) -> (String, String) {
        let first = self.random.random_range(0..self.options.lock_count);
        let step = self.random.random_range(1..self.options.lock_count.max(2));
        (self.options.lock_name(first), self.options.lock_name((first + step) % self.options.lock_count.max(2)))
    }

    fn random_ttl(&mut self) -> Duration {
        Duration::from_millis(self.random.random_range(self.options.ttl_range_ms.0..=self.options.ttl_range_ms.1))
    }

    fn random_wait(&mut self) -> Duration {
        Duration::from_millis(self.random.random_range(200..4_000))
    }

    async fn step(&mut self, choice: u32) -> Result<(), Error> {
        match choice {
            0..30 => self.acquire_without_session(choice).await,
            30..45 => self.acquire_exclusive().await,
            45..58 => self.acquire_shared().await,
            58..68 => self.acquire_permits().await,
            68..80 => self.acquire_multiple().await,
            80..87 => self.acquire_nested().await,
            87..91 => self.force_release().await,
            91..94 => self.acquire_in_new_session().await,
            94..97 if self.options.lists_locks => self.list().await,
            _ => {
                let name = self.random_lock_name();
                self.client.get(&name).await.map(drop)
            }
        }
    }

    /// Acquires without a session, using a try-lock, a wait, a wait that is canceled early, or a grant that is never
    /// released.
    async fn acquire_without_session(&mut self, choice: u32) -> Result<(), Error> {
        let (name, ttl, wait) = (self.random_lock_name(), self.random_ttl(), self.random_wait());
        let mut lock = self.client.lock(&name).own_lease().ttl(ttl);
        if self.random.random_ratio(1, 4) {
            lock = lock.lock_delay(Duration::from_millis(self.random.random_range(100..1_500)));
        }
        match choice {
            0..8 => match lock.try_acquire().await? {
                TryAcquire::Acquired(guard) => self.hold_exclusive(guard, ttl).await,
                TryAcquire::Busy(_) => self.client.get(&name).await.map(drop),
            },
            8..20 => match lock.acquire_timeout(wait).await? {
                Some(guard) => self.hold_exclusive(guard, ttl).await,
                None => Ok(()),
            },
            // Dropping the future makes the client cancel the request.
            20..26 => {
                let time_limit = Duration::from_millis(self.random.random_range(1..300));
                let Ok(guard) = timeout(time_limit, lock.acquire()).await else { return Ok(()) };
                self.hold_guard(guard?, ttl).await
            }
            // The lock is never released, so its lease has to expire.
            _ => lock.acquire_raw(Wait::For(wait)).await.map(drop),
        }
    }

    async fn acquire_exclusive(&mut self) -> Result<(), Error> {
        let (name, wait) = (self.random_lock_name(), self.random_wait());
        let lock = self.client.lock(name);
        if self.random.random_ratio(1, 4) {
            let time_limit = Duration::from_millis(self.random.random_range(1..300));
            let Ok(guard) = timeout(time_limit, lock.acquire()).await else { return Ok(()) };
            return self.hold_guard(guard?, self.options.session_ttl).await;
        }
        let Some(guard) = lock.acquire_timeout(wait).await? else { return Ok(()) };
        if self.random.random_ratio(1, 3) {
            // Publish a value, then downgrade so that other readers can share the lock.
            guard.set_value(0, format!("by {:<LARGE_VALUE_BYTES$}", self.number)).await?;
            return match guard.downgrade().await {
                Ok(guard) => self.hold_guard(guard, self.options.session_ttl).await,
                Err(failure) => Err(failure.error),
            };
        }
        self.hold_exclusive(guard, self.options.session_ttl).await
    }

    /// Acquires a shared lock and sometimes upgrades it.
    async fn acquire_shared(&mut self) -> Result<(), Error> {
        let (name, wait) = (self.random_lock_name(), self.random_wait());
        let Some(guard) = self.client.lock(name).shared().acquire_timeout(wait).await? else { return Ok(()) };
        match self.random.random_range(0..4) {
            0 => self.upgrade(guard).await,
            _ => self.hold_guard(guard, self.options.session_ttl).await,
        }
    }

    async fn upgrade(&mut self, guard: Guard<Shared>) -> Result<(), Error> {
        let ttl = self.options.session_ttl;
        if self.random.random_ratio(1, 3) {
            // Give up on the upgrade early. The worker then keeps its shared lock, unless that was lost.
            let mut upgrade = guard.begin_upgrade();
            let time_limit = Duration::from_millis(self.random.random_range(1..200));
            let attempt = timeout(time_limit, upgrade.attempt(Wait::Forever)).await;
            return match attempt {
                Ok(Ok(guard)) => self.hold_guard(guard, ttl).await,
                Ok(Err(_)) | Err(_) => match upgrade.give_up().await {
                    Some(guard) => self.hold_guard(guard, ttl).await,
                    None => Ok(()),
                },
            };
        }
        match guard.upgrade_timeout(self.random_wait()).await {
            Ok(guard) => self.hold_guard(guard, ttl).await,
            Err(failure) => self.hold_guard(failure.guard, ttl).await,
        }
    }

    async fn acquire_permits(&mut self) -> Result<(), Error> {
        let pool = self.options.random_pool(&mut self.random);
        let wait = self.random_wait();
        let permits = self.random.random_range(1..=PERMITS_PER_POOL);
        match self.client.lock(pool).permits(permits, PERMITS_PER_POOL).acquire_timeout(wait).await? {
            Some(guard) => self.hold_guard(guard, self.options.session_ttl).await,
            None => Ok(()),
        }
    }

    /// Acquires two locks in one request, in random modes.
    async fn acquire_multiple(&mut self) -> Result<(), Error> {
        let (first, second) = self.random_lock_pair();
        let wait = self.random_wait();
        let spec = |shared, name| if shared { LockSpec::shared(name) } else { LockSpec::exclusive(name) };
        let locks = [spec(self.random.random(), first), spec(self.random.random(), second)];
        let guard = if self.random.random_ratio(1, 3) {
            let ttl = self.random_ttl();
            self.client.locks(locks).own_lease().ttl(ttl).acquire_timeout(wait).await?
        } else {
            self.client.locks(locks).acquire_timeout(wait).await?
        };
        let Some(guard) = guard else { return Ok(()) };
        self.hold_multiple(guard).await
    }

    /// Acquires a second lock while holding the first, which can deadlock. The requests name their actor, so the server
    /// can report the deadlock.
    async fn acquire_nested(&mut self) -> Result<(), Error> {
        // All workers use the same two locks, so that they conflict.
        let (first, second) = if self.random.random() { ("lock-0", "lock-1") } else { ("lock-1", "lock-0") };
        let (first, second) = (self.options.scoped(first), self.options.scoped(second));
        let (wait, second_wait) = (self.random_wait(), self.random_wait());
        let first = self.client.lock(first).actor(&self.actor).acquire_timeout(wait).await?;
        let Some(first) = first else { return Ok(()) };
        match self.client.lock(second).actor(&self.actor).acquire_timeout(second_wait).await {
            Ok(Some(second)) => self.hold_guard(second, self.options.session_ttl).await?,
            Ok(None) | Err(Error::Deadlock(_)) => {}
            Err(error) => return Err(error),
        }
        self.hold_guard(first, self.options.session_ttl).await
    }

    /// Force-releases the first holder of a random lock.
    async fn force_release(&mut self) -> Result<(), Error> {
        let name = self.random_lock_name();
        let lock = self.client.get(&name).await?;
        let Some(holder) = lock.holders.first() else { return Ok(()) };
        self.client.force_release(&name, Token(holder.token), "the workload says so").await.map(drop)
    }

    /// Lists a large lock, the contended ones, and one that gets a second holder meanwhile, in that order. A node that
    /// reads a large page in several steps may apply that grant in between, and the page is then no snapshot.
    async fn list(&mut self) -> Result<(), Error> {
        let prefix = self.options.scoped(self.options.lock_prefix);
        let ttl = self.random_ttl();
        let number = self.number;
        // These characters sort before and after the digits of the contended locks.
        let large = self.client.lock(format!("{prefix}-{number}")).value([b'x'; LISTED_VALUE_BYTES]);
        let share = || self.client.lock(format!("{prefix}z{number}")).shared().own_lease().ttl(ttl).try_acquire();
        let _large = large.try_acquire().await?;
        let _first_share = share().await?;
        let list_repeatedly = async {
            for _ in 0..LISTINGS_PER_STEP {
                self.client.list_page(&prefix, "").await?;
            }
            Ok(())
        };
        tokio::try_join!(Box::pin(share()), list_repeatedly).map(drop)
    }

    /// Opens a separate session, acquires two locks in it, and closes the session right after dropping their guards.
    async fn acquire_in_new_session(&mut self) -> Result<(), Error> {
        let (first, second) = self.random_lock_pair();
        let (wait, second_wait) = (self.random_wait(), self.random_wait());
        let session = self.client.session().ttl(self.options.session_ttl).open().await?;
        if let Some(first) = session.lock(first).acquire_timeout(wait).await? {
            let second = session.lock(second).shared().acquire_timeout(second_wait).await?;
            self.record_if_held(&first);
            drop(second);
        }
        session.close().await.map(drop)
    }

    /// Holds the lock for a while, sometimes longer than the TTL, and then releases or drops the guard.
    async fn hold_guard<M>(&mut self, guard: Guard<M>, ttl: Duration) -> Result<(), Error> {
        self.sleep_while_holding(ttl).await;
        self.record_if_held(&guard);
        self.release_or_drop(guard).await
    }

    /// Like `hold_guard`, but also updates the external resources that the lock protects. The worker writes without
    /// checking that it still holds the lock, because it could be paused between the check and the write anyway.
    async fn hold_exclusive(&mut self, guard: Guard, ttl: Duration) -> Result<(), Error> {
        let resources = self.options.external_resources.clone();
        let read = resources.as_ref().map(|resources| resources.read(self.number, guard.name(), guard.token().0));
        self.sleep_while_holding(ttl).await;
        self.record_if_held(&guard);
        if let Some((resources, read)) = resources.zip(read) {
            resources.write(guard.name(), guard.token().0, read);
        }
        self.release_or_drop(guard).await
    }

    async fn sleep_while_holding(&mut self, ttl: Duration) {
        let longest = if self.random.random_ratio(1, 10) { ttl * 3 / 2 } else { Duration::from_millis(60) };
        sleep(longest.mul_f64(self.random.random())).await;
    }

    async fn release_or_drop<M>(&mut self, guard: Guard<M>) -> Result<(), Error> {
        if self.random.random_range(0..10) < 8 {
            return guard.release().await.map(drop);
        }
        drop(guard);
        Ok(())
    }

    async fn hold_multiple(&mut self, guard: MultiGuard) -> Result<(), Error> {
        sleep(Duration::from_millis(self.random.random_range(0..60))).await;
        let moment = Moment::now();
        if guard.is_held() {
            for grant in guard.grants() {
                self.sink.push(Record::assumed_held(self.number, &grant.name, grant.token.0, moment));
            }
        }
        guard.release().await.map(drop)
    }

    fn record_if_held<M>(&self, guard: &Guard<M>) {
        // Read the clock before the check: if the guard is held at the check, it was also held at this earlier time.
        let moment = Moment::now();
        if guard.is_held() {
            self.sink.push(Record::assumed_held(self.number, guard.name(), guard.token().0, moment));
        }
    }
}
