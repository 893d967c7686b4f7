//! C12: reads are linearizable. A read reflects every operation that completed before it began, and shows the state
//! at the revision that it reports.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Facts;
use super::report::{Invariant::C12, Report};
use crate::clock::Moment;
use crate::history::{Call, Mode, ObservedHolder, Record, Response, are_compatible};

/// The completed writes that every later read must reflect.
#[derive(Default)]
struct CompletedWrites<'a> {
    /// Highest log index reflected in a completed call on any lock.
    highest_index: u64,
    /// The call that reflected `highest_index`.
    highest_index_call: Option<&'a Record>,
    /// Highest token of a completed grant, per lock and mode.
    highest_tokens: BTreeMap<&'a str, BTreeMap<Mode, u64>>,
    /// Tokens that were ended by a completed release or conversion.
    ended_tokens: BTreeSet<u64>,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut reads: Vec<&Record> = facts.records.iter().filter(|record| matches!(record.call, Call::Get)).collect();
    check_revisions(facts, &reads, report);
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
        if let Response::Read { revision, holders, .. } = &read.response {
            completed.check(facts, report, read, *revision, holders);
        }
    }
}

/// A grant lasts for one range of revisions. With a log, no read may show it before that range. Without one, no read of
/// its lock may lack it at a revision between two at which it was seen.
fn check_revisions(facts: &Facts<'_>, reads: &[&Record], report: &mut Report) {
    let mut by_lock_and_revision = Vec::new();
    let mut seen_revisions = BTreeMap::new();
    for read in reads {
        let Response::Read { revision, holders, .. } = &read.response else { continue };
        let lock = &*read.lock;
        by_lock_and_revision.push(((lock, *revision), holders, *read));
        for ObservedHolder { token, .. } in holders {
            let (first, last, last_read) =
                seen_revisions.entry((lock, *token)).or_insert((*revision, *revision, *read));
            *first = (*first).min(*revision);
            if *revision > *last {
                (*last, *last_read) = (*revision, *read);
            }
            let Some(grant) = facts.log.grants.get(token) else { continue };
            report.check(C12, grant.index <= *revision, || {
                let index = grant.index;
                let message = format!(
                    "{lock}: a read at revision {revision} returned token {token}, granted at revision {index}"
                );
                (message, [facts.outline_of_grant(*token), vec![read]].concat())
            });
        }
    }
    by_lock_and_revision.sort_by_key(|(key, ..)| *key);
    for ((lock, token), (first, last, last_read)) in seen_revisions {
        let start = by_lock_and_revision.partition_point(|(key, ..)| *key < (lock, first));
        let between = by_lock_and_revision[start..].iter().take_while(|(key, ..)| *key <= (lock, last));
        for ((_, revision), holders, read) in between {
            report.check(C12, holders.iter().any(|holder| holder.token == token), || {
                let message = format!(
                    "{lock}: a read at revision {revision} lacks token {token}, which reads returned at revisions \
                     {first} and {last}"
                );
                (message, [facts.outline_of_grant(token), vec![read, last_read]].concat())
            });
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
                facts.log.grants.get(token).map(|grant| grant.index)
            }
            (Call::Release(release) | Call::ForceRelease(release), Response::Released(true)) => {
                self.ended_tokens.insert(release.token);
                facts.log.release_indexes.get(&release.token).copied()
            }
            (Call::Get, Response::Read { revision, .. }) => Some(*revision),
            _ => None,
        };
        if let Some(index) = index.filter(|index| *index > self.highest_index) {
            (self.highest_index, self.highest_index_call) = (index, Some(write));
        }
    }

    fn check(&self, facts: &Facts<'_>, report: &mut Report, read: &Record, revision: u64, holders: &[ObservedHolder]) {
        let (lock, sent, index) = (&*read.lock, read.invoked_at, self.highest_index);
        report.check(C12, revision >= index, || {
            let message = format!(
                "{lock}: the read sent at {sent} returned revision {revision}, but the cluster had already acknowledged revision {index}"
            );
(message, self.highest_index_call.into_iter().chain([read]).collect::<Vec<_>>())
        });
        for ObservedHolder { token, mode, .. } in holders {
            let granted = self.highest_tokens.get(lock).into_iter().flatten();
            let others = granted.filter(|(other, _)| !are_compatible(**other, *mode));
            let newest = others.map(|(_, newest)| *newest).max().unwrap_or(0);
            report.check(C12, *token >= newest, || {
                let message = format!(
                    "{lock}: the read sent at {sent} returned token {token}, but token {newest} had already been granted"
                );
                (message, [facts.outline_of_grant(*token), facts.outline_of_grant(newest), vec![read]].concat())
            });
            report.check(C12, !self.ended_tokens.contains(token), || {
                let message =
                    format!("{lock}: the read sent at {sent} returned token {token}, which had already been released");
                (message, [facts.outline_of_grant(*token), vec![read]].concat())
            });
        }
    }
}
