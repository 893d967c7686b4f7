//! Indexes the checker's input once for use by all checks.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use leasehold_state_machine::{
    Acquire, Command, ConditionalRenew, GrantChange, GrantedLock, LeaseId, LeaseRequest, OpenSessionOutcome, Operation,
    Outcome, ReleaseOutcome, RenewOutcome, RequestId, SetValueOutcome, UpdateGrant,
};

use super::replay::Replay;
use super::{CheckerInput, TimingBounds, UnrecordedGrant};
use crate::clock::Moment;
use crate::dump::{DumpEntry, NodeLog};
use crate::history::{Call, FaultRecord, Record, Response};

/// The checker's input, with lookup indexes.
pub(super) struct Facts<'a> {
    pub(super) node_logs: &'a [NodeLog],
    pub(super) bounds: &'a TimingBounds,
    pub(super) faults: &'a [FaultRecord],
    pub(super) records: &'a [Record],
    pub(super) unrecorded_grants: &'a [UnrecordedGrant],
    /// Client calls by fencing token. A client received the grant if the token's history contains an acquire.
    pub(super) tokens: BTreeMap<u64, TokenHistory<'a>>,
    /// Client calls by lease or session id.
    pub(super) leases: BTreeMap<&'a str, LeaseHistory<'a>>,
    /// The most complete log of any node.
    pub(super) log: Option<LogFacts<'a>>,
    /// The replay of that log through the reference model, if the log is complete and matches the model.
    pub(super) replay: Option<Replay>,
    /// The replay, if the log does not match the model.
    pub(super) mismatched_replay: Option<Replay>,
}

/// The client calls that involve one fencing token.
#[derive(Default)]
pub(super) struct TokenHistory<'a> {
    /// Acquires that returned this token. More than one request here is a violation.
    pub(super) acquires: Vec<&'a Record>,
    /// Releases, force-releases, cancels, and conversions that would replace the grant.
    pub(super) ending_calls: Vec<&'a Record>,
    /// Points at which the client assumed that it held the lock.
    pub(super) assume_held_records: Vec<&'a Record>,
}

impl<'a> TokenHistory<'a> {
    /// Returns the acquire that returned this token.
    pub(super) fn first_acquire(&self) -> Option<&'a Record> {
        self.acquires.first().copied()
    }

    /// Returns a time before which the grant's minimum hold cannot have passed. Returns `None` if it has no minimum, or
    /// if a force-release or a cancel may have overridden it.
    pub(super) fn earliest_min_hold_end(&self) -> Option<Moment> {
        let record = self.first_acquire()?;
        let min_hold_ms = record.as_grant()?.0.min_hold_ms;
        (min_hold_ms > 0 && !self.may_be_forced_or_cancelled()).then(|| record.sent_at().plus_ms(min_hold_ms))
    }

    pub(super) fn may_be_forced_or_cancelled(&self) -> bool {
        self.ending_calls.iter().any(|record| matches!(record.call, Call::ForceRelease(_) | Call::Cancel(_)))
    }

    /// Returns whether a release of the grant had succeeded before `moment`.
    pub(super) fn was_released_before(&self, moment: Moment) -> bool {
        let mut releases = self.ending_calls.iter().filter(|record| record.response == Response::Released(true));
        releases.any(|record| record.completed_at.is_some_and(|at| at < moment))
    }

    /// Returns the earliest call that may have ended the grant, given that `release` reported success. A call without a
    /// response is retried. If the leader changes in between, the retry may report success for the effect of the first
    /// call, or of another client's force-release.
    pub(super) fn earliest_possible_release(&self, release: &'a Record) -> &'a Record {
        let same = |other: &&&'a Record| {
            discriminant(&other.call) == discriminant(&release.call)
                && matches!(other.response, Response::Unknown | Response::Released(true))
        };
        self.ending_calls.iter().filter(same).copied().min_by_key(|other| other.invoked_at).unwrap_or(release)
    }
}

/// The client calls that involve one lease or session.
#[derive(Default)]
pub(super) struct LeaseHistory<'a> {
    /// The acquires or session opens that created the lease, and its renewals, whatever their outcome.
    pub(super) extending_calls: Vec<&'a Record>,
    pub(super) close_calls: Vec<&'a Record>,
    /// The latest time until which the lease was guaranteed, and the call that established it.
    pub(super) guaranteed_until: Option<(Moment, &'a Record)>,
}

