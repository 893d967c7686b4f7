//! The phases of a lock's lifecycle, and when the clients of a run were in each.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;
use crate::history::{Call, Record, Response};

/// A phase of a lock's lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// A client is queued for the lock.
    Waiting,
    /// A client has received the grant.
    Granted,
    /// A renewal is in flight.
    Renewing,
    /// The lease is expiring because it was neither renewed nor released.
    Expiring,
    /// A request to release a lock, cancel a wait or close a lease is in flight.
    Releasing,
}

impl Phase {
    pub const ALL: [Self; 5] = [Self::Waiting, Self::Granted, Self::Renewing, Self::Expiring, Self::Releasing];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Granted => "granted",
            Self::Renewing => "renewing",
            Self::Expiring => "expiring",
            Self::Releasing => "releasing",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|phase| phase.name() == name)
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// How long a request without a response is considered to be in flight.
const ASSUMED_IN_FLIGHT_MS: u64 = 5_000;
/// The expiring phase starts this long before the lease expires.
const EXPIRY_LEAD_MS: u64 = 100;
/// The expiring phase ends this long after the lease expires, while the cluster processes the expiry.
const EXPIRY_SLACK_MS: u64 = 250;
/// Maximum length of a phase interval. Longer intervals are truncated.
const INTERVAL_MS_MAX: u64 = 10_000;

/// An interval during which a worker was in a phase.
#[derive(Debug, Clone, Copy)]
struct PhaseInterval {
    start: Moment,
    end: Moment,
    worker: u32,
}

/// The intervals during which the clients of a run were in each phase.
#[derive(Debug, Default)]
pub struct PhaseTimeline(BTreeMap<Phase, Vec<PhaseInterval>>);

impl PhaseTimeline {
    #[must_use]
    pub fn from_records(records: &[Record]) -> Self {
        let mut timeline = Self::default();
        let end_times = GrantEndTimes::from_records(records);
        for record in records {
            let (from, until) =
                (record.sent_at(), record.completed_at.unwrap_or(record.sent_at().plus_ms(ASSUMED_IN_FLIGHT_MS)));
            match &record.call {
                Call::Acquire(acquire) => {
                    if acquire.wait_ms.is_some() {
                        timeline.add(Phase::Waiting, record.worker, from, until);
                    }
                    if let Some((_, token, lease)) = record.as_grant() {
                        let released_at = end_times.release_times.get(&token).copied();
                        let expires_at = end_times.lease_expiries.get(lease).copied();
                        let ended_at = released_at.into_iter().chain(expires_at).min();
                        timeline.add(Phase::Granted, record.worker, until, ended_at.unwrap_or(until));
                        if let Some(end) = expires_at.filter(|end| released_at.is_none_or(|at| at > *end)) {
                            let before = Moment(end.0.saturating_sub(EXPIRY_LEAD_MS * 1_000_000));
                            timeline.add(Phase::Expiring, record.worker, before, end.plus_ms(EXPIRY_SLACK_MS));
                        }
                    }
                }
                Call::Renew(_) => timeline.add(Phase::Renewing, record.worker, from, until),
                Call::Release(_) | Call::CloseLease(_) | Call::Cancel(_) => {
                    timeline.add(Phase::Releasing, record.worker, from, until);
                }
                Call::OpenSession(_)
                | Call::ForceRelease(_)
                | Call::SetValue { .. }
                | Call::Get
                | Call::Wait { .. }
                | Call::AssumeHeld { .. } => {}
            }
        }
        for intervals in timeline.0.values_mut() {
            intervals.sort_by_key(|interval| interval.start);
        }
        timeline
    }

    fn add(&mut self, phase: Phase, worker: u32, start: Moment, end: Moment) {
        let end = end.min(start.plus_ms(INTERVAL_MS_MAX));
        self.0.entry(phase).or_default().push(PhaseInterval { start, end, worker });
    }

    /// Returns whether any worker selected by `is_included` was in `phase` between `from` and `until`.
    #[must_use]
    pub fn was_in_phase(&self, phase: Phase, from: Moment, until: Moment, is_included: impl Fn(u32) -> bool) -> bool {
        let Some(intervals) = self.0.get(&phase) else { return false };
        let earliest = Moment(from.0.saturating_sub(INTERVAL_MS_MAX * 1_000_000));
        let first = intervals.partition_point(|interval| interval.start < earliest);
        let mut candidates = intervals[first..].iter().take_while(|interval| interval.start <= until);
        candidates.any(|interval| interval.end >= from && is_included(interval.worker))
    }
}

