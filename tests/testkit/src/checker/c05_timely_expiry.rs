//! C5: a lease never expires late. When a lease or session expires, the next waiter is granted the lock within TTL ×
//! (1 + 2 × drift), plus outages, one tick per leader change, and slack for a busy machine. An election
//! that changed nothing is not a leader change.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_state_machine::LossReason;

use super::entry_times::EarliestApplyTimes;
use super::facts::{Facts, TokenHistory};
use super::outages::Outages;
use super::replay::ReplayedGrant;
use super::report::{Invariant::C5, Report};
use crate::clock::Moment;
use crate::dump::DumpEntryKind;
use crate::history::{Call, Response};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(replay) = &facts.replay else { return };
    let mut deadlines = ExpiryDeadlines {
        facts,
        outages: Outages::from_faults(facts.faults),
        terms: serving_terms(facts),
        lease_ends: BTreeMap::new(),
    };
    for (expired, next) in replay.expired_and_next_grants() {
        let Some(acquire) = facts.tokens.get(&next.token).and_then(TokenHistory::first_acquire) else { continue };
        let Some(granted) = acquire.completed_at else { continue };
        let Some(deadline) = deadlines.deadline_for(expired, next.index, granted, acquire.sent_at()) else { continue };
        report.check(C5, granted <= deadline.deadline, || {
            let (lease_end, limit) = (deadline.describe_lease_end(expired), deadline.describe());
            format!("{lease_end}, token {} was granted only at {granted}: later than {limit}", next.token)
        });
    }
    // If the waiter arrived late, a prompt grant does not show that the lease expired on time. Therefore also check
    // when the log entry that expired the lease was applied.
    let apply_times = EarliestApplyTimes::from_facts(facts);
    for expired in replay.grants.values() {
        let Some(end) = expired.end.filter(|end| end.reason == LossReason::Expired) else { continue };
        let Some(applied_after) = apply_times.lower_bound(end.index) else { continue };
        let deadline = deadlines.deadline_for(expired, end.index, applied_after, Moment::default());
        let Some(deadline) = deadline else { continue };
        report.check(C5, applied_after <= deadline.deadline, || {
            let (lease_end, limit) = (deadline.describe_lease_end(expired), deadline.describe());
            format!("{lease_end}, and was ended only after {applied_after}: later than {limit}")
        });
    }
}

/// Computes the times by which leases must have expired.
struct ExpiryDeadlines<'a> {
    facts: &'a Facts<'a>,
    outages: Outages<'a>,
    /// See `serving_terms`.
    terms: Vec<(u64, bool)>,
    /// Cached results of `latest_lease_end`, by lease id.
    lease_ends: BTreeMap<&'a str, Option<Moment>>,
}

/// The time by which a lease must have expired, and the values that it was computed from.
struct ExpiryDeadline {
    lease_end: Moment,
    deadline: Moment,
    outage_time: Duration,
    slack_ms: u64,
}

impl<'a> ExpiryDeadlines<'a> {
    /// Returns the time by which the grant `expired` had to end. `index` is the log entry being timed, and `applied_at`
    /// is when it took effect. The deadline is never before `requested_at`. Returns `None` if it cannot be determined.
    fn deadline_for(
        &mut self,
        expired: &ReplayedGrant,
        index: u64,
        applied_at: Moment,
        requested_at: Moment,
    ) -> Option<ExpiryDeadline> {
        let facts = self.facts;
        let first = facts.tokens.get(&expired.token)?.first_acquire()?;
        let (.., lease) = first.as_grant()?;
        let lease_end = (*self.lease_ends.entry(lease).or_insert_with(|| latest_lease_end(facts, lease)))?;
        let outage_time = self.outages.duration_between(first.invoked_at, applied_at)?;
        let fault_count = self.outages.active_between(first.invoked_at, applied_at).count();
        let leader_changes = self.count_leader_changes(expired.index, index, fault_count);
        let slack_ms = facts.bounds.expiry_slack_ms + facts.bounds.tick_ms * leader_changes;
        let outages_ns = u64::try_from(outage_time.as_nanos()).unwrap_or(u64::MAX);
        let latest = Moment(lease_end.max(requested_at).0.saturating_add(outages_ns)).plus_ms(slack_ms);
        Some(ExpiryDeadline { lease_end, deadline: latest, outage_time, slack_ms })
    }

    /// Counts the leader changes between two log indexes. A leader that succeeds itself counts at most once per fault,
    /// because it needs a new term after a restart or a partition.
    fn count_leader_changes(&self, from: u64, to: u64, fault_count: usize) -> u64 {
        let terms = self.terms.iter().filter(|(index, _)| (from + 1..=to).contains(index));
        let new_leaders = terms.clone().filter(|(_, is_other_node)| *is_other_node).count();
        terms.count().min(new_leaders + fault_count) as u64
    }
}

impl ExpiryDeadline {
    fn describe_lease_end(&self, expired: &ReplayedGrant) -> String {
        format!("{}: the lease of token {} was over by {}", expired.lock, expired.token, self.lease_end)
    }

    fn describe(&self) -> String {
        format!("{} (outages {:?}, slack {} ms)", self.deadline, self.outage_time, self.slack_ms)
    }
}