/// Returns the minimum lifetime of the lease that this response guarantees, measured from when the call was sent.
fn guaranteed_ttl_ms(record: &Record) -> Option<u64> {
    match (&record.call, &record.response) {
        // A grant cannot precede its request, so the full TTL counts from the send even if the response reports less.
        // `Lock` reports more, because it includes the wait.
        (Call::Acquire(acquire), Response::Granted { left_ms, .. }) => Some(acquire.ttl_ms.max(*left_ms)),
        // A retry finds the session already open and does not extend it.
        (Call::OpenSession(open), Response::Opened { left_ms }) => Some(open.ttl_ms.min(*left_ms)),
        (Call::Renew(renew), Response::Renewed { left_ms }) => Some(renew.ttl_ms.max(*left_ms)),
        _ => None,
    }
}

/// A logged command's position and outcome.
#[derive(Clone, Copy)]
pub(super) struct AppliedCommand<'a> {
    pub(super) entry: &'a DumpEntry,
    /// Position of the command within its entry.
    pub(super) index_in_entry: usize,
    pub(super) outcome: &'a Outcome,
}

impl AppliedCommand<'_> {
    /// Returns the entry's log index and the command's position within the entry.
    pub(super) fn log_position(&self) -> (u64, usize) {
        (self.entry.index, self.index_in_entry)
    }
}

/// The release of a single token within a release command.
#[derive(Clone, Copy)]
pub(super) struct AppliedRelease<'a> {
    pub(super) command: AppliedCommand<'a>,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) outcome: ReleaseOutcome,
    pub(super) is_forced: bool,
}

/// The commands of one log, indexed by request, token or lease.
pub(super) struct LogFacts<'a> {
    pub(super) log: &'a NodeLog,
    pub(super) is_complete: bool,
    /// Log time of the first entry whose outcomes are known.
    pub(super) outcomes_known_since: u64,
    pub(super) acquires: BTreeMap<RequestId, Vec<(&'a Acquire, AppliedCommand<'a>)>>,
    pub(super) cancels: BTreeMap<RequestId, Vec<AppliedCommand<'a>>>,
    pub(super) releases: BTreeMap<u64, Vec<AppliedRelease<'a>>>,
    pub(super) renewals: BTreeMap<LeaseId, Vec<(AppliedCommand<'a>, RenewOutcome)>>,
    /// Number of `Hold` commands that renewed each lease.
    pub(super) hold_renewal_counts: BTreeMap<LeaseId, usize>,
    /// The holds that an `EndHold` released. They are not in `releases`, because each repeat also reports success.
    pub(super) released_holds: BTreeSet<RequestId>,
    /// Each session open, including duplicates, with the remaining TTL that it reported.
    pub(super) session_opens: BTreeMap<LeaseId, Vec<(AppliedCommand<'a>, u64)>>,
    pub(super) closes: BTreeMap<LeaseId, Vec<AppliedCommand<'a>>>,
    /// The lease of each token that an acquire returned.
    lease_by_token: BTreeMap<u64, LeaseId>,
    /// `SetValue` commands by token.
    pub(super) set_value_commands: BTreeMap<u64, Vec<AppliedCommand<'a>>>,
}

impl<'a> Facts<'a> {
    pub(super) fn new(input: &'a CheckerInput) -> Self {
        let node_logs = &input.node_logs;
        let most_complete = node_logs.iter().max_by_key(|log| {
            (log.is_complete(), log.committed_entries().last().map_or(0, |entry| entry.index), log.entries.len())
        });
        let replay = most_complete.filter(|log| log.is_complete()).map(Replay::run);
        let (replay, mismatched_replay) = match replay {
            Some(replay) if !replay.mismatches.is_empty() => (None, Some(replay)),
            replay => (replay, None),
        };
        Self {
            node_logs,
            bounds: &input.bounds,
            faults: &input.history.faults,
            records: &input.history.records,
            unrecorded_grants: &[],
            tokens: index_by_token(&input.history.records),
            leases: index_by_lease(&input.history.records),
            log: most_complete.map(LogFacts::from_log),
            replay,
            mismatched_replay,
        }
    }

    /// Returns each token that a client received, in ascending order, with the acquire that returned it.
    pub(super) fn acquires(&self) -> impl DoubleEndedIterator<Item = (u64, &'a Record)> {
        self.tokens.iter().filter_map(|(token, history)| Some((*token, history.first_acquire()?)))
    }

    /// Returns the request id, token and record of every successful acquire that has a request id, in token order.
    pub(super) fn observed_grants(&self) -> impl Iterator<Item = (RequestId, u64, &'a Record)> {
        let acquires = self.tokens.values().flat_map(|history| &history.acquires);
        acquires.filter_map(|record| Some((record.granted_request()?, record.as_grant()?.1, *record)))
    }

    /// Returns when each request's cancel completed. The request's wait or grant had definitely ended by then.
    pub(super) fn cancel_times(&self) -> BTreeMap<RequestId, Moment> {
        let cancel_time = |record: &Record| match (&record.call, &record.response) {
            (Call::Cancel(request), Response::Cancelled) => Some((*request, record.completed_at?)),
            _ => None,
        };
        self.records.iter().filter_map(cancel_time).collect()
    }

    /// Returns whether a command may have ended the grant. This is false only if the replayed log shows that the grant
    /// expired or never ended.
    pub(super) fn may_have_ended_by_command(&self, token: u64) -> bool {
        self.replay.as_ref().and_then(|replay| replay.grant(token)).is_none_or(|grant| grant.was_ended_by_command())
    }

    /// Returns the calls that ended a grant or tried to, including force-releases.
    pub(super) fn calls_ending_grant<'b>(
        &'b self,
        token_history: &'b TokenHistory<'a>,
    ) -> impl Iterator<Item = &'a Record> {
        let lease = token_history.first_acquire().and_then(|record| record.as_grant()).map(|(.., lease)| lease);
        let closes = lease.and_then(|lease| self.leases.get(lease)).map_or(&[][..], |lease| &lease.close_calls);
        token_history.ending_calls.iter().chain(closes).copied()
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
                    tokens.entry(replaced).or_default().ending_calls.push(record);
                }
            }
            Call::Release(release) | Call::ForceRelease(release) => {
                tokens.entry(release.token).or_default().ending_calls.push(record);
            }
            Call::AssumeHeld { token } => tokens.entry(*token).or_default().assume_held_records.push(record),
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
        let Call::Cancel(request) = &record.call else { continue };
        for token in tokens_of.get(request).into_iter().flatten() {
            tokens.entry(*token).or_default().ending_calls.push(record);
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
                leases.entry(lease).or_default().close_calls.push(record);
                None
            }
            // An acquire under a session, or a conversion, does not extend its lease.
            Call::Acquire(acquire) if acquire.session.is_none() && acquire.replaces.is_none() => {
                record.as_grant().map(|(.., lease)| lease)
            }
            _ => None,
        };
        let Some(lease) = extended_lease else { continue };
        let lease_history = leases.entry(lease).or_default();
        lease_history.extending_calls.push(record);
        if let Some(until) = guaranteed_ttl_ms(record).map(|ms| record.sent_at().plus_ms(ms))
            && lease_history.guaranteed_until.is_none_or(|(last, _)| last <= until)
        {
            lease_history.guaranteed_until = Some((until, record));
        }
    }
    leases
}