/// End times of grants and leases, derived from the clients' calls.
struct GrantEndTimes<'a> {
    /// When the first release of each token was sent.
    release_times: BTreeMap<u64, Moment>,
    /// When each lease expires after its last renewal.
    lease_expiries: BTreeMap<&'a str, Moment>,
}

impl<'a> GrantEndTimes<'a> {
    fn from_records(records: &'a [Record]) -> Self {
        let mut end_times = Self { release_times: BTreeMap::new(), lease_expiries: BTreeMap::new() };
        for record in records {
            let lease_and_ttl = match (&record.call, &record.response) {
                (Call::Release(release) | Call::ForceRelease(release), _) => {
                    let first = end_times.release_times.entry(release.token).or_insert(record.sent_at());
                    *first = record.sent_at().min(*first);
                    None
                }
                (Call::Acquire(acquire), Response::Granted { lease, .. }) if acquire.ttl_ms > 0 => {
                    Some((&**lease, acquire.ttl_ms))
                }
                (Call::OpenSession(open), _) => Some((&*open.session, open.ttl_ms)),
                (Call::Renew(renew), Response::Renewed { .. } | Response::Unknown) => {
                    Some((&*renew.lease, renew.ttl_ms))
                }
                _ => None,
            };
            if let Some((lease, ttl_ms)) = lease_and_ttl {
                let end = record.sent_at().plus_ms(ttl_ms);
                let last = end_times.lease_expiries.entry(lease).or_insert(end);
                *last = end.max(*last);
            }
        }
        for record in records {
            if let Call::CloseLease(lease) = &record.call
                && let Some(last) = end_times.lease_expiries.get_mut(&**lease)
            {
                *last = record.sent_at().min(*last);
            }
        }
        end_times
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Acquire, Release};

    fn make_record(worker: u32, from: u64, until: u64, call: Call, response: Response) -> Record {
        let (invoked_at, completed_at) = (Moment(0).plus_ms(from), Some(Moment(0).plus_ms(until)));
        Record {
            worker,
            api: crate::history::Api::LockService,
            lock: "default/a".into(),
            invoked_at,
            first_sent_at: Some(invoked_at),
            completed_at,
            call,
            response,
        }
    }

    fn grant_record(worker: u32, token: u64, from: u64, until: u64) -> Record {
        let acquire = Acquire { wait_ms: Some(5_000), ..Acquire::default() };
        let response = Response::granted(token, token.to_string().into(), 1_000);
        make_record(worker, from, until, Call::Acquire(acquire), response)
    }

    fn phases_at(timeline: &PhaseTimeline, ms: u64) -> Vec<&'static str> {
        let moment = Moment(0).plus_ms(ms);
        Phase::ALL
            .into_iter()
            .filter(|phase| timeline.was_in_phase(*phase, moment, moment, |_| true))
            .map(Phase::name)
            .collect()
    }

    #[test]
    fn released_lock_passes_through_waiting_granted_releasing() {
        let release = make_record(1, 500, 510, Call::Release(Release { token: 1 }), Response::Released(true));
        let timeline = PhaseTimeline::from_records(&[grant_record(1, 1, 100, 200), release]);
        assert_eq!(phases_at(&timeline, 50), Vec::<&str>::new());
        assert_eq!(phases_at(&timeline, 150), ["waiting"]);
        assert_eq!(phases_at(&timeline, 300), ["granted"]);
        assert_eq!(phases_at(&timeline, 505), ["releasing"]);
        assert_eq!(phases_at(&timeline, 1_100), Vec::<&str>::new(), "a released lock does not expire");
    }

    #[test]
    fn unreleased_lock_enters_expiring_phase() {
        let timeline = PhaseTimeline::from_records(&[grant_record(1, 1, 100, 200)]);
        assert_eq!(phases_at(&timeline, 1_050), ["granted", "expiring"]);
        assert_eq!(phases_at(&timeline, 1_200), ["expiring"]);
        assert!(!timeline.was_in_phase(
            Phase::Expiring,
            Moment(0).plus_ms(1_200),
            Moment(0).plus_ms(1_200),
            |worker| worker == 2
        ));
    }
}
