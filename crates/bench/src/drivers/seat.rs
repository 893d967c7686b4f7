//! A caller of another system. It works in the same closed loop as Leasehold's callers.

use std::sync::Arc;

use leasehold_client::clock::Moment;
use leasehold_platform::random;
use rand::Rng;

use super::{Job, Work};
use crate::load::record::{Measure, Record};
use crate::load::worker::Contended;

/// What all seats of a job share.
#[derive(Debug)]
pub(crate) struct Floor {
    work: Work,
    prefix: String,
    /// Locks that the callers share.
    pub(crate) shared: Vec<Contended>,
    origin: Moment,
}

impl Floor {
    pub(crate) fn new(job: &Job, origin: Moment) -> Arc<Self> {
        let prefix = format!("bench-{:08x}-", random::rng().random_range(0..=u32::MAX));
        let locks = if job.work == Work::Uncontended { 0 } else { job.locks };
        let shared = (0..locks).map(|lock| Contended::new(format!("{prefix}shared-{lock}"))).collect();
        Arc::new(Self { work: job.work, prefix, shared, origin })
    }

    /// The callers, spread over the connections.
    pub(crate) fn seats(self: &Arc<Self>, job: &Job) -> Vec<Vec<Seat>> {
        let mut connections: Vec<Vec<Seat>> = (0..job.connections).map(|_| Vec::new()).collect();
        for number in 0..job.callers {
            connections[number % job.connections].push(Seat::new(self, number));
        }
        connections
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    Take,
    Give,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Taken,
    Held,
    Given,
    /// The lock was not held.
    NotHeld,
}

pub(crate) struct Seat {
    floor: Arc<Floor>,
    pub(crate) lock: String,
    shared: Option<usize>,
    /// When the present request was first sent.
    sent: Moment,
}

impl Seat {
    fn new(floor: &Arc<Floor>, number: usize) -> Self {
        let shared = (!floor.shared.is_empty()).then(|| number % floor.shared.len());
        let lock = match shared {
            Some(lock) => floor.shared[lock].name.clone(),
            None => format!("{}own-{number}", floor.prefix),
        };
        Self { floor: Arc::clone(floor), lock, shared, sent: floor.origin }
    }

    /// The first request. None if the time is over.
    pub(crate) fn begin(&mut self, now: Moment, ending: bool) -> Option<Request> {
        self.sent = now;
        (!ending).then_some(Request::Take)
    }

    /// The request after this reply. None if the caller is done.
    pub(crate) fn next(&mut self, reply: &Reply, now: Moment, ending: bool, record: &mut Record) -> Option<Request> {
        let took = now.since(self.sent);
        match (reply, self.floor.work) {
            (Reply::Taken, work) => {
                record.took(Measure::Acquire, took, now);
                let passed = self.shared.and_then(|lock| self.floor.shared[lock].passed_on(self.floor.origin, now));
                match work {
                    Work::Uncontended => {}
                    Work::Contended => {
                        record.worked(1, now);
                        passed.into_iter().for_each(|took| record.took(Measure::Handover, took, now));
                    }
                    Work::TryBusy => record.error("a held lock was granted again"),
                }
                self.sent = now;
                Some(Request::Give)
            }
            (Reply::Held, Work::TryBusy) => {
                record.took(Measure::Held, took, now);
                record.worked(1, now);
                self.begin(now, ending)
            }
            // This system has no queue. So the caller asks again at once, which is the fastest way to the lock.
            (Reply::Held, Work::Contended) => (!ending).then_some(Request::Take),
            // The caller holds the lock itself: an earlier request succeeded, and its reply was lost.
            (Reply::Held, Work::Uncontended) => {
                record.error("an uncontended lock was already held");
                self.sent = now;
                Some(Request::Give)
            }
            (Reply::Given, work) => {
                record.took(Measure::Release, took, now);
                if work == Work::Uncontended {
                    record.worked(1, now);
                }
                self.begin(now, ending)
            }
            (Reply::NotHeld, _) => {
                record.error("a lock was lost before its release");
                self.begin(now, ending)
            }
        }
    }
}
