//! An application for the careless operator. Its workers hold, renew and fence locks, and report as in [`super::holds`].

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use leasehold_client::CancellationToken;
use leasehold_platform::net::{ByteStream, Dialer};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::third_party::RespConnection;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::page::{PASSWORD, USER};

/// Each lock has two workers and a fencing counter.
pub(super) const LOCKS: [(&str, &str); 3] =
    [("lock:orders", "fence:orders"), ("lock:payments", "fence:payments"), ("mutex:report", "fence:report")];
pub(super) const TTL_MS: u64 = 8_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const CALL_INTERVAL: Duration = Duration::from_millis(60);
const ACQUIRE: &str =
    "if redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) then return redis.call('incr', KEYS[2]) end return 0";
const RENEW: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) end return 0";
const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

pub(super) type Route = (String, Dialer);

#[derive(Default)]
struct Shared {
    lines: Vec<String>,
    /// The ways to the locks, for the first and the second worker of each lock.
    routes: [Vec<Route>; 2],
    /// When the cluster last lost its data, and with it the locks that were held there.
    cluster_lost_at: Option<Moment>,
}

pub(super) struct Application {
    shared: Arc<Mutex<Shared>>,
    stop: CancellationToken,
    workers: Vec<JoinHandle<()>>,
}

impl Application {
    pub(super) fn start(route: &Route, seed: u64) -> Self {
        let shared = Arc::new(Mutex::new(Shared { routes: [0, 1].map(|_| vec![route.clone()]), ..Shared::default() }));
        let (stop, mut random) = (CancellationToken::new(), StdRng::seed_from_u64(seed));
        let workers = LOCKS.into_iter().flat_map(|lock| [(lock, 0), (lock, 1)]).map(|((lock, counter), number)| {
            let (shared, random) = (shared.clone(), StdRng::from_rng(&mut random));
            tokio::spawn(Worker { lock, counter, number, shared, stop: stop.clone(), random, connection: None }.run())
        });
        Self { workers: workers.collect(), shared, stop }
    }

    /// Applies to new connections.
    pub(super) fn set_routes(&self, worker: usize, routes: Vec<Route>) {
        self.shared.lock().routes[worker] = routes;
    }

    pub(super) fn excuse_earlier_holds(&self) {
        self.shared.lock().cluster_lost_at = Some(Moment::now());
    }

    pub(super) fn hold_count(&self) -> usize {
        self.shared.lock().lines.len()
    }

    pub(super) async fn finish(mut self) -> Result<Vec<String>> {
        self.stop.cancel();
        for worker in self.workers.drain(..) {
            worker.await?;
        }
        Ok(std::mem::take(&mut self.shared.lock().lines))
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

struct Worker {
    lock: &'static str,
    counter: &'static str,
    number: usize,
    shared: Arc<Mutex<Shared>>,
    stop: CancellationToken,
    random: StdRng,
    connection: Option<RespConnection<Box<dyn ByteStream>>>,
}

impl Worker {
    async fn run(mut self) {
        while !self.stop.is_cancelled() {
            let (owner, sent_at) = (format!("{:x}", self.random.random::<u64>()), Moment::now());
            match self.eval(ACQUIRE, &owner).await {
                Some(0) => continue,
                Some(token) => self.hold(&owner, sent_at, token).await,
                None => {}
            }
            // A failed acquire may have taken the lock.
            while self.eval(RELEASE, &owner).await.is_none() && !self.stop.is_cancelled() {}
        }
    }

    /// Keeps working after a loss, for as long as the last renewal allows.
    async fn hold(&mut self, owner: &str, sent_at: Moment, token: u64) {
        let (start, mut valid_until) = (Moment::now(), sent_at.plus_ms(TTL_MS));
        let work_until = start.plus_ms([0, 100, 400, 1_500][self.random.random_range(0..4)]);
        let mut is_lost = false;
        // At least one renewal must get a reply, so that a hold spans a pause.
        let mut is_confirmed = false;
        while (Moment::now() < work_until || !is_confirmed) && Moment::now() < valid_until && !self.stop.is_cancelled()
        {
            let sent_at = Moment::now();
            let renewed = self.eval(RENEW, owner).await;
            is_confirmed = renewed.is_some();
            match renewed {
                Some(0) => is_lost |= Moment::now() < valid_until,
                Some(_) => valid_until = sent_at.plus_ms(TTL_MS),
                None => {}
            }
        }
        let (lock, end) = (self.lock, Moment::now().min(valid_until));
        let Shared { lines, cluster_lost_at, .. } = &mut *self.shared.lock();
        is_lost &= *cluster_lost_at < Some(sent_at);
        lines.push(format!("hold {lock} {} {} {token}", start.0, end.0));
        lines.extend(is_lost.then(|| format!("lost {lock}")));
    }

    /// Returns `None` after any error, and then reconnects.
    async fn eval(&mut self, script: &str, owner: &str) -> Option<u64> {
        let stop = self.stop.clone();
        sleep(CALL_INTERVAL).await;
        stop.run_until_cancelled(timeout(CALL_TIMEOUT, self.try_eval(script, owner))).await?.ok()?.ok()
    }

    async fn try_eval(&mut self, script: &str, owner: &str) -> Result<u64> {
        let mut connection = match self.connection.take().filter(|_| !self.random.random_ratio(1, 8)) {
            Some(connection) => connection,
            None => {
                let routes = self.shared.lock().routes[self.number].clone();
                log_in(routes.choose(&mut self.random).context("no route")?).await?
            }
        };
        let keys: &[&str] = if script == ACQUIRE { &["2", self.lock, self.counter] } else { &["1", self.lock] };
        let reply = connection.call(&[&["EVAL", script], keys, &[owner, &TTL_MS.to_string()]].concat()).await?;
        let Some(number) = str::from_utf8(&reply)?.strip_prefix(':') else { bail!("an error reply") };
        self.connection = Some(connection);
        Ok(number.trim_end().parse()?)
    }
}

async fn log_in((address, dialer): &Route) -> Result<RespConnection<Box<dyn ByteStream>>> {
    let mut connection = RespConnection::new(dialer.dial(address).await?);
    ensure!(connection.call(&["AUTH", USER, PASSWORD]).await? == b"+OK\r\n", "the login failed");
    Ok(connection)
}
