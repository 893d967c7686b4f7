//! The outcome of a command that may have been applied more than once.
//!
//! A node resends a command whose response was lost, and receives only the outcome of the last attempt. That outcome
//! can mislead: a release may report that it released nothing because the first attempt already did. This module
//! decides which outcomes are ambiguous in this way.

use leasehold_state_machine::{Outcome, Rejection, RenewOutcome, SetValueOutcome};

use crate::types::SubmitError;

#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum SubmitOutcome {
    /// The outcome accounts for all attempts.
    Certain(Outcome),
    /// The last attempt had no effect, or only a partial one, and an earlier attempt may have been applied. The caller
    /// must either determine what that attempt did, or return [`SubmitError::OutcomeUnknown`].
    Ambiguous(Outcome),
}

impl SubmitOutcome {
    /// Classifies the outcome of the last attempt. `in_doubt` is true if an earlier attempt has an unknown outcome.
    pub(super) fn new(outcome: Outcome, in_doubt: bool) -> Self {
        if in_doubt && may_hide_earlier_effect(&outcome) { Self::Ambiguous(outcome) } else { Self::Certain(outcome) }
    }

    /// Returns the outcome, or [`SubmitError::OutcomeUnknown`] if it is ambiguous.
    pub fn into_certain(self) -> Result<Outcome, SubmitError> {
        match self {
            Self::Certain(outcome) => Ok(outcome),
            Self::Ambiguous(_) => Err(SubmitError::OutcomeUnknown),
        }
    }
}

fn may_hide_earlier_effect(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Rejected(rejection) => !rules_out_earlier_effect(rejection),
        Outcome::Released(locks) => locks.iter().any(|lock| !lock.released),
        Outcome::ForceReleased(lock) => !lock.released,
        Outcome::Renewed(leases) => leases.iter().any(|lease| !matches!(lease, RenewOutcome::Alive { .. })),
        Outcome::LeaseClosed(lease) => !lease.closed,
        Outcome::ValueSet(set) => matches!(set, SetValueOutcome::Conflict { .. }),
        Outcome::GrantUpdated(update) => !matches!(update, SetValueOutcome::Set { .. }),
        // These report the state of a request id, which all attempts share (M17, M26).
        Outcome::Granted(_)
        | Outcome::Queued(_)
        | Outcome::Held(_)
        | Outcome::Ended(_)
        | Outcome::Deadlock(_)
        | Outcome::Cancelled(_)
        // These report success.
        | Outcome::Bootstrapped
        | Outcome::Done
        | Outcome::SessionOpened(_)
        | Outcome::LimitsChanged(_)
        | Outcome::WaitsCancelled(_)
        | Outcome::AccessChanged => false,
    }
}

/// Returns whether the rejection proves that no earlier attempt has had a lasting effect.
fn rules_out_earlier_effect(rejection: &Rejection) -> bool {
    match rejection {
        // These conditions are checked only if the request has had no effect so far (M22).
        Rejection::LimitReached { .. }
        | Rejection::PermitLimitConflict { .. }
        | Rejection::GracePeriod { .. }
        // Every earlier attempt would have been rejected in the same way.
        | Rejection::NotBootstrapped
        | Rejection::WrongToken { .. }
        | Rejection::BodyMismatch
        // The session, wait or grant has ended, or a later attempt has superseded this one.
        | Rejection::NoSession { .. }
        | Rejection::WaitCancelled { .. }
        // The limit is still stored.
        | Rejection::MixedPermitLimits { .. }
        | Rejection::NotHeld { .. }
        | Rejection::Superseded { .. } => true,
        // Time, access rights, limits and the format level can change between two attempts.
        Rejection::DeadlineExceeded { .. }
        | Rejection::Denied(_)
        | Rejection::ClosedToRedis { .. }
        | Rejection::OutdatedAccessVersion { .. }
        | Rejection::Invalid { .. }
        | Rejection::BelowLowWaterMark { .. }
        | Rejection::FormatLevel { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::DenialReason;

    use super::*;

    #[test]
    fn rejection_after_in_doubt_attempt_is_unknown_outcome() {
        let invalid = Rejection::Invalid { field: "name".into(), problem: "no such principal".into() };
        for outcome in [
            Outcome::Rejected(Rejection::Denied(DenialReason::UnknownToken)),
            Outcome::Rejected(invalid),
            Outcome::Renewed(vec![RenewOutcome::Denied]),
            Outcome::Renewed(vec![RenewOutcome::Skipped]),
        ] {
            assert_eq!(
                SubmitOutcome::new(outcome.clone(), true).into_certain(),
                Err(SubmitError::OutcomeUnknown),
                "{outcome:?}"
            );
            assert_eq!(SubmitOutcome::new(outcome.clone(), false).into_certain(), Ok(outcome));
        }
    }
}
