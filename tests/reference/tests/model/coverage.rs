//! Counts outcomes and events, because the comparison proves nothing about cases that never occur.

use std::collections::BTreeMap;

use leasehold_state_machine::{
    ApplyEffects, CancelOutcome, EndedOutcome, EventKind, GrantOutcome, Mode, Outcome, Rejection, ReleaseOutcome,
    RenewOutcome, SetValueOutcome,
};

#[derive(Default, Debug)]
pub struct Coverage(BTreeMap<String, usize>);

impl Coverage {
    pub fn record_effects(&mut self, effects: &ApplyEffects) {
        for outcome in &effects.outcomes {
            self.record(outcome_label(outcome));
            match outcome {
                Outcome::Released(all) => all.iter().for_each(|item| self.record(release_label("lock", item))),
                Outcome::Renewed(all) => all.iter().for_each(|item| self.record(renewal_label(item))),
                _ => {}
            }
        }
        for event in &effects.events {
            self.record(event_label(&event.kind));
        }
    }

    pub fn record(&mut self, label: String) {
        *self.0.entry(label).or_default() += 1;
    }

    pub fn merge(&mut self, other: Self) {
        for (label, count) in other.0 {
            *self.0.entry(label).or_default() += count;
        }
    }

    pub fn missing_labels<'a>(&self, expected: &[&'a str]) -> Vec<&'a str> {
        expected.iter().copied().filter(|label| !self.0.contains_key(*label)).collect()
    }
}

impl std::fmt::Display for Coverage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|(label, count)| writeln!(f, "{count:9} {label}"))
    }
}

fn mode_label(mode: Mode) -> &'static str {
    match mode {
        Mode::Exclusive => "exclusive",
        Mode::Shared => "shared",
        Mode::Permits { .. } => "permits",
    }
}

fn grant_label(granted: &GrantOutcome) -> String {
    let lease = if granted.lease.is_session() { "session" } else { "lease" };
    let locks = if granted.grants.len() > 1 { "several" } else { mode_label(granted.grants[0].mode) };
    format!("{locks} {lease} confirm={}", granted.confirm)
}

fn outcome_label(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Granted(granted) => format!("Granted {}", grant_label(granted)),
        Outcome::Queued(queued) => format!("Queued ahead={}", queued.ahead > 0),
        Outcome::Held(held) => {
            format!(
                "Held holders={} by_self={} delay={}",
                !held.holders.is_empty(),
                held.by_self,
                held.delay_left_ms > 0
            )
        }
        Outcome::Ended(ended) => ended_outcome_label(*ended),
        Outcome::Cancelled(cancelled) => match cancelled {
            CancelOutcome::Kept { .. } => "Cancelled Kept".into(),
            other => format!("Cancelled {other:?}"),
        },
        Outcome::Released(all) => format!("Released several={}", all.len() > 1),
        Outcome::Renewed(all) => format!("Renewed several={}", all.len() > 1),
        Outcome::LeaseClosed(closed) => format!("Closed {} grants={}", closed.closed, closed.grants_ended.min(2)),
        Outcome::Bootstrapped => "Founded".into(),
        Outcome::Done => "Done".into(),
        Outcome::WaitsCancelled(count) => format!("WaitsCancelled {count}"),
        Outcome::Rejected(rejection) => rejection_label(rejection),
        Outcome::Deadlock(deadlock) => format!("Deadlock of {}", deadlock.cycle.len().min(4)),
        Outcome::SessionOpened(_) => "Opened".into(),
        Outcome::ValueSet(set) => value_label("ValueSet", set),
        Outcome::GrantUpdated(set) => value_label("GrantUpdated", set),
        Outcome::ForceReleased(released) => release_label("force", released),
        Outcome::AccessChanged => "AccessChanged".into(),
        Outcome::LimitsChanged(all) => {
            format!("LimitsChanged {}", all.iter().any(|one| one.old_value != one.new_value))
        }
    }
}

fn value_label(prefix: &str, outcome: &SetValueOutcome) -> String {
    match outcome {
        SetValueOutcome::Set { .. } => format!("{prefix} Set"),
        SetValueOutcome::Conflict { .. } => format!("{prefix} Conflict"),
        SetValueOutcome::NotHeld { reason } => format!("{prefix} NotHeld reason={}", reason.is_some()),
    }
}

