//! C12: reads are linearizable. A read reflects every operation that completed before it began.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_reference::are_compatible;
use leasehold_state_machine::Mode;

use super::facts::Facts;
use super::report::{Invariant::C12, Report};
use crate::clock::Moment;
use crate::history::{Call, ObservedHolder, Record, Response};

/// The completed writes that every later read must reflect.
#[derive(Default)]
struct CompletedWrites<'a> {
    /// Highest log index reflected in a completed call on any lock.
    highest_index: u64,
    /// Highest token of a completed grant, per lock and mode.
    highest_tokens: BTreeMap<&'a str, BTreeMap<Mode, u64>>,
    /// Tokens that were ended by a completed release or conversion.
    ended_tokens: BTreeSet<u64>,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut reads: Vec<&Record> = facts.records.iter().filter(|record| matches!(record.call, Call::Get)).collect();
    reads.sort_by_key(|record| record.invoked_at);
    let mut writes: Vec<(Moment, &Record)> =
        facts.records.iter().filter_map(|record| Some((record.completed_at?, record))).collect();
    writes.sort_by_key(|(done, _)| *done);
    let mut writes = writes.into_iter().peekable();
    let mut completed = CompletedWrites::default();
    for read in reads {
        while let Some((_, write)) = writes.next_if(|(done, _)| *done < read.invoked_at) {
            completed.add(facts, write);
        }
        if let Response::Read { revision, holders } = &read.response {
            completed.check(report, read, *revision, holders);
        }
    }
}

impl<'a> CompletedWrites<'a> {
    fn add(&mut self, facts: &Facts<'_>, write: &'a Record) {
        let index = match (&write.call, &write.response) {
            (Call::Acquire(acquire), Response::Granted { token, .. }) => {
                let greatest = self.highest_tokens.entry(&write.lock).or_default().entry(acquire.mode).or_default();
                *greatest = (*greatest).max(*token);
                self.ended_tokens.extend(acquire.replaces);
                facts.replay.as_ref().and_then(|replay| replay.grant(*token)).map(|grant| grant.index)
            }
            (Call::Release(release) | Call::ForceRelease(release), Response::Released(true)) => {
                self.ended_tokens.insert(release.token);
                let first = facts.log.as_ref().and_then(|log| log.successful_releases(release.token).next());
                first.map(|first| first.command.entry.index)
            }
            (Call::Get, Response::Read { revision, .. }) => Some(*revision),
            _ => None,
        };
        self.highest_index = self.highest_index.max(index.unwrap_or(0));
    }

    fn check(&self, report: &mut Report, read: &Record, revision: u64, holders: &[ObservedHolder]) {
        let (lock, sent, index) = (&*read.lock, read.invoked_at, self.highest_index);
        report.check(C12, revision >= index, || {
            format!(
                "{lock}: the read sent at {sent} is of revision {revision}, but index {index} had been acknowledged before"
            )
        });
        for ObservedHolder { token, mode, .. } in holders {
            let granted = self.highest_tokens.get(lock).into_iter().flatten();
            let others = granted.filter(|(other, _)| !are_compatible(**other, *mode));
            let newest = others.map(|(_, newest)| *newest).max().unwrap_or(0);
            report.check(C12, *token >= newest, || {
                format!(
                    "{lock}: the read sent at {sent} shows token {token}, but token {newest} had been granted before"
                )
            });
            report.check(C12, !self.ended_tokens.contains(token), || {
                format!("{lock}: the read sent at {sent} shows token {token}, which had been released before")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::Mode;

    use super::super::fixture::{Fixture, granted_outcome};
    use super::C12;

    const EXCLUSIVE: Mode = Mode::Exclusive;
    const SHARED: Mode = Mode::Shared;

    fn sample_log() -> Fixture {
        let fixture = Fixture::default()
            .log_bootstrap()
            .log_acquire(10, "a", 1, None, granted_outcome("a", 1))
            .log_release(20, "a", 1, true);
        fixture.log_acquire(30, "a", 2, None, granted_outcome("a", 2)).finish_node_log(1)
    }

    #[test]
    fn fresh_reads_pass() {
        let fixture = sample_log()
            .with_grant("a", 1, 0, 12)
            .with_read("a", 13, 15, 2, &[(1, EXCLUSIVE)])
            .with_release("a", 1, 18, 22);
        let fixture = fixture.with_read("a", 19, 25, 3, &[]).with_grant("a", 2, 26, 32).with_read(
            "a",
            31,
            40,
            4,
            &[(2, EXCLUSIVE)],
        );
        fixture.assert_holds_with_valid_log(C12);
    }

    #[test]
    fn read_older_than_completed_write_is_detected() {
        let fixture =
            sample_log().with_grant("a", 1, 0, 12).with_release("a", 1, 18, 22).with_read("b", 30, 40, 2, &[]);
        fixture.assert_violated(C12, &["C12", "default/b", "0.030000 s", "revision 2", "index 3"]);
    }

    #[test]
    fn read_of_superseded_holder_is_detected() {
        let fixture = sample_log().with_grant("a", 2, 26, 32).with_read("a", 33, 40, 9, &[(1, EXCLUSIVE)]);
        fixture.assert_violated(C12, &["token 1", "token 2 had been granted"]);
    }

    #[test]
    fn read_of_multiple_shared_holders_passes() {
        let shared = |fixture: Fixture, token| {
            fixture.with_custom_grant("a", token, 0, 10, |acquire| acquire.mode = SHARED).with_read(
                "a",
                20,
                30,
                9,
                &[(1, SHARED), (2, SHARED)],
            )
        };
        shared(shared(Fixture::default(), 1), 2).assert_holds(C12);
    }

    #[test]
    fn read_of_released_holder_is_detected() {
        let fixture = sample_log().with_release("a", 1, 18, 22).with_read("a", 30, 40, 9, &[(1, EXCLUSIVE)]);
        fixture.assert_violated(C12, &["token 1, which had been released"]);
    }

    #[test]
    fn read_of_converted_holder_is_detected() {
        let fixture = Fixture::default().with_custom_grant("a", 2, 0, 10, |acquire| {
            acquire.replaces = Some(1);
            acquire.mode = SHARED;
        });
        fixture.with_read("a", 20, 30, 9, &[(1, SHARED)]).assert_violated(C12, &["token 1, which had been released"]);
    }

    #[test]
    fn decreasing_read_revision_is_detected() {
        let fixture = Fixture::default().with_read("a", 0, 10, 50, &[]).with_read("a", 11, 20, 49, &[]);
        fixture.assert_violated(C12, &["revision 49", "index 50"]);
    }
}
