//! Replays a complete log through the reference model, comparing every outcome and tracking the lifetime of every
//! grant.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_reference::{Model, are_compatible};
use leasehold_state_machine::{
    Attempt, Bounds, EventKind, FencingToken, LogTime, LossReason, Mode, Outcome, Rejection, RequestId,
};

use super::facts::qualified_lock_name;
use crate::dump::{DumpEntry, DumpEntryKind, NodeLog};

/// The result of replaying a complete log.
#[derive(Default)]
pub(super) struct Replay {
    /// Descriptions of the outcomes that differ from the model, each with its log index.
    pub(super) mismatches: Vec<String>,
    /// Number of outcomes that match the model.
    pub(super) match_count: usize,
    /// Every grant ever made, by token.
    pub(super) grants: BTreeMap<u64, ReplayedGrant>,
    /// For each request that was queued but not granted, the log index at which its wait ended, or `None` if it is
    /// still queued at the end of the log.
    wait_end_indexes: BTreeMap<RequestId, Option<u64>>,
    /// Every wait that ended without a grant, with the log index at which it ended.
    ended_waits: BTreeSet<(RequestId, u64)>,
}

/// The lifetime of one grant.
#[derive(Debug, Clone)]
pub(super) struct ReplayedGrant {
    pub(super) token: u64,
    pub(super) lock: String,
    pub(super) mode: Mode,
    /// The slot of a single permit.
    pub(super) slot: Option<u32>,
    pub(super) request: RequestId,
    /// The request's latest attempt number at the time of the grant.
    pub(super) attempt: Attempt,
    /// Log index of the entry that made the grant.
    pub(super) index: u64,
    /// Log time of the grant.
    pub(super) log_time: u64,
    /// `None` if the grant is still held at the end of the log.
    pub(super) end: Option<GrantEnd>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct GrantEnd {
    pub(super) reason: LossReason,
    /// Log index of the entry that ended the grant.
    pub(super) index: u64,
}

/// The point at which a request stopped affecting its locks.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestEnd {
    /// Log index at which the request's last wait or grant ended, or `None` if one is still active at the end of the
    /// log.
    pub(super) index: Option<u64>,
    /// Whether one of the request's grants expired or was force-released, which starts the grant's lock delay, if any.
    pub(super) may_start_lock_delay: bool,
}

impl ReplayedGrant {
    pub(super) fn was_ended_by_command(&self) -> bool {
        self.end.is_some_and(|end| end.reason != LossReason::Expired)
    }
}

impl Replay {
    /// Replays the committed entries. Stops at the first mismatch, because later ones would only be consequences of it.
    pub(super) fn run(log: &NodeLog) -> Self {
        let mut model = Model::new(Bounds::default());
        let mut replay = Self::default();
        for entry in log.committed_entries() {
            if let Err(mismatch) = replay.apply(&mut model, entry) {
                replay.mismatches.push(format!("node {}, index {}: {mismatch}", log.node, entry.index));
                break;
            }
        }
        replay
    }

    fn apply(&mut self, model: &mut Model, entry: &DumpEntry) -> Result<(), String> {
        if entry.commands.len() != entry.outcomes.len() {
            return Err(format!("{} commands have {} outcomes", entry.commands.len(), entry.outcomes.len()));
        }
        if entry.kind == DumpEntryKind::Normal {
            let logged: Vec<Outcome> = entry.outcomes.iter().map(without_error_text).collect();
            let effects = model.apply(entry.id(), &entry.batch(), &logged);
            for event in effects.events {
                self.record_event(&event.namespace, entry.index, event.time, event.kind);
            }
            for (at, (found, expected)) in logged.iter().zip(&effects.outcomes).enumerate() {
                if found != expected {
                    let operation = &entry.commands[at].operation;
                    return Err(format!("{operation:?} came to {found:?}, by the model it comes to {expected:?}"));
                }
                self.match_count += 1;
            }
        }
        match model.now() {
            LogTime(now) if now != entry.now => Err(format!("log time is {}, by the model {now}", entry.now)),
            LogTime(_) => Ok(()),
        }
    }

