//! The evidence, sorted once for all checks.

use std::collections::BTreeMap;
use std::mem::discriminant;

use leasehold_state_machine::{
    Acquire, Attempt, Command, ConditionalRenew, LeaseId, LeaseRequest, OpenSessionOutcome, Operation, Outcome,
    ReleaseOutcome, RenewOutcome, RequestId,
};

use super::replay::Replay;
use super::{CheckerInput, TimingBounds};
use crate::clock::Moment;
use crate::dump::{DumpEntry, NodeLog};
use crate::history::{Call, FaultRecord, Record, Response};

/// The evidence, sorted.
pub(super) struct Facts<'a> {
    pub(super) nodes: &'a [NodeLog],
    pub(super) bounds: &'a TimingBounds,
    pub(super) faults: &'a [FaultRecord],
    pub(super) records: &'a [Record],
    /// What the clients did with single tokens. A grant was heard of where it has an acquire.
    pub(super) tokens: BTreeMap<u64, TokenHistory<'a>>,
    /// What the clients did with leases and sessions.
    pub(super) leases: BTreeMap<&'a str, LeaseHistory<'a>>,
    /// The log of the node that knows most of it.
    pub(super) log: Option<LogFacts<'a>>,
    /// That log through the reference model, if it is whole and the model agrees with it.
    pub(super) replay: Option<Replay>,
    /// The same if the model does not agree.
    pub(super) mismatched_replay: Option<Replay>,
}

/// What the clients did with one token.
#[derive(Default)]
pub(super) struct TokenHistory<'a> {
    /// Acquires that were answered with it: more than one is a breach.
    pub(super) acquires: Vec<&'a Record>,
    /// Releases, forced ones and cancels, and converts that would replace it.
    pub(super) release_calls: Vec<&'a Record>,
    /// Moments at which the client was sure to hold it.
    pub(super) held_assumptions: Vec<&'a Record>,
}

impl<'a> TokenHistory<'a> {
    /// The acquire that was answered with this token.
    pub(super) fn acquire(&self) -> Option<&'a Record> {
        self.acquires.first().copied()
    }

    /// The first call that can have done what this release was told was done. One that nobody answered is asked for
    /// again, and where a leader goes away meanwhile the second call is told of what the first one did, or another one
    /// that forced it.
    pub(super) fn earliest_possible_release(&self, release: &'a Record) -> &'a Record {
        let same = |other: &&&'a Record| {
            discriminant(&other.call) == discriminant(&release.call)
                && matches!(other.response, Response::Unknown | Response::Released(true))
        };
        self.release_calls.iter().filter(same).copied().min_by_key(|other| other.invoked_at).unwrap_or(release)
    }
}

/// What the clients did with one lease or session.
#[derive(Default)]
pub(super) struct LeaseHistory<'a> {
    /// Acquires that made it, or calls that opened it; then renewals. In any state.
    pub(super) extensions: Vec<&'a Record>,
    pub(super) closes: Vec<&'a Record>,
    /// The last moment for which it was promised, and by what.
    pub(super) guaranteed_until: Option<(Moment, &'a Record)>,
}

/// How long a lease lasts at least, from the send of a call that was answered so.
fn guaranteed_ttl_ms(record: &Record) -> Option<u64> {
    match (&record.call, &record.response) {
        // A grant cannot come before its request, so its ttl counts from the send even where the answer dares not say
        // so.
        (Call::Acquire(acquire), Response::Granted { .. }) => Some(acquire.ttl_ms),
        // One that is sent again finds the session open, and makes it no longer.
        (Call::OpenSession(open), Response::Opened { left_ms }) => Some(open.ttl_ms.min(*left_ms)),
        (Call::Renew(renew), Response::Renewed { left_ms }) => Some(renew.ttl_ms.max(*left_ms)),
        _ => None,
    }
}

/// One command and what it came to.
#[derive(Clone, Copy)]
pub(super) struct AppliedCommand<'a> {
    pub(super) entry: &'a DumpEntry,
    /// Place of the command in its entry.
    pub(super) ordinal: usize,
    pub(super) outcome: &'a Outcome,
}

impl AppliedCommand<'_> {
    /// Place in the log: index, then ordinal.
    pub(super) fn log_position(&self) -> (u64, usize) {
        (self.entry.index, self.ordinal)
    }
}

/// One token of a release.
#[derive(Clone, Copy)]
pub(super) struct AppliedRelease<'a> {
    pub(super) applied: AppliedCommand<'a>,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) released: ReleaseOutcome,
    pub(super) forced: bool,
}

