//! Checks mutual exclusion from the clients' point of view, using their recorded histories.
//!
//! A client considers a lock held from the response that granted it until the earliest of three events: it sends its
//! release, it receives a response that its lease is gone, or one TTL passes since it sent its last successful renewal.
//! These intervals must never overlap for two clients. In addition, a grant must have a live lease, and a later grant
//! must have a higher token.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use serde::Serialize;

use crate::clock::Moment;
use crate::history::{Call, Record, Response};

const EXAMPLES_MAX: usize = 10;

/// An interval during which a client considered a lock held.
#[derive(Debug, Clone)]
struct HoldInterval {
    lock: Arc<str>,
    client: u32,
    token: u64,
    requested_at: Moment,
    start: Moment,
    end: Moment,
    /// When the first successful renewal after the grant completed.
    confirmed_at: Option<Moment>,
    /// Whether the lease had already expired when the client first renewed it.
    expired_on_arrival: bool,
}

impl fmt::Display for HoldInterval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lock, client, token, start, end, .. } = self;
        write!(f, "client {client} on {lock} under {token} from {start} until {end}")
    }
}

impl HoldInterval {
    fn from_records(records: &[Record]) -> Vec<Self> {
        let mut renewals: HashMap<&str, Vec<&Record>> = HashMap::new();
        let mut releases: HashMap<(&str, u64), Moment> = HashMap::new();
        for record in records {
            match &record.call {
                Call::Renew(renew) => renewals.entry(&renew.lease).or_default().push(record),
                Call::Release(release) => {
                    let sent = releases.entry((&record.lock, release.token)).or_insert(record.sent_at());
                    *sent = record.sent_at().min(*sent);
                }
                _ => {}
            }
        }
        renewals.values_mut().for_each(|renewals| renewals.sort_by_key(|record| record.sent_at()));
        let to_interval = |record: &Record| {
            let (_, token, lease) = record.as_grant()?;
            let renewals = renewals.get(lease).map_or(&[][..], Vec::as_slice);
            Some(Self::from_grant(record, renewals, releases.get(&(&*record.lock, token)).copied()))
        };
        records.iter().filter_map(to_interval).collect()
    }

    fn from_grant(grant: &Record, renewals: &[&Record], released: Option<Moment>) -> Self {
        let (ttl_ms, token) = grant.as_grant().map_or((0, 0), |(acquire, token, _)| (acquire.ttl_ms, token));
        let start = grant.completed_at.unwrap_or(grant.sent_at());
        let alive = || renewals.iter().filter(|record| matches!(record.response, Response::Renewed { .. }));
        let expiry_reported = renewals.iter().find(|record| record.response == Response::LeaseGone);
        let expiry_reported = expiry_reported.and_then(|record| record.completed_at);
        let local_deadline = alive().map(|record| record.sent_at().plus_ms(ttl_ms)).max();
        // Until the first renewal completes, the client can only rely on the grant response.
        let unconfirmed = || renewals.first().and_then(|record| record.completed_at).unwrap_or(start);
        let until = local_deadline.unwrap_or_else(unconfirmed);
        let until = until.min(released.unwrap_or(until)).min(expiry_reported.unwrap_or(until));
        let confirmed_at = alive().filter_map(|record| record.completed_at).min();
        let expired_on_arrival = confirmed_at.is_none()
            && expiry_reported.is_some_and(|reported_at| reported_at < start.plus_ms(ttl_ms / 2));
        let (lock, client, requested_at) = (grant.lock.clone(), grant.worker, grant.sent_at());
        Self { lock, client, token, requested_at, start, end: until.max(start), confirmed_at, expired_on_arrival }
    }
}