fn ended_outcome_label(ended: EndedOutcome) -> String {
    format!("Ended {:?} granted={}", ended.reason, ended.token.is_some())
}

fn release_label(prefix: &str, released: &ReleaseOutcome) -> String {
    let ReleaseOutcome { released, reason, still_held } = released;
    format!("{prefix} released={released} {reason:?} still={still_held}")
}

fn renewal_label(renewed: &RenewOutcome) -> String {
    match renewed {
        RenewOutcome::Alive { .. } => "renewed Alive".into(),
        RenewOutcome::Gone { reason } => format!("renewed Gone {reason:?}"),
        RenewOutcome::TtlOutOfRange { .. } => "renewed TtlOutOfRange".into(),
        RenewOutcome::Skipped => "renewed Untouched".into(),
        RenewOutcome::Denied => "renewed Denied".into(),
    }
}

fn rejection_label(rejection: &Rejection) -> String {
    match rejection {
        Rejection::NotBootstrapped => "Refused NotFounded".into(),
        Rejection::DeadlineExceeded { .. } => "Refused TooLate".into(),
        Rejection::Invalid { field, .. } => format!("Invalid {field}"),
        Rejection::LimitReached { limit, .. } => format!("LimitReached {limit}"),
        Rejection::WrongToken { .. } => "Refused WrongToken".into(),
        Rejection::WaitCancelled { .. } => "Refused WaitCancelled".into(),
        Rejection::MixedPermitLimits { .. } => "Refused MixedPermitLimits".into(),
        Rejection::BodyMismatch => "Refused BodyMismatch".into(),
        Rejection::BelowLowWaterMark { .. } => "Refused AlreadyAnswered".into(),
        Rejection::Superseded { .. } => "Refused Superseded".into(),
        Rejection::NoSession { reason, .. } => format!("Refused NoSession {reason:?}"),
        Rejection::PermitLimitConflict { .. } => "Refused LimitConflict".into(),
        Rejection::NotHeld { reason, .. } => format!("Refused NotHeld {reason:?}"),
        Rejection::FormatLevel { .. } => "Refused Level".into(),
        Rejection::OutdatedAccessVersion { .. } => "Refused OutdatedAccessVersion".into(),
        Rejection::Denied(denied) => crate::access::denial_label(denied),
        Rejection::ClosedToRedis { owner, .. } => format!("closed to Redis, owner {owner:?}"),
        Rejection::GracePeriod { left_ms } => format!("Refused Quiet over={}", *left_ms == 0),
    }
}

fn event_label(kind: &EventKind) -> String {
    match kind {
        EventKind::Granted { grant, .. } => format!("event Granted {}", grant_label(grant)),
        EventKind::Queued { attempt, lease, .. } => {
            format!("event Queued later={} lease={}", *attempt > 1, lease.is_some())
        }
        EventKind::WaitEnded { reason, timed_out, .. } => format!("event WaitEnded {reason:?} timed_out={timed_out}"),
        EventKind::GrantEnded { reason, .. } => format!("event Lost {reason:?}"),
        EventKind::Converted { mode, .. } => format!("event Converted {}", mode_label(*mode)),
        EventKind::ValueSet { .. } => "event ValueSet".into(),
        EventKind::WaitAbandoned { .. } => "event WaitAbandoned".into(),
        EventKind::SessionOpened { .. } => "event SessionOpened".into(),
        EventKind::SessionEnded { reason, .. } => format!("event SessionEnded {reason:?}"),
    }
}