impl<'a> LogFacts<'a> {
    fn from_log(log: &'a NodeLog) -> Self {
        let mut facts = Self {
            log,
            is_complete: log.is_complete(),
            outcomes_known_since: log
                .committed_entries()
                .find(|entry| !entry.outcomes.is_empty())
                .map_or(0, |entry| entry.now),
            acquires: BTreeMap::new(),
            cancels: BTreeMap::new(),
            releases: BTreeMap::new(),
            renewals: BTreeMap::new(),
            hold_renewal_counts: BTreeMap::new(),
            released_holds: BTreeSet::new(),
            session_opens: BTreeMap::new(),
            closes: BTreeMap::new(),
            lease_by_token: BTreeMap::new(),
            set_value_commands: BTreeMap::new(),
        };
        for entry in log.committed_entries() {
            for (index_in_entry, (command, outcome)) in entry.commands.iter().zip(&entry.outcomes).enumerate() {
                facts.add_command(command, AppliedCommand { entry, index_in_entry, outcome });
            }
        }
        facts
    }

    fn add_command(&mut self, command: &'a Command, applied: AppliedCommand<'a>) {
        match (&command.operation, applied.outcome) {
            (Operation::Acquire(acquire), _) => {
                self.acquires.entry(acquire.request).or_default().push((acquire, applied));
                if let Outcome::Granted(granted) = applied.outcome {
                    self.lease_by_token.extend(granted.grants.iter().map(|grant| (grant.token.0, granted.lease)));
                }
            }
            (Operation::CancelAcquire(cancel), _) => self.cancels.entry(cancel.request).or_default().push(applied),
            (Operation::AbandonAcquire(abandon), _) => self.cancels.entry(abandon.request).or_default().push(applied),
            (Operation::Release(release), Outcome::Released(outcome)) => {
                for (lock, outcome) in release.locks.iter().zip(outcome) {
                    let (namespace, name, outcome) = (&*release.namespace, &*lock.name, *outcome);
                    let applied_release =
                        AppliedRelease { command: applied, namespace, name, outcome, is_forced: false };
                    self.releases.entry(lock.token.0).or_default().push(applied_release);
                }
            }
            (Operation::ForceRelease(force), Outcome::ForceReleased(outcome)) => {
                let (namespace, name, outcome) = (&*force.namespace, &*force.name, *outcome);
                let applied_release = AppliedRelease { command: applied, namespace, name, outcome, is_forced: true };
                self.releases.entry(force.token.0).or_default().push(applied_release);
            }
            (
                Operation::Renew(renew) | Operation::ConditionalRenew(ConditionalRenew { renew, .. }),
                Outcome::Renewed(all),
            ) => {
                for (requested, result) in renew.leases.iter().zip(all) {
                    self.renewals.entry(requested.lease).or_default().push((applied, *result));
                }
            }
            (Operation::Hold(hold), Outcome::Granted(granted)) if hold.token.is_some() => {
                *self.hold_renewal_counts.entry(granted.lease).or_default() += 1;
            }
            (Operation::EndHold(end), Outcome::Released(locks)) if locks.iter().any(|lock| lock.released) => {
                self.released_holds.insert(end.request);
            }
            (Operation::OpenSession(open), Outcome::SessionOpened(OpenSessionOutcome { left_ms })) => {
                self.session_opens.entry(open.session).or_default().push((applied, *left_ms));
            }
            (Operation::CloseLease(close), Outcome::LeaseClosed(closed)) if closed.closed => {
                self.closes.entry(close.lease).or_default().push(applied);
            }
            (Operation::UpdateGrant(update), Outcome::GrantUpdated(SetValueOutcome::Set { .. })) => {
                self.add_update(update, applied);
            }
            (Operation::SetValue(set), _) => self.set_value_commands.entry(set.token.0).or_default().push(applied),
            _ => {}
        }
    }