/// The result of the mutual exclusion check.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ExclusionVerdict {
    pub grants: usize,
    /// Number of times that two clients considered the same lock held simultaneously.
    pub overlaps: usize,
    /// Number of overlaps in which both clients had renewed their leases since the grant.
    pub confirmed_overlaps: usize,
    /// Duration of the longest overlap.
    pub overlap_ms_max: u64,
    /// Number of grants whose lease had already expired on arrival.
    pub expired_grants: usize,
    /// Number of grants that were requested after another grant completed but did not get a higher token.
    pub tokens_out_of_order: usize,
    /// Descriptions of the first few violations.
    pub examples: Vec<String>,
}

impl ExclusionVerdict {
    /// Checks the clients' recorded histories.
    #[must_use]
    pub fn from_records(records: &[Record]) -> Self {
        let intervals = HoldInterval::from_records(records);
        let mut verdict = Self { grants: intervals.len(), ..Self::default() };
        let mut by_name: BTreeMap<Arc<str>, Vec<HoldInterval>> = BTreeMap::new();
        for held in intervals {
            by_name.entry(held.lock.clone()).or_default().push(held);
        }
        for mut lock_intervals in by_name.into_values() {
            lock_intervals.sort_by_key(|held| held.start);
            verdict.check_overlaps(&lock_intervals);
            verdict.check_token_order(&lock_intervals);
        }
        verdict
    }

    /// Returns whether no violation was found.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.overlaps + self.expired_grants + self.tokens_out_of_order == 0
    }

    /// Counts overlaps and expired grants. `intervals` must be sorted by grant time.
    fn check_overlaps(&mut self, intervals: &[HoldInterval]) {
        for (index, held) in intervals.iter().enumerate() {
            if held.expired_on_arrival {
                self.expired_grants += 1;
                self.add_example(|| format!("dead lease: {held}"));
            }
            for other in intervals[index + 1..].iter().take_while(|other| other.start < held.end) {
                let until = held.end.min(other.end);
                if until <= other.start {
                    // The other interval is empty.
                    continue;
                }
                let both_confirmed = held.confirmed_at.zip(other.confirmed_at).map(|(one, other)| one.max(other));
                self.overlaps += 1;
                self.confirmed_overlaps += usize::from(both_confirmed.is_some_and(|both| both < until));
                let overlap = until.duration_since(other.start);
                self.overlap_ms_max = self.overlap_ms_max.max(u64::try_from(overlap.as_millis()).unwrap_or(u64::MAX));
                self.add_example(|| format!("both for {overlap:.0?}: {held}, and {other}"));
            }
        }
    }

    fn check_token_order(&mut self, intervals: &[HoldInterval]) {
        let mut by_request_time: Vec<&HoldInterval> = intervals.iter().collect();
        by_request_time.sort_by_key(|held| held.requested_at);
        let mut granted = intervals.iter().peekable();
        let mut greatest: Option<&HoldInterval> = None;
        for held in by_request_time {
            while let Some(before) = granted.next_if(|before| before.start < held.requested_at) {
                if greatest.is_none_or(|greatest| before.token > greatest.token) {
                    greatest = Some(before);
                }
            }
            if let Some(before) = greatest.filter(|before| before.token >= held.token) {
                self.tokens_out_of_order += 1;
                self.add_example(|| format!("later and not higher: {before}, and {held}"));
            }
        }
    }

    fn add_example(&mut self, text: impl FnOnce() -> String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text());
        }
    }
}

