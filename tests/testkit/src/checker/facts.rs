//! Indexes the checker's input once for use by all checks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

pub(super) use leasehold_checker::checks::TokenHistory;
use leasehold_checker::checks::{Facts as HistoryFacts, GrantEvidence, LogEvidence};
use leasehold_state_machine::{
    Acquire, Command, ConditionalRenew, GrantChange, GrantedLock, LeaseId, LeaseRequest, OpenSessionOutcome, Operation,
    Outcome, ReleaseOutcome, RenewOutcome, RequestId, SetValueOutcome, UpdateGrant,
};

use super::entry_times::LatestApplyTimes;
use super::replay::Replay;
use super::{CheckerInput, TimingBounds, UnrecordedGrant};
use crate::clock::Moment;
use crate::dump::{DumpEntry, NodeLog};
use crate::history::{FaultRecord, Record, logged_request, observed_request};

/// The checker's input, with lookup indexes.
pub(super) struct Facts<'a> {
    pub(super) node_logs: &'a [NodeLog],
    pub(super) bounds: &'a TimingBounds,
    pub(super) faults: &'a [FaultRecord],
    history: HistoryFacts<'a>,
    /// The most complete log of any node.
    pub(super) log: Option<LogFacts<'a>>,
    /// The replay of that log through the reference model, if the log is complete and matches the model.
    pub(super) replay: Option<Replay>,
    /// The replay, if the log does not match the model.
    pub(super) mismatched_replay: Option<Replay>,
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
    pub(super) fn new(input: &'a CheckerInput, unrecorded_grants: &'a [UnrecordedGrant]) -> Self {
        let node_logs = &input.node_logs;
        let most_complete = node_logs.iter().max_by_key(|log| {
            (log.is_complete(), log.committed_entries().last().map_or(0, |entry| entry.index), log.entries.len())
        });
        let replay = most_complete.filter(|log| log.is_complete()).map(Replay::run);
        let (replay, mismatched_replay) = match replay {
            Some(replay) if !replay.mismatches.is_empty() => (None, Some(replay)),
            replay => (replay, None),
        };
        let mut facts = Self {
            node_logs,
            bounds: &input.bounds,
            faults: &input.history.faults,
            history: HistoryFacts::new(&input.history.records, unrecorded_grants),
            log: most_complete.map(LogFacts::from_log),
            replay,
            mismatched_replay,
        };
        facts.history.log = facts.collect_log_evidence();
        facts
    }

    /// Returns the request id, token and record of every successful acquire that has a request id, in token order.
    pub(super) fn observed_grants(&self) -> impl Iterator<Item = (RequestId, u64, &'a Record)> {
        let acquires = self.tokens.values().flat_map(|history| &history.acquires);
        acquires.filter_map(|record| Some((logged_request(record.granted_request()?), record.as_grant()?.1, *record)))
    }

    /// Collects what the log adds to the checks of the history.
    fn collect_log_evidence(&self) -> LogEvidence {
        let mut evidence = LogEvidence::default();
        if let Some(log) = &self.log {
            let first_release =
                |token: &u64| Some((*token, log.successful_releases(*token).next()?.command.entry.index));
            evidence.release_indexes = log.releases.keys().filter_map(first_release).collect();
        }
        let Some(replay) = &self.replay else { return evidence };
        for grant in replay.grants.values() {
            let logged = GrantEvidence { index: grant.index, was_ended_by_command: grant.was_ended_by_command() };
            evidence.grants.insert(grant.token, logged);
        }
        let apply_times = LatestApplyTimes::from_facts(self);
        let ends = replay.ends_by_request().into_iter().map(|(request, end)| {
            let ended_by = end.index.and_then(|index| apply_times.upper_bound(index)).unwrap_or(Moment(u64::MAX));
            (observed_request(request), (ended_by, end.may_start_lock_delay))
        });
        evidence.request_ends = Some(ends.collect());
        evidence
    }
}

impl<'a> Deref for Facts<'a> {
    type Target = HistoryFacts<'a>;

    fn deref(&self) -> &Self::Target {
        &self.history
    }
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