/// Returns the latest time at which the lease can have expired, or `None` if that is unknown.
fn latest_lease_end(facts: &Facts<'_>, lease: &str) -> Option<Moment> {
    let with_drift = |ttl_ms: u64| ttl_ms + (ttl_ms * 2 * facts.bounds.drift_max_ppm).div_ceil(1_000_000);
    let mut latest = None;
    for record in &facts.leases.get(lease)?.extending_calls {
        let ttl_ms = match (&record.call, &record.response) {
            (Call::Acquire(acquire), Response::Granted { .. }) => acquire.ttl_ms,
            (Call::OpenSession(open), Response::Opened { .. }) => open.ttl_ms,
            (Call::Renew(renew), Response::Renewed { .. }) => renew.ttl_ms,
            (_, Response::Unknown) => return None,
            _ => continue,
        };
        latest = latest.max(Some(record.completed_at?.plus_ms(with_drift(ttl_ms))));
    }
    latest
}

/// Returns the index at which each later term begins to write commands, and whether its leader is another node. A term
/// without commands is left out, because its election did not restore service.
fn serving_terms(facts: &Facts<'_>) -> Vec<(u64, bool)> {
    let entries = facts.log.iter().flat_map(|log| &log.log.entries).filter(|entry| entry.kind == DumpEntryKind::Normal);
    let pairs = entries.clone().zip(entries.skip(1)).filter(|(before, entry)| before.term != entry.term);
    pairs.map(|(before, entry)| (entry.index, before.leader != entry.leader)).collect()
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{LeaderStamp, LeaseRequest, Mode};

    use super::super::fixture::{
        Fixture, acquire_op_with, granted_outcome, granted_outcome_with, normal_entry, queued_outcome, session_id,
    };
    use super::C5;
    use crate::dump::DumpEntry;
    use crate::history::Acquire;

    /// Token 1 is granted at 10 ms and never renewed. The waiter is granted token 2 when the lease expires.
    fn expiry_with_waiter() -> Fixture {
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        fixture.log_acquire(20, "a", 2, Some(9_000), queued_outcome(0, 9_020)).log_tick(1_011).finish_node_log(1)
    }

    #[test]
    fn grant_right_after_expiry_passes() {
        expiry_with_waiter()
            .with_grant("a", 1, 5, 15)
            .with_grant_after_wait("a", 2, 18, 1_050)
            .assert_holds_with_valid_log(C5);
    }

    #[test]
    fn late_grant_after_outage_passes() {
        expiry_with_waiter()
            .with_grant("a", 1, 5, 15)
            .with_grant_after_wait("a", 2, 18, 8_000)
            .with_fault(500, 7_500)
            .assert_holds(C5);
    }

    #[test]
    fn grant_seconds_after_expiry_is_detected() {
        let fixture = expiry_with_waiter()
            .with_grant("a", 1, 5, 15)
            .with_grant_after_wait("a", 2, 18, 8_000)
            .with_fault(500, 600);
        fixture.assert_violated(C5, &["C5", "default/a", "token 1", "over by 1.017000 s", "token 2", "8.000000 s"]);
    }

    /// A grant at 2,717 ms needs the slack of one leader change, and a grant at 2,917 ms that of two.
    #[test]
    fn only_an_election_that_changed_something_earns_slack() {
        let late_grant = |term, leader, granted_at| {
            let log = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
            let log = log.log_acquire(20, "a", 2, Some(9_000), queued_outcome(0, 9_020));
            let stamped = Some(LeaderStamp { term, node: leader });
            let log = log.log_raw_entry(DumpEntry { term, leader, stamped, ..normal_entry(4, 1_011) });
            log.finish_node_log(1).with_grant("a", 1, 5, 15).with_grant_after_wait("a", 2, 18, granted_at)
        };
        late_grant(2, 2, 2_717).assert_holds(C5);
        late_grant(2, 1, 2_717).with_fault(500, 501).assert_holds(C5);
        late_grant(2, 1, 2_717).assert_violated(C5, &["slack 1500 ms"]);
        late_grant(9, 2, 2_917).assert_violated(C5, &["slack 1750 ms"]);
    }

    /// Log time stalled, and the earlier waiters gave up one after another.
    #[test]
    fn late_expiry_is_detected_even_if_last_waiter_is_granted_promptly() {
        let log = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let log = log.log_acquire(900, "b", 2, None, granted_outcome("b", 2)).log_acquire(
            901,
            "a",
            3,
            Some(9_000),
            queued_outcome(0, 9_901),
        );
        let held = log.log_tick(1_011).finish_node_log(1).with_grant("a", 1, 5, 15);
        held.with_grant("b", 2, 19_000, 19_005)
            .with_grant_after_wait("a", 3, 19_100, 19_900)
            .assert_violated(C5, &["token 1", "19.000000 s"]);
    }

    #[test]
    fn late_session_expiry_is_detected() {
        let under_session = acquire_op_with("a", 1, 1, None, |acquire| {
            acquire.lease = LeaseRequest::Session { session: session_id() };
        });
        let held = granted_outcome_with("a", 1, Mode::Exclusive, session_id(), 990);
        let log = Fixture::default().log_bootstrap().log_open_session(10).log_entry(20, under_session, held);
        let log = log.log_acquire(30, "a", 2, Some(9_000), queued_outcome(0, 9_030)).log_tick(1_011).finish_node_log(1);
        let clients = log.with_session_open(5, 15).with_custom_grant("a", 1, 16, 25, |acquire: &mut Acquire| {
            acquire.session = Some(session_id().to_string().into());
            acquire.ttl_ms = 0;
        });
        let fixture = clients.with_grant_after_wait("a", 2, 28, 8_000);
        fixture.assert_violated(C5, &["token 1", "over by 1.017000 s", "token 2", "8.000000 s"]);
    }
}
