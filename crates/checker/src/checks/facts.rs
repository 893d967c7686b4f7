//! Indexes a history once for use by all checks.

use std::collections::BTreeMap;
use std::mem::discriminant;

use super::{LogEvidence, UnrecordedGrant};
use crate::clock::Moment;
use crate::history::{Api, Call, Record, RequestId, Response};

/// A history, with lookup indexes.
pub struct Facts<'a> {
    pub records: &'a [Record],
    pub unrecorded_grants: &'a [UnrecordedGrant],
    /// Client calls by fencing token. A client received the grant if the token's history contains an acquire.
    pub tokens: BTreeMap<u64, TokenHistory<'a>>,
    /// Client calls by lease or session id.
    pub leases: BTreeMap<&'a str, LeaseHistory<'a>>,
    /// The call that ended each request for good: a cancel, or the release of a hold or `Lock`.
    pub(super) request_endings: BTreeMap<RequestId, &'a Record>,
    pub log: LogEvidence,
}

/// The client calls that involve one fencing token.
#[derive(Default)]
pub struct TokenHistory<'a> {
    /// Acquires that returned this token. More than one request here is a violation.
    pub acquires: Vec<&'a Record>,
    /// Releases, force-releases, cancels, and conversions that would replace the grant.
    pub ending_calls: Vec<&'a Record>,
    /// Points at which the client assumed that it held the lock.
    pub assume_held_records: Vec<&'a Record>,
}

impl<'a> TokenHistory<'a> {
    /// Returns the acquire that returned this token.
    #[must_use]
    pub fn first_acquire(&self) -> Option<&'a Record> {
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
    #[must_use]
    pub fn earliest_possible_release(&self, release: &'a Record) -> &'a Record {
        let same = |other: &&&'a Record| {
            discriminant(&other.call) == discriminant(&release.call)
                && matches!(other.response, Response::Unknown | Response::Released(true))
        };
        self.ending_calls.iter().filter(same).copied().min_by_key(|other| other.invoked_at).unwrap_or(release)
    }
}

/// The client calls that involve one lease or session.
#[derive(Default)]
pub struct LeaseHistory<'a> {
    /// The acquires or session opens that created the lease, and its renewals, whatever their outcome.
    pub extending_calls: Vec<&'a Record>,
    pub close_calls: Vec<&'a Record>,
    /// The latest time until which the lease was guaranteed, and the call that established it.
    pub guaranteed_until: Option<(Moment, &'a Record)>,
}

/// Returns the minimum lifetime of the lease that this response guarantees, measured from when the call was sent.
fn guaranteed_ttl_ms(record: &Record) -> Option<u64> {
    match (&record.call, &record.response) {
        (Call::Acquire(acquire), Response::Granted { left_ms, .. }) => Some(match record.api {
            // A grant cannot precede its request, so the full TTL counts from the send even if the response reports
            // less.
            Api::LockService => acquire.ttl_ms,
            // The reported time includes the wait.
            Api::MutexService => acquire.ttl_ms.max(*left_ms),
            // A grant from the queue may last only as long as the wait would have (M95).
            Api::Hold => *left_ms,
        }),
        // A retry finds the session already open and does not extend it.
        (Call::OpenSession(open), Response::Opened { left_ms }) => Some(open.ttl_ms.min(*left_ms)),
        (Call::Renew(renew), Response::Renewed { left_ms }) => Some(renew.ttl_ms.max(*left_ms)),
        _ => None,
    }
}

impl<'a> Facts<'a> {
    /// Indexes the records, without any evidence from a log.
    #[must_use]
    pub fn new(records: &'a [Record], unrecorded_grants: &'a [UnrecordedGrant]) -> Self {
        let (tokens, leases) = (index_by_token(records), index_by_lease(records));
        let request_endings = index_request_endings(records, &tokens);
        Self { records, unrecorded_grants, tokens, leases, request_endings, log: LogEvidence::default() }
    }

    /// Returns each token that a client received, in ascending order, with the acquire that returned it.
    pub fn acquires(&self) -> impl DoubleEndedIterator<Item = (u64, &'a Record)> {
        self.tokens.iter().filter_map(|(token, history)| Some((*token, history.first_acquire()?)))
    }

    /// Returns the calls that outline a grant: its acquire, the call that extended its lease furthest, and the first
    /// call that may have ended it.
    pub(super) fn outline_of_grant(&self, token: u64) -> Vec<&'a Record> {
        let Some(history) = self.tokens.get(&token) else { return Vec::new() };
        let extension = self.guarantee_of_grant(history).map(|(_, call)| call);
        let ends = self.calls_ending_grant(history).filter(|call| !matches!(call.response, Response::Failed { .. }));
        [history.first_acquire(), extension, ends.min_by_key(|call| call.invoked_at)].into_iter().flatten().collect()
    }

    /// Returns the outline of the last grant of a lock that a client received before `moment`.
    pub(super) fn outline_of_grant_before(&self, lock: &str, moment: Moment) -> Vec<&'a Record> {
        let is_earlier = |call: &Record| &*call.lock == lock && call.completed_at.is_some_and(|at| at < moment);
        let last = self.acquires().rfind(|(_, call)| is_earlier(call));
        last.map(|(token, _)| self.outline_of_grant(token)).unwrap_or_default()
    }

    /// Returns the latest time until which a grant's lease was guaranteed, and the call that established it.
    pub(super) fn guarantee_of_grant(&self, history: &TokenHistory<'a>) -> Option<(Moment, &'a Record)> {
        let (.., lease) = history.first_acquire()?.as_grant()?;
        self.leases.get(lease)?.guaranteed_until
    }

    /// Returns the calls that ended a grant or tried to, including force-releases.
    pub fn calls_ending_grant<'b>(&'b self, token_history: &'b TokenHistory<'a>) -> impl Iterator<Item = &'a Record> {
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

fn index_request_endings<'a>(
    records: &'a [Record],
    tokens: &BTreeMap<u64, TokenHistory<'a>>,
) -> BTreeMap<RequestId, &'a Record> {
    let ended_request = |record: &Record| match (&record.call, &record.response) {
        (Call::Cancel(request), Response::Cancelled) => Some(*request),
        (Call::Release(release), Response::Released(_)) if record.api != Api::LockService => {
            tokens[&release.token].first_acquire()?.granted_request()
        }
        _ => None,
    };
    let mut endings = BTreeMap::new();
    for record in records {
        let Some(request) = ended_request(record) else { continue };
        let ending: &mut &Record = endings.entry(request).or_insert(record);
        let counts = match record.api {
            // Its cancel ends only the attempts before it, so the last one counts.
            Api::LockService => record.completed_at >= ending.completed_at,
            Api::MutexService | Api::Hold => record.completed_at < ending.completed_at,
        };
        if counts {
            *ending = record;
        }
    }
    endings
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
