//! Clients of `Lock`, `Renew` and `Unlock`, over gRPC and HTTP. They contend with the clients of all other APIs.
//!
//! [`worker`] chooses the calls, [`caller`] records them, and [`connection`] sends them. After the run, [`checker`]
//! compares each response with the log, and [`invariants`] checks that repeating a `Lock` is safe (C16).
//! [`history`] converts the calls into records for the checks that all native clients undergo.

mod call;
mod caller;
mod cases;
mod checker;
#[cfg(test)]
mod checker_tests;
mod connection;
mod history;
mod invariants;
mod logged_hold;
mod worker;

use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_client::CancellationToken;
use leasehold_testkit::checker::UnrecordedGrant;
use leasehold_testkit::history::Record;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use self::call::{Protocol, Round};
use self::caller::Caller;
use self::checker::RoundChecker;
use self::connection::Connector;
pub(super) use self::logged_hold::LoggedHolds;
use self::worker::MutexWorker;
use super::monitor::Monitor;
use crate::random::SeededRng;

pub(super) const HOSTS: [&str; 2] = ["mutex-0", "mutex-1"];
/// The workers of each host. Those with gRPC share their connections.
const WORKERS: [Protocol; 3] = [Protocol::Grpc, Protocol::Grpc, Protocol::Http];

/// The clients and their calls. Cheap to clone.
#[derive(Clone)]
pub(super) struct MutexClients {
    monitor: Monitor,
    /// Number of locks that the native clients contend for.
    native_lock_count: u32,
    /// How much slower than true time a client's clock may run, in parts per million.
    clock_ppm: u32,
    rounds: Arc<Mutex<Vec<Round>>>,
}

impl MutexClients {
    pub(super) fn new(monitor: Monitor, native_lock_count: u32, clock_ppm: u32) -> Self {
        Self { monitor, native_lock_count, clock_ppm, rounds: Arc::default() }
    }

    /// Adds the client hosts, which run until `stop`.
    pub(super) fn add_hosts(&self, sim: &mut Sim<'_>, mut random: SeededRng, stop: &CancellationToken) {
        for host in HOSTS {
            let (seed, clients, stop) = (random.random(), self.clone(), stop.clone());
            sim.host(host, move || clients.clone().run(seed, stop.clone()));
        }
    }

    async fn run(self, seed: u64, stop: CancellationToken) -> turmoil::Result {
        let (mut random, connector) = (SeededRng::seed_from_u64(seed), Connector::new());
        let workers = WORKERS.map(|protocol| {
            let caller = Caller { clients: &self, connector: &connector, protocol };
            MutexWorker::new(caller, SeededRng::from_rng(&mut random))
        });
        stop.run_until_cancelled(join_all(workers.into_iter().map(MutexWorker::run))).await;
        Ok(())
    }

    /// Checks all calls, and adds them to `records`. Returns the waits and grants that failed calls left behind, which
    /// explain some denials. `is_fault_free` is whether all nodes and links were healthy throughout.
    pub(super) fn check(
        &self,
        holds: &LoggedHolds,
        is_fault_free: bool,
        records: &mut Vec<Record>,
    ) -> Vec<UnrecordedGrant> {
        let applied_at = |index| self.monitor.first_applied_at(index);
        let mut leftovers = Vec::new();
        for round in self.rounds.lock().iter() {
            let hold = holds.get(&round.request.owner).cloned().unwrap_or_default();
            let checker = RoundChecker { round, hold: &hold, applied_at: &applied_at };
            for case in cases::reached(round, &hold) {
                self.monitor.record_cases(&format!("{}/{case}", round.protocol.name()), 1);
            }
            for (invariant, problem) in checker.find_violations(is_fault_free) {
                self.monitor.record_violation(format!("{invariant}: {problem}: {round:?} {hold:?}"));
            }
            records.extend(history::records(round, &hold));
            leftovers.extend(history::leftovers(round, &hold, &applied_at));
        }
        leftovers
    }
}