    /// Records a successful update as a release or a renewal. A resend overstates the deadline, which only the replay
    /// checks exactly.
    fn add_update(&mut self, update: &'a UpdateGrant, command: AppliedCommand<'a>) {
        let UpdateGrant { namespace, name, token, change, .. } = update;
        match (change, self.lease_by_token.get(&token.0)) {
            (GrantChange::Release, _) => {
                let outcome = ReleaseOutcome { released: true, reason: None, still_held: false };
                let release = AppliedRelease { command, namespace, name, outcome, is_forced: false };
                self.releases.entry(token.0).or_default().push(release);
            }
            (&GrantChange::Keep { ttl_ms: Some(left_ms), .. }, Some(lease)) => {
                self.renewals.entry(*lease).or_default().push((command, RenewOutcome::Alive { left_ms, forced: 0 }));
            }
            (GrantChange::Keep { .. }, _) => {}
        }
    }

    /// Returns the releases of a token that ended its grant, in log order.
    pub(super) fn successful_releases(&self, token: u64) -> impl Iterator<Item = &AppliedRelease<'a>> {
        self.releases.get(&token).into_iter().flatten().filter(|release| release.outcome.released)
    }

    /// Returns the logged grants that still have their full TTL, which shows that they were made at the log time of
    /// their entry. The response to a duplicate has less TTL left, unless the lease was just renewed. Session grants
    /// and conversions are excluded, because their TTL does not show when they were made.
    pub(super) fn newly_issued_grants(&self) -> impl Iterator<Item = LoggedGrant<'a>> + '_ {
        self.logged_grants().filter(|grant| {
            let has_full_ttl =
                matches!(grant.acquire.lease, LeaseRequest::Dedicated { ttl_ms } if ttl_ms == grant.remaining_ms);
            let mut renewals = self.renewals.get(&grant.lease).into_iter().flatten();
            has_full_ttl
                && !grant.needs_confirmation
                && !renewals.any(|(renewal, _)| renewal.log_position() < grant.command.log_position())
        })
    }

    /// Returns the grants that appear in the outcome of an acquire command, whether new or repeated.
    pub(super) fn logged_grants(&self) -> impl Iterator<Item = LoggedGrant<'a>> + '_ {
        self.acquires.values().flatten().flat_map(|&(acquire, command)| {
            let Outcome::Granted(granted) = command.outcome else { return Vec::new() };
            let to_logged = |grant: &GrantedLock| LoggedGrant {
                request: acquire.request,
                acquire,
                token: grant.token.0,
                lock: qualified_lock_name(&acquire.namespace, &grant.name),
                lease: granted.lease,
                remaining_ms: granted.left_ms,
                needs_confirmation: granted.confirm,
                command,
            };
            granted.grants.iter().map(to_logged).collect()
        })
    }
}

/// A grant in the outcome of an acquire command: either a new grant or an earlier one repeated for a duplicate request.
pub(super) struct LoggedGrant<'a> {
    pub(super) request: RequestId,
    pub(super) acquire: &'a Acquire,
    pub(super) token: u64,
    pub(super) lock: String,
    pub(super) lease: LeaseId,
    pub(super) remaining_ms: u64,
    pub(super) needs_confirmation: bool,
    pub(super) command: AppliedCommand<'a>,
}

pub(super) fn qualified_lock_name(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

pub(super) fn parse_lease_id(text: &str) -> Option<LeaseId> {
    text.parse().ok()
}
