//! Bounds the real time at which log entries were applied, using the client calls that produced them.

use super::facts::Facts;
use crate::clock::Moment;
use crate::history::{Call, Response, logged_request};

/// A log entry with the times of the client call that produced it.
pub(super) struct TimedEntry {
    pub(super) index: u64,
    pub(super) log_time: u64,
    pub(super) sent_at: Moment,
    pub(super) completed_at: Moment,
}

/// Returns the entries that can be matched to a client call, in log order.
pub(super) fn timed_entries(facts: &Facts<'_>) -> Vec<TimedEntry> {
    let Some(log) = &facts.log else { return Vec::new() };
    let mut entries = Vec::new();
    for record in facts.records {
        let Some(completed_at) = record.completed_at else { continue };
        let mut sent_at = record.sent_at();
        let applied = match (&record.call, &record.response) {
            (Call::Release(release) | Call::ForceRelease(release), Response::Released(true)) => {
                if let Some(token_history) = facts.tokens.get(&release.token) {
                    sent_at = token_history.earliest_possible_release(record).sent_at();
                }
                log.successful_releases(release.token).next().map(|first| &first.command)
            }
            (Call::Acquire(acquire), Response::Granted { needs_confirmation: false, .. }) => {
                let sends = acquire.request.and_then(|request| log.acquires.get(&logged_request(request)));
                sends.and_then(|sends| sends.first()).map(|(_, applied)| applied)
            }
            _ => None,
        };
        if let Some(applied) = applied {
            entries.push(TimedEntry { index: applied.entry.index, log_time: applied.entry.now, sent_at, completed_at });
        }
    }
    entries.sort_by_key(|entry| entry.index);
    entries
}

/// Upper bounds on when entries were applied.
pub(super) struct LatestApplyTimes(Vec<(u64, Moment)>);

impl LatestApplyTimes {
    pub(super) fn from_facts(facts: &Facts<'_>) -> Self {
        let mut earliest = Moment(u64::MAX);
        let times = timed_entries(facts).into_iter().rev().map(|entry| {
            earliest = earliest.min(entry.completed_at);
            (entry.index, earliest)
        });
        let mut applied: Vec<(u64, Moment)> = times.collect();
        applied.reverse();
        Self(applied)
    }

    /// Returns a time by which the entry at `index` had been applied: the earliest response to a call that produced
    /// this entry or a later one.
    pub(super) fn upper_bound(&self, index: u64) -> Option<Moment> {
        let position = self.0.partition_point(|(other, _)| *other < index);
        Some(self.0.get(position)?.1)
    }
}

/// Lower bounds on when entries were applied.
pub(super) struct EarliestApplyTimes(Vec<(u64, Moment)>);

impl EarliestApplyTimes {
    pub(super) fn from_facts(facts: &Facts<'_>) -> Self {
        let mut latest = Moment::default();
        let times = timed_entries(facts).into_iter().map(|entry| {
            latest = latest.max(entry.sent_at);
            (entry.index, latest)
        });
        Self(times.collect())
    }

    /// Returns a time before which the entry at `index` cannot have been applied: the latest send of a call that
    /// produced this entry or an earlier one.
    pub(super) fn lower_bound(&self, index: u64) -> Option<Moment> {
        let position = self.0.partition_point(|(other, _)| *other <= index);
        Some(self.0.get(position.checked_sub(1)?)?.1)
    }
}