    fn record_event(&mut self, namespace: &str, index: u64, log_time: LogTime, kind: EventKind) {
        match kind {
            EventKind::Granted { request, attempt, grant: granted, .. } => {
                self.wait_end_indexes.remove(&request);
                for grant in granted.grants.iter() {
                    let FencingToken(token) = grant.token;
                    let lock = qualified_lock_name(namespace, &grant.name);
                    let (log_time, mode) = (log_time.0, grant.mode);
                    let slot = grant.slots.first().copied().filter(|_| grant.slots.len() == 1);
                    let grant = ReplayedGrant { token, lock, mode, slot, request, attempt, index, log_time, end: None };
                    self.grants.insert(token, grant);
                }
            }
            EventKind::GrantEnded { token, reason, .. } => self.record_grant_end(token, reason, index),
            EventKind::Converted { old_token, .. } => self.record_grant_end(old_token, LossReason::Converted, index),
            EventKind::Queued { request, .. } => drop(self.wait_end_indexes.insert(request, None)),
            EventKind::WaitEnded { request, .. } => {
                self.wait_end_indexes.insert(request, Some(index));
                self.ended_waits.insert((request, index));
            }
            EventKind::ValueSet { .. }
            | EventKind::SessionOpened { .. }
            | EventKind::SessionEnded { .. }
            | EventKind::WaitAbandoned { .. } => {}
        }
    }

    fn record_grant_end(&mut self, token: FencingToken, reason: LossReason, index: u64) {
        if let Some(grant) = self.grants.get_mut(&token.0) {
            grant.end = Some(GrantEnd { reason, index });
        }
    }

    /// Returns whether a wait of this request ended without a grant after index `after` and no later than index
    /// `until`.
    pub(super) fn has_wait_ended_between(&self, request: RequestId, after: u64, until: u64) -> bool {
        self.ended_waits.range((request, after)..=(request, until)).any(|(_, index)| *index > after)
    }

    pub(super) fn grant(&self, token: u64) -> Option<&ReplayedGrant> {
        self.grants.get(&token)
    }

    /// Returns the end of every request that was ever queued or granted.
    pub(super) fn ends_by_request(&self) -> BTreeMap<RequestId, RequestEnd> {
        let wait_end = |index| RequestEnd { index, may_start_lock_delay: false };
        let mut ends: BTreeMap<_, _> =
            self.wait_end_indexes.iter().map(|(request, index)| (*request, wait_end(*index))).collect();
        for grant in self.grants.values() {
            let index = grant.end.map(|end| end.index);
            let is_involuntary =
                grant.end.is_some_and(|end| matches!(end.reason, LossReason::Expired | LossReason::Forced));
            let last = ends.entry(grant.request).or_insert(RequestEnd { index, may_start_lock_delay: is_involuntary });
            last.index = last.index.zip(index).map(|(last, index)| last.max(index));
            last.may_start_lock_delay |= is_involuntary;
        }
        ends
    }

    /// Returns each expired grant paired with a conflicting grant of the same lock, if that grant was made by the log
    /// entry that expired the first.
    pub(super) fn expired_and_next_grants(&self) -> Vec<(&ReplayedGrant, &ReplayedGrant)> {
        let mut expired: BTreeMap<(&str, u64), Vec<&ReplayedGrant>> = BTreeMap::new();
        for grant in self.grants.values() {
            if let Some(end) = grant.end.filter(|end| end.reason == LossReason::Expired) {
                expired.entry((&grant.lock, end.index)).or_default().push(grant);
            }
        }
        let before = |next: &ReplayedGrant| {
            let ended = expired.get(&(next.lock.as_str(), next.index))?;
            ended.iter().find(|grant| grant.token < next.token && !are_compatible(grant.mode, next.mode)).copied()
        };
        self.grants.values().filter_map(|next| Some((before(next)?, next))).collect()
    }
}

/// Removes the human-readable text from a validation error, because the model does not produce it.
fn without_error_text(outcome: &Outcome) -> Outcome {
    match outcome {
        Outcome::Rejected(Rejection::Invalid { field, .. }) => {
            Outcome::Rejected(Rejection::Invalid { field: field.clone(), problem: String::new() })
        }
        other => other.clone(),
    }
}
