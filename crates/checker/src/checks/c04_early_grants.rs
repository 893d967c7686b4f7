//! C4: a lease never expires early. The lease runs from when the last successful acquire, session open or renewal was
//! first sent. Unless the holder gives up the lock, no conflicting grant is made until the TTL and then the lock delay
//! have passed. Clients and nodes in a run share one clock, so no allowance is made for drift.

use std::collections::BTreeMap;

use super::facts::{Facts, TokenHistory};
use super::report::{Invariant::C4, Report};
use crate::clock::Moment;
use crate::history::{Acquire, Call, Mode, Record, are_compatible};

/// A guarantee that no conflicting grant is made before `expires_at`.
#[derive(Clone, Copy)]
struct LeaseGuarantee<'a> {
    token: u64,
    expires_at: Moment,
    mode: Mode,
    source: &'a Record,
}

/// A grant that a client received.
#[derive(Clone, Copy)]
struct ObservedGrant<'a> {
    token: u64,
    acquire: &'a Acquire,
    /// Upper bound on the time of the grant.
    latest_grant_time: Moment,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    check_stale_holders(facts, report);
    let mut guarantees: BTreeMap<&str, LockGuarantees<'_>> = BTreeMap::new();
    for (token, token_history) in &facts.tokens {
        let Some((record, grant)) = observed_grant(*token, token_history) else { continue };
        let lock_guarantees = guarantees.entry(&record.lock).or_default();
        if !is_downgrade(grant.acquire) {
            lock_guarantees.check(facts, record, grant, report);
        }
        if let Some(guarantee) = guarantee_of(facts, grant, token_history) {
            lock_guarantees.add(guarantee);
        }
    }
}

fn observed_grant<'a>(token: u64, token_history: &TokenHistory<'a>) -> Option<(&'a Record, ObservedGrant<'a>)> {
    let record = token_history.first_acquire()?;
    let (acquire, ..) = record.as_grant()?;
    Some((record, ObservedGrant { token, acquire, latest_grant_time: record.completed_at.unwrap_or_default() }))
}

/// Returns whether the acquire is a downgrade, which cannot conflict because its holder already had the lock
/// exclusively.
fn is_downgrade(acquire: &Acquire) -> bool {
    acquire.replaces.is_some() && acquire.mode == Mode::Shared
}

#[derive(Default)]
struct LockGuarantees<'a> {
    /// The guarantee that ends last, per mode.
    latest_by_mode: BTreeMap<Mode, LeaseGuarantee<'a>>,
    /// The guarantees of all `Mode::Permits` grants, keyed by end time and token.
    permit_guarantees: BTreeMap<(Moment, u64), LeaseGuarantee<'a>>,
}

impl<'a> LockGuarantees<'a> {
    fn add(&mut self, guarantee: LeaseGuarantee<'a>) {
        let longest = self.latest_by_mode.entry(guarantee.mode).or_insert(guarantee);
        if longest.expires_at < guarantee.expires_at {
            *longest = guarantee;
        }
        if matches!(guarantee.mode, Mode::Permits { .. }) {
            self.permit_guarantees.insert((guarantee.expires_at, guarantee.token), guarantee);
        }
    }

    fn check(&self, facts: &Facts<'_>, record: &Record, next: ObservedGrant<'_>, report: &mut Report) {
        let lock = &*record.lock;
        let others = self.latest_by_mode.values().filter(|guarantee| {
            // A conversion does not conflict with the grant it replaces: the new grant inherits that guarantee.
            !are_compatible(guarantee.mode, next.acquire.mode) && next.acquire.replaces != Some(guarantee.token)
        });
        if let Some(guarantee) = others.max_by_key(|guarantee| guarantee.expires_at) {
            report.check(C4, next.latest_grant_time >= guarantee.expires_at, || {
                let calls = [facts.outline_of_grant(guarantee.token), vec![record]].concat();
                (describe_early_grant(lock, next, guarantee), calls)
            });
        }
        let Mode::Permits { permits, limit } = next.acquire.mode else { return };
        // An earlier grant was still held when `next` was made if its guarantee ends after the client received `next`.
        let held = self.permit_guarantees.range((next.latest_grant_time, u64::MAX)..).map(|(_, guarantee)| guarantee);
        let taken = held.clone().map(|guarantee| permits_of(guarantee.mode)).sum::<u64>() + u64::from(permits);
        report.check(C4, taken <= limit.into(), || {
            let calls = held.clone().flat_map(|guarantee| facts.outline_of_grant(guarantee.token)).chain([record]);
            let calls: Vec<_> = calls.collect();
            let tokens: Vec<String> = held.map(|guarantee| guarantee.token.to_string()).collect();
            let message = format!(
                "{lock}: {taken} of {limit} permits were in use when token {} was granted at {}; the other holders had tokens {}",
                next.token,
                next.latest_grant_time,
                tokens.join(", ")
            );
            (message, calls)
        });
    }
}

fn permits_of(mode: Mode) -> u64 {
    match mode {
        Mode::Permits { permits, .. } => permits.into(),
        Mode::Exclusive | Mode::Shared => 0,
    }
}

