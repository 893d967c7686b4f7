//! Entries that the clients' clock dates: each was caused by one of their calls.

use super::facts::Facts;
use crate::clock::Moment;
use crate::history::{Call, Response};

/// An entry that one client call caused.
pub(super) struct Witness {
    pub(super) index: u64,
    /// Log time.
    pub(super) now: u64,
    pub(super) sent: Moment,
    pub(super) done: Moment,
}

/// In the order of the log.
pub(super) fn witnesses(facts: &Facts<'_>) -> Vec<Witness> {
    let Some(log) = &facts.log else { return Vec::new() };
    let mut witnesses = Vec::new();
    for record in facts.records {
        let Some(done) = record.complete else { continue };
        let mut sent = record.sent();
        let applied = match (&record.call, &record.response) {
            (Call::Release(release) | Call::ForceRelease(release), Response::Released(true)) => {
                let releases = log.releases.get(&release.token).into_iter().flatten();
                let mut done = releases.filter(|one| one.released.released);
                sent = facts.seen.get(&release.token).map_or(sent, |seen| seen.may_have_released(record).sent());
                done.next().map(|one| &one.applied)
            }
            (Call::Acquire(acquire), Response::Granted { confirm: false, .. }) => {
                let sends = acquire.request.and_then(|request| log.acquires.get(&request));
                sends.and_then(|sends| sends.first()).map(|(_, applied)| applied)
            }
            _ => None,
        };
        if let Some(applied) = applied {
            witnesses.push(Witness { index: applied.entry.index, now: applied.entry.now, sent, done });
        }
    }
    witnesses.sort_by_key(|witness| witness.index);
    witnesses
}

/// By which moment the entries had been applied.
pub(super) struct Applied(Vec<(u64, Moment)>);

impl Applied {
    pub(super) fn of(facts: &Facts<'_>) -> Self {
        let mut earliest = Moment(u64::MAX);
        let mut applied: Vec<(u64, Moment)> = witnesses(facts)
            .into_iter()
            .rev()
            .map(|witness| {
                earliest = earliest.min(witness.done);
                (witness.index, earliest)
            })
            .collect();
        applied.reverse();
        Self(applied)
    }

    /// Not after the answer to the call that caused one behind it in the log.
    pub(super) fn latest(&self, index: u64) -> Option<Moment> {
        let behind = self.0.partition_point(|(other, _)| *other < index);
        Some(self.0.get(behind)?.1)
    }
}

/// From which moment on there can have been each entry.
pub(super) struct Dates(Vec<(u64, Moment)>);

impl Dates {
    pub(super) fn of(facts: &Facts<'_>) -> Self {
        let mut latest = Moment::default();
        let dates = witnesses(facts).into_iter().map(|witness| {
            latest = latest.max(witness.sent);
            (witness.index, latest)
        });
        Self(dates.collect())
    }

    /// Not before the call that caused one ahead of it in the log.
    pub(super) fn earliest(&self, index: u64) -> Option<Moment> {
        let ahead = self.0.partition_point(|(other, _)| *other <= index);
        Some(self.0.get(ahead.checked_sub(1)?)?.1)
    }
}
