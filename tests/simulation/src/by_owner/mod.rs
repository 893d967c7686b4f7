//! Redis and Dapr clients, which identify a grant only by its owner (M61).
//!
//! [`worker`] chooses the calls and their nodes, and [`redis`] and [`dapr`] send them. After the run, [`checker`]
//! compares each response with the log.

mod call;
mod checker;
#[cfg(test)]
mod checker_tests;
mod closer;
mod dapr;
mod redis;
mod worker;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_client::CancellationToken;
use leasehold_testkit::checker::UnrecordedGrant;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use self::call::{ClientKind, OwnerCall};
use self::closer::Closer;
pub(super) use self::dapr::{LOCK_PREFIX, dapr_store};
use self::worker::OwnerWorker;
use super::monitor::Monitor;
use super::timeline::Timeline;
use crate::random::SeededRng;

pub(super) const HOSTS: [&str; 2] = ["by-owner-0", "by-owner-1"];

/// The clients and their calls. Cheap to clone.
#[derive(Clone)]
pub(super) struct OwnerClients {
    monitor: Monitor,
    /// Number of locks that the native clients contend for.
    native_lock_count: u32,
    calls: Arc<Mutex<Vec<OwnerCall>>>,
    closer: Closer,
}

impl OwnerClients {
    pub(super) fn new(monitor: Monitor, native_lock_count: u32) -> Self {
        Self { monitor, native_lock_count, calls: Arc::default(), closer: Closer::default() }
    }

    /// Adds the client hosts, which run until `stop`. If they are restarted after that, they use only their own locks.
    pub(super) fn add_hosts(&self, sim: &mut Sim<'_>, random: &mut SeededRng, stop: &CancellationToken) {
        for (host, dapr) in HOSTS.into_iter().zip([ClientKind::DaprGrpc, ClientKind::DaprHttp]) {
            let (seed, clients, stop) = (random.random(), self.clone(), stop.clone());
            sim.host(host, move || {
                clients.clone().run(host, [ClientKind::RedisString, ClientKind::RedisHash, dapr], seed, stop.clone())
            });
        }
    }

    /// In half of the runs, adds a host that closes and opens the namespace until `stop`.
    pub(super) fn add_closer(&self, sim: &mut Sim<'_>, random: &mut SeededRng, stop: &CancellationToken) {
        if random.random() {
            let (seed, closer, monitor, stop) =
                (random.random(), self.closer.clone(), self.monitor.clone(), stop.clone());
            sim.host(closer::HOST_NAME, move || closer.clone().run(monitor.clone(), seed, stop.clone()));
        }
    }

    async fn run(self, host: &str, kinds: [ClientKind; 3], seed: u64, stop: CancellationToken) -> turmoil::Result {
        let mut random = SeededRng::seed_from_u64(seed);
        let workers = kinds.into_iter().enumerate().map(|(number, kind)| {
            OwnerWorker::new(&self, kind, format!("{host}-{number}"), SeededRng::from_rng(&mut random))
        });
        if stop.is_cancelled() {
            join_all(workers.map(OwnerWorker::run_on_own_lock)).await;
        } else {
            stop.run_until_cancelled(join_all(workers.map(OwnerWorker::run))).await;
        }
        Ok(())
    }

    pub(super) fn used_locks(&self) -> BTreeSet<String> {
        self.calls.lock().iter().map(|call| call.request.lock.clone()).collect()
    }

    /// Checks all calls. Returns the grants of these clients, which explain some denials of native clients.
    pub(super) fn check(&self, timeline: &Timeline) -> Vec<UnrecordedGrant> {
        let calls = self.calls.lock();
        for call in calls.iter() {
            self.monitor.record_cases(&format!("{}/{}", call.kind.name(), call.case()), 1);
            if call.is_on_lagging_node && call.response.is_some() {
                self.monitor.record_cases(&format!("{}/on-lagging-node", call.kind.name()), 1);
            }
        }
        let redis_calls =
            calls.iter().filter(|call| matches!(call.kind, ClientKind::RedisString | ClientKind::RedisHash));
        self.closer.check(timeline, &redis_calls.map(|call| &*call.request.owner).collect(), &self.monitor);
        let (violations, grants) = checker::check(&calls, timeline, &|index| self.monitor.first_applied_at(index));
        violations.into_iter().for_each(|violation| self.monitor.record_violation(violation));
        grants
    }
}