impl fmt::Display for ExclusionVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { grants, overlaps, confirmed_overlaps, expired_grants, tokens_out_of_order, .. } = self;
        write!(
            f,
            "{grants} grants: {overlaps} times two counted on one lock, {confirmed_overlaps} of them after both had renewed, \
             {expired_grants} grants with a dead lease, {tokens_out_of_order} tokens out of order"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Acquire, Release, Renew};

    const TTL_MS: u64 = 100;

    fn at_ms(ms: u64) -> Moment {
        Moment::default().plus_ms(ms)
    }

    fn make_record(worker: u32, sent: u64, done: u64, call: Call, response: Response) -> Record {
        let completed_at = (response != Response::Unknown).then(|| at_ms(done));
        let (invoked_at, first_sent_at) = (at_ms(sent), Some(at_ms(sent)));
        Record { worker, lock: "default/a".into(), invoked_at, first_sent_at, completed_at, call, response }
    }

    fn grant(worker: u32, token: u64, requested_at: u64, from: u64) -> Record {
        let acquire = Acquire { ttl_ms: TTL_MS, wait_ms: Some(1_000), ..Acquire::default() };
        let lease = token.to_string().into();
        let response = Response::granted(token, lease, TTL_MS);
        make_record(worker, requested_at, from, Call::Acquire(acquire), response)
    }

    fn renewal(worker: u32, token: u64, sent: u64, done: u64, response: Response) -> Record {
        let renew = Renew { lease: token.to_string().into(), token: Some(token), ttl_ms: TTL_MS };
        make_record(worker, sent, done, Call::Renew(renew), response)
    }

    fn successful_renewal(worker: u32, token: u64, sent: u64, done: u64) -> Record {
        renewal(worker, token, sent, done, Response::Renewed { left_ms: TTL_MS })
    }

    fn release(worker: u32, token: u64, sent: u64) -> Record {
        make_record(worker, sent, sent, Call::Release(Release { token }), Response::Unknown)
    }

    #[test]
    fn sequential_holds_do_not_overlap() {
        let records = [
            grant(1, 1, 0, 10),
            successful_renewal(1, 1, 10, 11),
            release(1, 1, 50),
            grant(2, 2, 5, 51),
            successful_renewal(2, 2, 51, 52),
        ];
        let verdict = ExclusionVerdict::from_records(&records);
        assert!(verdict.passed() && verdict.grants == 2, "{verdict:?}");
        // A late response does not extend the lease.
        let records = [
            grant(1, 1, 0, 10),
            successful_renewal(1, 1, 10, 100),
            grant(2, 2, 5, 110),
            successful_renewal(2, 2, 110, 111),
        ];
        assert!(ExclusionVerdict::from_records(&records).passed());
    }

    #[test]
    fn overlapping_holds_are_detected() {
        let records = [
            grant(2, 2, 5, 109),
            grant(1, 1, 0, 10),
            successful_renewal(1, 1, 10, 11),
            successful_renewal(2, 2, 109, 111),
        ];
        let verdict = ExclusionVerdict::from_records(&records);
        assert_eq!((verdict.overlaps, verdict.confirmed_overlaps, verdict.tokens_out_of_order), (1, 0, 0));
        let mut records = records.to_vec();
        records.push(successful_renewal(1, 1, 40, 41));
        let verdict = ExclusionVerdict::from_records(&records);
        assert_eq!((verdict.overlaps, verdict.confirmed_overlaps, verdict.overlap_ms_max), (1, 1, 31));
        // The interval ends once the client learns that its lease is gone.
        records.push(renewal(1, 1, 80, 90, Response::LeaseGone));
        assert!(ExclusionVerdict::from_records(&records).passed());
    }

    #[test]
    fn expired_grants_and_out_of_order_tokens_are_detected() {
        let dead = ExclusionVerdict::from_records(&[grant(1, 1, 0, 10), renewal(1, 1, 10, 20, Response::LeaseGone)]);
        assert_eq!((dead.expired_grants, dead.overlaps), (1, 0));
        let late = ExclusionVerdict::from_records(&[grant(1, 1, 0, 10), renewal(1, 1, 10, 80, Response::LeaseGone)]);
        assert_eq!(late.expired_grants, 0, "the lease may have been alive when granted");
        let out_of_order =
            ExclusionVerdict::from_records(&[grant(1, 2, 0, 10), release(1, 2, 11), grant(2, 2, 12, 20)]);
        assert_eq!((out_of_order.overlaps, out_of_order.tokens_out_of_order), (0, 1));
        let concurrent = ExclusionVerdict::from_records(&[grant(1, 2, 0, 10), release(1, 2, 11), grant(2, 1, 9, 20)]);
        assert_eq!(concurrent.tokens_out_of_order, 0, "concurrent grants have no order");
    }
}