fn describe_early_grant(lock: &str, next: ObservedGrant<'_>, guarantee: &LeaseGuarantee<'_>) -> String {
    format!(
        "{lock}: token {} was granted at {}, but token {} was valid until {} ({} sent at {})",
        next.token,
        next.latest_grant_time,
        guarantee.token,
        guarantee.expires_at,
        match guarantee.source.call {
            Call::Renew(_) => "renewal",
            Call::OpenSession(_) => "opening of the session",
            _ => "acquire",
        },
        guarantee.source.sent_at(),
    )
}

/// Returns the guarantee that protects a grant from conflicting grants. Returns `None` if the grant was given up before
/// its lease ran out, or if the guarantee is unknown.
fn guarantee_of<'a>(
    facts: &Facts<'a>,
    grant: ObservedGrant<'a>,
    token_history: &TokenHistory<'a>,
) -> Option<LeaseGuarantee<'a>> {
    let (until, source) = facts.guarantee_of_grant(token_history)?;
    let ended_by_command = facts.log.may_have_ended_by_command(grant.token);
    if ended_by_command && facts.calls_ending_grant(token_history).any(|record| record.invoked_at <= until) {
        return None;
    }
    // If no command ended the grant, the lease had to expire and then the lock delay had to pass.
    let delay_ms = if ended_by_command { 0 } else { effective_lock_delay_ms(facts, grant.acquire) };
    Some(LeaseGuarantee { token: grant.token, expires_at: until.plus_ms(delay_ms), mode: grant.acquire.mode, source })
}

/// Returns the lock delay of a grant. A conversion inherits the delay of the grant it replaced, if that is known.
fn effective_lock_delay_ms(facts: &Facts<'_>, acquire: &Acquire) -> u64 {
    let Some(replaced) = acquire.replaces else { return acquire.lock_delay_ms };
    let before = facts.tokens.get(&replaced).and_then(|token_history| token_history.first_acquire()?.as_grant());
    before.map_or(0, |(before, ..)| if before.replaces.is_some() { 0 } else { before.lock_delay_ms })
}

/// Checks that no client assumes it holds a lock after a later conflicting grant has completed. Force-released grants
/// are exempt, because the holder is only notified later.
fn check_stale_holders(facts: &Facts<'_>, report: &mut Report) {
    // Iterate in descending token order, tracking the earliest completions of later grants per lock and mode.
    let mut earliest: BTreeMap<&str, BTreeMap<Mode, Vec<ObservedGrant<'_>>>> = BTreeMap::new();
    // The force-releases of later tokens that no client received.
    let mut unobserved_forces: Vec<&Record> = Vec::new();
    for (token, token_history) in facts.tokens.iter().rev() {
        let own = observed_grant(*token, token_history);
        let mode = own.map_or(Mode::Exclusive, |(_, grant)| grant.acquire.mode);
        let forced_at = force_release_time(token_history, &unobserved_forces);
        if token_history.acquires.is_empty() {
            unobserved_forces.extend(force_releases(token_history));
        }
        let is_before_force_release = |record: &&&Record| forced_at.is_none_or(|at| record.invoked_at < at);
        for assumption in token_history.assume_held_records.iter().filter(is_before_force_release) {
            let modes = earliest.get(&*assumption.lock).into_iter().flatten();
            let conflicting = modes.filter(|(other, _)| !are_compatible(**other, mode)).flat_map(|(_, later)| later);
            let later = conflicting.filter(|later| {
                later.acquire.replaces != Some(*token) && later.latest_grant_time < assumption.invoked_at
            });
            report.check_no_counterexample(C4, later.min_by_key(|later| later.latest_grant_time), |later| {
                let (other, granted) = (later.token, later.latest_grant_time);
                let message = format!(
                    "{}: client {} still relied on token {token} at {}, but token {other} was granted at {granted}",
                    assumption.lock, assumption.worker, assumption.invoked_at
                );
                (message, [facts.outline_of_grant(*token), facts.outline_of_grant(other), vec![*assumption]].concat())
            });
        }
        let Some((record, grant)) = own.filter(|(record, _)| record.completed_at.is_some()) else { continue };
        // Keep the earliest two, because one of them may be a conversion of the grant being checked.
        let later = earliest.entry(&record.lock).or_default().entry(grant.acquire.mode).or_default();
        later.push(grant);
        later.sort_by_key(|later| later.latest_grant_time);
        later.truncate(2);
    }
}

/// Returns when the first force-release of a grant was invoked. A conversion whose response was lost may have replaced
/// the grant with a token that no client received. A force-release of such a token counts too.
fn force_release_time(token_history: &TokenHistory<'_>, unobserved_forces: &[&Record]) -> Option<Moment> {
    let conversions = token_history.ending_calls.iter().filter(|record| matches!(record.call, Call::Acquire(_)));
    let successors = conversions.flat_map(|conversion| {
        let forces = unobserved_forces.iter().copied();
        forces.filter(|record| record.lock == conversion.lock && record.invoked_at > conversion.invoked_at)
    });
    force_releases(token_history)
        .map(|record| record.invoked_at)
        .chain(successors.map(|record| record.invoked_at))
        .min()
}

fn force_releases<'a>(token_history: &TokenHistory<'a>) -> impl Iterator<Item = &'a Record> {
    token_history.ending_calls.iter().copied().filter(|record| matches!(record.call, Call::ForceRelease(_)))
}