/// The commands of one log, by what they name.
pub(super) struct LogFacts<'a> {
    pub(super) log: &'a NodeLog,
    pub(super) is_complete: bool,
    /// Log time from which on the outcomes are known.
    pub(super) outcomes_known_since: u64,
    pub(super) acquires: BTreeMap<RequestId, Vec<(&'a Acquire, AppliedCommand<'a>)>>,
    pub(super) cancels: BTreeMap<RequestId, Vec<(Attempt, AppliedCommand<'a>)>>,
    pub(super) releases: BTreeMap<u64, Vec<AppliedRelease<'a>>>,
    pub(super) renewals: BTreeMap<LeaseId, Vec<(AppliedCommand<'a>, RenewOutcome)>>,
    /// Time left of a session at the opening, or at a duplicate of it.
    pub(super) session_opens: BTreeMap<LeaseId, Vec<(AppliedCommand<'a>, u64)>>,
    pub(super) closes: BTreeMap<LeaseId, Vec<AppliedCommand<'a>>>,
    /// Versions that were set, by token.
    pub(super) value_sets: BTreeMap<u64, Vec<AppliedCommand<'a>>>,
}

impl<'a> Facts<'a> {
    pub(super) fn new(input: &'a CheckerInput) -> Self {
        let nodes = &input.node_logs;
        let most_complete = nodes.iter().max_by_key(|log| {
            (log.is_complete(), log.committed().last().map_or(0, |entry| entry.index), log.entries.len())
        });
        let replay = most_complete.filter(|log| log.is_complete()).map(Replay::run);
        let (replay, mismatched_replay) = match replay {
            Some(replay) if !replay.mismatches.is_empty() => (None, Some(replay)),
            replay => (replay, None),
        };
        Self {
            nodes,
            bounds: &input.bounds,
            faults: &input.history.faults,
            records: &input.history.records,
            tokens: index_by_token(&input.history.records),
            leases: index_by_lease(&input.history.records),
            log: most_complete.map(LogFacts::from_log),
            replay,
            mismatched_replay,
        }
    }

    /// Whether the log leaves it open, or confirms, that a command ended the grant (and not its lease's time).
    pub(super) fn may_have_ended_by_command(&self, token: u64) -> bool {
        self.replay.as_ref().and_then(|replay| replay.grant(token)).is_none_or(|grant| grant.ended_by_command())
    }

    /// Calls that give up a grant, or try to, or end it by force.
    pub(super) fn ending_calls(&self, token_history: &TokenHistory<'a>) -> impl Iterator<Item = &'a Record> {
        let lease = token_history.acquire().and_then(|record| record.as_grant()).map(|(.., lease)| lease);
        let closes = lease.and_then(|lease| self.leases.get(lease)).map_or(&[][..], |lease| &lease.closes);
        let all: Vec<&'a Record> = token_history.release_calls.iter().chain(closes).copied().collect();
        all.into_iter()
    }
}

fn index_by_token(records: &[Record]) -> BTreeMap<u64, TokenHistory<'_>> {
    let mut tokens: BTreeMap<u64, TokenHistory<'_>> = BTreeMap::new();
    let mut tokens_of: BTreeMap<RequestId, Vec<u64>> = BTreeMap::new();
    for record in records {
        match &record.call {
            Call::Acquire(acquire) => {
                if let Response::Granted { token, .. } = record.response {
                    tokens.entry(token).or_default().acquires.push(record);
                    if let Some(request) = acquire.request {
                        tokens_of.entry(request).or_default().push(token);
                    }
                }
                if let Some(replaced) = acquire.replaces {
                    tokens.entry(replaced).or_default().release_calls.push(record);
                }
            }
            Call::Release(release) | Call::ForceRelease(release) => {
                tokens.entry(release.token).or_default().release_calls.push(record);
            }
            Call::AssumeHeld { token } => tokens.entry(*token).or_default().held_assumptions.push(record),
            Call::OpenSession(_)
            | Call::Renew(_)
            | Call::CloseLease(_)
            | Call::SetValue { .. }
            | Call::Cancel(_)
            | Call::Wait { .. }
            | Call::Get => {}
        }
    }
    for record in records {
        if let Call::Cancel(request) = &record.call {
            for token in tokens_of.get(request).into_iter().flatten() {
                tokens.entry(*token).or_default().release_calls.push(record);
            }
        }
    }
    tokens
}

fn index_by_lease(records: &[Record]) -> BTreeMap<&str, LeaseHistory<'_>> {
    let mut leases: BTreeMap<&str, LeaseHistory<'_>> = BTreeMap::new();
    for record in records {
        let extended_lease = match &record.call {
            Call::OpenSession(open) => Some(&*open.session),
            Call::Renew(renew) => Some(&*renew.lease),
            Call::CloseLease(lease) => {
                leases.entry(lease).or_default().closes.push(record);
                None
            }
            // Under a session or a replaced grant's lease it keeps nothing alive.
            Call::Acquire(acquire) if acquire.session.is_none() && acquire.replaces.is_none() => {
                record.as_grant().map(|(.., lease)| lease)
            }
            _ => None,
        };
        if let Some(lease) = extended_lease {
            let lease_history = leases.entry(lease).or_default();
            lease_history.extensions.push(record);
            if let Some(until) = guaranteed_ttl_ms(record).map(|ms| record.sent_at().plus_ms(ms))
                && lease_history.guaranteed_until.is_none_or(|(last, _)| last <= until)
            {
                lease_history.guaranteed_until = Some((until, record));
            }
        }
    }
    leases
}

impl<'a> LogFacts<'a> {
    fn from_log(log: &'a NodeLog) -> Self {
        let mut facts = Self {
            log,
            is_complete: log.is_complete(),
            outcomes_known_since: log.committed().find(|entry| !entry.outcomes.is_empty()).map_or(0, |entry| entry.now),
            acquires: BTreeMap::new(),
            cancels: BTreeMap::new(),
            releases: BTreeMap::new(),
            renewals: BTreeMap::new(),
            session_opens: BTreeMap::new(),
            closes: BTreeMap::new(),
            value_sets: BTreeMap::new(),
        };
        for entry in log.committed() {
            for (ordinal, (command, outcome)) in entry.commands.iter().zip(&entry.outcomes).enumerate() {
                facts.add(command, AppliedCommand { entry, ordinal, outcome });
            }
        }
        facts
    }

    fn add(&mut self, command: &'a Command, applied: AppliedCommand<'a>) {
        match (&command.operation, applied.outcome) {
            (Operation::Acquire(acquire), _) => {
                self.acquires.entry(acquire.request).or_default().push((acquire, applied));
            }
            (Operation::CancelAcquire(cancel), _) => {
                self.cancels.entry(cancel.request).or_default().push((cancel.attempt, applied));
            }
            (Operation::AbandonAcquire(abandon), _) => {
                self.cancels.entry(abandon.request).or_default().push((abandon.attempt, applied));
            }
            (Operation::Release(release), Outcome::Released(released)) => {
                for (lock, released) in release.locks.iter().zip(released) {
                    let (namespace, name, released) = (&*release.namespace, &*lock.name, *released);
                    let applied_release = AppliedRelease { applied, namespace, name, released, forced: false };
                    self.releases.entry(lock.token.0).or_default().push(applied_release);
                }
            }
            (Operation::ForceRelease(force), Outcome::ForceReleased(released)) => {
                let (namespace, name, released) = (&*force.namespace, &*force.name, *released);
                let applied_release = AppliedRelease { applied, namespace, name, released, forced: true };
                self.releases.entry(force.token.0).or_default().push(applied_release);
            }
            (
                Operation::Renew(renew) | Operation::RenewSeen(ConditionalRenew { renew, .. }),
                Outcome::Renewed(renewed),
            ) => {
                for (requested, result) in renew.leases.iter().zip(renewed) {
                    self.renewals.entry(requested.lease).or_default().push((applied, *result));
                }
            }
            (Operation::OpenSession(open), Outcome::Opened(OpenSessionOutcome { left_ms })) => {
                self.session_opens.entry(open.session).or_default().push((applied, *left_ms));
            }
            (Operation::CloseLease(close), Outcome::Closed(closed)) if closed.closed => {
                self.closes.entry(close.lease).or_default().push(applied);
            }
            (Operation::SetValue(set), _) => self.value_sets.entry(set.token.0).or_default().push(applied),
            _ => {}
        }
    }

    /// Of those the ones whose lease shows that they were made in this millisecond of log time. A repeated answer has
    /// less left, unless somebody renewed the lease just before; of a grant under a session or of a convert nothing can
    /// be told.
    pub(super) fn newly_issued_grants(&self) -> impl Iterator<Item = LoggedGrant<'a>> + '_ {
        self.logged_grants().filter(|grant| {
            let has_full_ttl = matches!(grant.acquire.lease, LeaseRequest::Own { ttl_ms } if ttl_ms == grant.left_ms);
            let mut renewals = self.renewals.get(&grant.lease).into_iter().flatten();
            has_full_ttl
                && !grant.needs_confirmation
                && !renewals.any(|(renewal, _)| renewal.log_position() < grant.applied.log_position())
        })
    }

    /// Grants that an acquire's own entry made or repeated.
    pub(super) fn logged_grants(&self) -> impl Iterator<Item = LoggedGrant<'a>> + '_ {
        self.acquires.iter().flat_map(|(request, sends)| {
            sends.iter().flat_map(|(acquire, applied)| match applied.outcome {
                Outcome::Granted(granted) => granted
                    .grants
                    .iter()
                    .map(|grant| LoggedGrant {
                        request: *request,
                        acquire,
                        token: grant.token.0,
                        lock: qualified_lock_name(&acquire.namespace, &grant.name),
                        lease: granted.lease,
                        left_ms: granted.left_ms,
                        needs_confirmation: granted.confirm,
                        applied: *applied,
                    })
                    .collect::<Vec<_>>(),
                _ => Vec::new(),
            })
        })
    }
}

/// An acquire whose outcome was a grant: a new one, or the repeated answer of an older one.
pub(super) struct LoggedGrant<'a> {
    pub(super) request: RequestId,
    pub(super) acquire: &'a Acquire,
    pub(super) token: u64,
    pub(super) lock: String,
    pub(super) lease: LeaseId,
    pub(super) left_ms: u64,
    pub(super) needs_confirmation: bool,
    pub(super) applied: AppliedCommand<'a>,
}

/// `namespace/name`.
pub(super) fn qualified_lock_name(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

/// A lease id from its text.
pub(super) fn parse_lease_id(text: &str) -> Option<LeaseId> {
    text.parse().ok()
}