/// The labels that a default-length run must produce: all outcomes, rejections and events, with their significant
/// reasons. Each occurs at least sixty times per million commands.
pub const EXPECTED_LABELS: &[&str] = &[
    "busy before the entry: a lock-delay",
    "busy before the entry: a reservation",
    "busy before the entry: exclusive",
    "busy before the entry: permits",
    "busy before the entry: shared",
    "broken call Kept",
    "broken call LeftQueue",
    "broken call NotFound",
    "broken call Superseded",
    "broken call GrantReleased",
    "Cancelled Kept",
    "Cancelled LeftQueue",
    "Cancelled NotFound",
    "Cancelled Superseded",
    "Cancelled GrantReleased",
    "Closed false grants=0",
    "Closed true grants=0",
    "Closed true grants=1",
    "Closed true grants=2",
    "AccessChanged",
    "Deadlock of 1",
    "Deadlock of 2",
    "Deadlock of 3",
    "Deadlock of 4",
    "Denied NotOwner",
    "Denied MissingRole admin",
    "Denied MissingRole use",
    "closed to Redis, owner Redis",
    "closed to Redis, owner Unknown",
    "Invalid copy_version",
    "Invalid previous_version",
    "Denied SecretRequired",
    "Denied UnknownToken",
    "Denied TokenRequired",
    "Done",
    "Ended Cancelled granted=false",
    "Ended Cancelled granted=true",
    "Ended Converted granted=true",
    "Ended Expired granted=false",
    "Ended Expired granted=true",
    "Ended Forced granted=true",
    "Ended LeaseClosed granted=false",
    "Ended LeaseClosed granted=true",
    "Ended Released granted=false",
    "Ended Released granted=true",
    "Founded",
    "GrantUpdated Conflict",
    "GrantUpdated NotHeld reason=true",
    "GrantUpdated Set",
    "Granted exclusive lease confirm=false",
    "Granted exclusive lease confirm=true",
    "Granted exclusive session confirm=false",
    "Granted permits lease confirm=false",
    "Granted permits lease confirm=true",
    "Granted permits session confirm=false",
    "Granted several lease confirm=false",
    "Granted several lease confirm=true",
    "Granted several session confirm=false",
    "Granted shared lease confirm=false",
    "Granted shared lease confirm=true",
    "Granted shared session confirm=false",
    "Held holders=false by_self=false delay=false",
    "Held holders=false by_self=false delay=true",
    "Held holders=true by_self=false delay=false",
    "Held holders=true by_self=false delay=true",
    "Held holders=true by_self=true delay=false",
    "Invalid actor",
    "Invalid attempt",
    "Invalid changes",
    "Invalid changes[0].value",
    "Invalid database",
    "Invalid latch",
    "Invalid leases[0].ttl_ms",
    "Invalid leases[1].ttl_ms",
    "Invalid leases[2].ttl_ms",
    "Invalid lock_delay_ms",
    "Invalid locks",
    "Invalid locks[0].mode",
    "Invalid locks[0].name",
    "Invalid locks[0].permits",
    "Invalid locks[1].name",
    "Invalid locks[1].token",
    "Invalid locks[2].name",
    "Invalid lowest_unanswered",
    "Invalid metadata",
    "Invalid min_hold_ms",
    "Invalid name",
    "Invalid namespace",
    "Invalid namespaces",
    "Invalid namespaces[0]",
    "Invalid owner",
    "Invalid reason",
    "Invalid replaces",
    "Invalid request_id.counter",
    "Invalid session",
    "Invalid token",
    "Invalid ttl_ms",
    "Invalid value",
    "Invalid wait_ms",
    "LimitReached access_entries_max",
    "LimitReached instances_max",
    "LimitReached leases_max",
    "LimitReached limited_namespaces_max",
    "LimitReached lock_delays_max",
    "LimitReached locks_per_lease_max",
    "LimitReached requests_max",
    "LimitReached reservations_max",
    "LimitReached tracked_locks_max",
    "LimitReached waiters_per_lock_max",
    "LimitsChanged false",
    "LimitsChanged true",
    "Opened",
    "Queued ahead=false",
    "Queued ahead=true",
    "Refused AlreadyAnswered",
    "Refused BodyMismatch",
    "Refused Level",
    "Refused LimitConflict",
    "Refused NoSession None",
    "Refused NoSession Some(Expired)",
    "Refused NoSession Some(LeaseClosed)",
    "Refused NoSession Some(Released)",
    "Refused NotFounded",
    "Refused NotHeld None",
    "Refused NotHeld Some(Cancelled)",
    "Refused NotHeld Some(Expired)",
    "Refused NotHeld Some(Forced)",
    "Refused NotHeld Some(LeaseClosed)",
    "Refused NotHeld Some(Released)",
    "Refused OutdatedAccessVersion",
    "Refused Quiet over=false",
    "Refused Quiet over=true",
    "Refused Superseded",
    "Refused TooLate",
    "Refused WrongToken",
    "Released several=false",
    "Released several=true",
    "Renewed several=false",
    "Renewed several=true",
    "ValueSet Conflict",
    "ValueSet NotHeld reason=false",
    "ValueSet NotHeld reason=true",
    "ValueSet Set",
    "a wait ended with the rights of its caller",
    "event Converted exclusive",
    "event Converted shared",
    "event Granted exclusive lease confirm=false",
    "event Granted exclusive lease confirm=true",
    "event Granted exclusive session confirm=false",
    "event Granted permits lease confirm=false",
    "event Granted permits lease confirm=true",
    "event Granted permits session confirm=false",
    "event Granted several lease confirm=false",
    "event Granted several lease confirm=true",
    "event Granted several session confirm=false",
    "event Granted shared lease confirm=false",
    "event Granted shared lease confirm=true",
    "event Granted shared session confirm=false",
    "event Lost Cancelled",
    "event Lost Expired",
    "event Lost Forced",
    "event Lost LeaseClosed",
    "event Lost Released",
    "event Queued later=false lease=false",
    "event Queued later=false lease=true",
    "event Queued later=true lease=false",
    "event Queued later=true lease=true",
    "event SessionEnded Expired",
    "event SessionEnded LeaseClosed",
    "event SessionOpened",
    "event ValueSet",
    "event WaitAbandoned",
    "event WaitEnded Cancelled timed_out=false",
    "event WaitEnded Expired timed_out=false",
    "event WaitEnded Expired timed_out=true",
    "event WaitEnded Forced timed_out=false",
    "event WaitEnded LeaseClosed timed_out=false",
    "event WaitEnded Released timed_out=false",
    "force released=false None still=false",
    "force released=false Some(Cancelled) still=false",
    "force released=false Some(Expired) still=false",
    "force released=false Some(Forced) still=false",
    "force released=false Some(LeaseClosed) still=false",
    "force released=false Some(Released) still=false",
    "force released=true None still=false",
    "lock call: cleanup by a call kept a grant",
    "lock call: cleanup by a node kept a grant",
    "lock call: cleanup shortened a grant",
    "lock call: confirmed",
    "lock call: release with a token kept a wait",
    "lock call: release with another token kept a grant",
    "lock call: released with its token",
    "lock call: renewal with another token",
    "lock call: resumed without a record",
    "lock call: unconfirmed grant expired",
    "lock call: wait abandoned by a call",
    "lock call: wait abandoned by a node",
    "lock released=false None still=false",
    "lock released=false None still=true",
    "lock released=false Some(Cancelled) still=false",
    "lock released=false Some(Expired) still=false",
    "lock released=false Some(Forced) still=false",
    "lock released=false Some(LeaseClosed) still=false",
    "lock released=false Some(Released) still=false",
    "lock released=true None still=false",
    "minimum hold: ended early, Cancelled",
    "minimum hold: ended early, Expired",
    "minimum hold: ended early, Forced",
    "minimum hold: ended early, LeaseClosed",
    "minimum hold: ended early, Released",
    "minimum hold: granted 1 ms after the reservation",
    "minimum hold: granted alongside a reservation",
    "minimum hold: reservation force-released",
    "renewed Alive",
    "renewed Denied",
    "renewed Gone None",
    "renewed Gone Some(Cancelled)",
    "renewed Gone Some(Expired)",
    "renewed Gone Some(Forced)",
    "renewed Gone Some(LeaseClosed)",
    "renewed Gone Some(Released)",
    "renewed TtlOutOfRange",
    "renewed Untouched",
    "Invalid exclude",
    "Invalid priority",
    "Refused MixedPermitLimits",
    "Refused WaitCancelled",
    "WaitsCancelled 0",
    "WaitsCancelled 2",
    "pool: draining",
    "pool: oversized waiter",
    "slot: below a used one",
    "slot: several",
    "slot: skips a held one",
    "slot: skips a reserved one",
    "waiters left to the next entry",
];
