//! C5: not late: when a lease or a session runs out with somebody waiting, the next one has the lock within
//! ttl × (1 + 2 drift) + the outages + one tick per leader change, and what a busy machine adds.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::debug::elections;
use leasehold_state_machine::LossReason;

use super::facts::{Facts, Seen};
use super::outages::Outages;
use super::replay::ReplayedGrant;
use super::report::{Invariant::C5, Report};
use super::witnesses::Dates;
use crate::clock::Moment;
use crate::history::{Call, Response};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(replay) = &facts.replay else { return };
    let mut leases = Leases { facts, outages: Outages::of(facts.faults), ends: BTreeMap::new() };
    for (expired, next) in replay.successions() {
        let Some(taken) = facts.seen.get(&next.token).and_then(Seen::acquire) else { continue };
        let Some(granted) = taken.complete else { continue };
        let Some(due) = leases.due(expired, next.index, granted, taken.sent()) else { continue };
        report.hold(C5, granted <= due.latest, || {
            format!(
                "{}, token {} was granted only at {granted}: later than {}",
                due.of(expired),
                next.token,
                due.text()
            )
        });
    }
    // Whoever asks late gets it soon, however late it ran out. So the entry that ended it is dated, too.
    let dates = Dates::of(facts);
    for expired in replay.grants.values() {
        let Some(end) = expired.end.filter(|end| end.why == LossReason::Expired) else { continue };
        let Some(over) = dates.earliest(end.index) else { continue };
        let Some(due) = leases.due(expired, end.index, over, Moment::default()) else { continue };
        report.hold(C5, over <= due.latest, || {
            format!("{}, and was ended only after {over}: later than {}", due.of(expired), due.text())
        });
    }
}

/// When leases have to be over.
struct Leases<'a> {
    facts: &'a Facts<'a>,
    outages: Outages<'a>,
    /// By the lease.
    ends: BTreeMap<&'a str, Option<Moment>>,
}

/// When a lease has to be over.
struct Due {
    ends: Moment,
    latest: Moment,
    outages: Duration,
    slack_ms: u64,
}

impl<'a> Leases<'a> {
    /// Of a grant that ran out in the entry `index`, which was there at `seen`; not before `asked`. None where that is
    /// not known.
    fn due(&mut self, expired: &ReplayedGrant, index: u64, seen: Moment, asked: Moment) -> Option<Due> {
        let facts = self.facts;
        let first = facts.seen.get(&expired.token)?.acquire()?;
        let (.., lease) = first.granted()?;
        let ends = (*self.ends.entry(lease).or_insert_with(|| latest_end(facts, lease)))?;
        let outages = self.outages.between(first.invoke, seen)?;
        let slack_ms = facts.bounds.late_slack_ms + facts.bounds.tick_ms * leader_changes(facts, expired.index, index);
        let outages_ns = u64::try_from(outages.as_nanos()).unwrap_or(u64::MAX);
        let latest = Moment(ends.max(asked).0.saturating_add(outages_ns)).plus_ms(slack_ms);
        Some(Due { ends, latest, outages, slack_ms })
    }
}

impl Due {
    fn of(&self, expired: &ReplayedGrant) -> String {
        format!("{}: the lease of token {} was over by {}", expired.lock, expired.token, self.ends)
    }

    fn text(&self) -> String {
        format!("{} (outages {:?}, slack {} ms)", self.latest, self.outages, self.slack_ms)
    }
}

/// The last moment at which the lease can have run out; None when that is not known.
fn latest_end(facts: &Facts<'_>, lease: &str) -> Option<Moment> {
    let stretch = |ttl_ms: u64| ttl_ms + (ttl_ms * 2 * facts.bounds.drift_max_ppm).div_ceil(1_000_000);
    let mut latest = None;
    for record in &facts.leases.get(lease)?.kept_alive {
        let ttl_ms = match (&record.call, &record.response) {
            (Call::Acquire(acquire), Response::Granted { .. }) => acquire.ttl_ms,
            (Call::OpenSession(open), Response::Opened { .. }) => open.ttl_ms,
            (Call::Renew(renew), Response::Renewed { .. }) => renew.ttl_ms,
            (_, Response::Unknown) => return None,
            _ => continue,
        };
        latest = latest.max(Some(record.complete?.plus_ms(stretch(ttl_ms))));
    }
    latest
}

fn leader_changes(facts: &Facts<'_>, from: u64, to: u64) -> u64 {
    let elections_by = |index: u64| Some(elections(facts.log.as_ref()?.log.at(index)?.term));
    elections_by(to).unwrap_or(0).saturating_sub(elections_by(from).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{LeaseRequest, Mode};

    use super::super::fixture::{Fixture, acquire_as, grants, grants_as, queued, session};
    use super::C5;
    use crate::history::Acquire;

    /// Token 1 is granted at 10 and not renewed, token 2 waits and is granted by the expiry.
    fn expiry() -> Fixture {
        let fixture = Fixture::default().founded().acquire(10, "a", 1, None, grants("a", 1));
        fixture.acquire(20, "a", 2, Some(9_000), queued(0, 9_020)).tick(1_011).node(1)
    }

    #[test]
    fn a_grant_right_after_the_expiry_passes() {
        expiry().granted("a", 1, 5, 15).waited("a", 2, 18, 1_050).assert_holds_in_a_true_log(C5);
    }

    #[test]
    fn an_outage_excuses() {
        expiry().granted("a", 1, 5, 15).waited("a", 2, 18, 8_000).fault(500, 7_500).assert_holds(C5);
    }

    #[test]
    fn a_grant_seconds_after_the_expiry_is_caught() {
        let fixture = expiry().granted("a", 1, 5, 15).waited("a", 2, 18, 8_000).fault(500, 600);
        fixture.assert_broken(C5, &["C5", "default/a", "token 1", "over by 1.017000 s", "token 2", "8.000000 s"]);
    }

    /// Log time stood still, and those who waited gave up one after the other.
    #[test]
    fn a_lease_that_runs_out_seconds_late_is_caught_though_the_last_to_ask_has_it_soon() {
        let log = Fixture::default().founded().acquire(10, "a", 1, None, grants("a", 1));
        let log = log.acquire(900, "b", 2, None, grants("b", 2)).acquire(901, "a", 3, Some(9_000), queued(0, 9_901));
        let held = log.tick(1_011).node(1).granted("a", 1, 5, 15);
        held.granted("b", 2, 19_000, 19_005)
            .waited("a", 3, 19_100, 19_900)
            .assert_broken(C5, &["token 1", "19.000000 s"]);
    }

    #[test]
    fn a_session_runs_out_in_time_too() {
        let under_session = acquire_as("a", 1, 1, None, |acquire| {
            acquire.lease = LeaseRequest::Session { session: session() };
        });
        let held = grants_as("a", 1, Mode::Exclusive, session(), 990);
        let log = Fixture::default().founded().open(10).entry(20, under_session, held);
        let log = log.acquire(30, "a", 2, Some(9_000), queued(0, 9_030)).tick(1_011).node(1);
        let clients = log.opened(5, 15).granted_as("a", 1, 16, 25, |acquire: &mut Acquire| {
            acquire.session = Some(session().to_string().into());
            acquire.ttl_ms = 0;
        });
        let fixture = clients.waited("a", 2, 28, 8_000);
        fixture.assert_broken(C5, &["token 1", "over by 1.017000 s", "token 2", "8.000000 s"]);
    }
}
