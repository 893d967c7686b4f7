//! The outcome of a command that may have been applied more than once.
//!
//! A node resends a command whose response was lost, and receives only the outcome of the last attempt. If that attempt
//! changed nothing, an earlier one may be the reason. This module decides for which outcomes that is possible.

use leasehold_state_machine::{Outcome, Refusal, Renewed, ValueSet};

use crate::types::SubmitError;

/// The outcome of a submitted operation.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Submitted {
    /// The outcome is true of all attempts together.
    Certain(Outcome),
    /// The last attempt had no effect, or only a partial one, and an earlier attempt may have been applied. The caller
    /// must either determine what that attempt did, or return [`SubmitError::FateUnknown`].
    Ambiguous(Outcome),
}

impl Submitted {
    /// Classifies the outcome of the last attempt. `in_doubt`: an earlier attempt has an unknown outcome.
    pub(super) fn new(outcome: Outcome, in_doubt: bool) -> Self {
        if in_doubt && may_hide_earlier_effect(&outcome) { Self::Ambiguous(outcome) } else { Self::Certain(outcome) }
    }

    /// Returns the outcome, or [`SubmitError::FateUnknown`] if it is ambiguous.
    pub fn certain(self) -> Result<Outcome, SubmitError> {
        match self {
            Self::Certain(outcome) => Ok(outcome),
            Self::Ambiguous(_) => Err(SubmitError::FateUnknown),
        }
    }
}

fn may_hide_earlier_effect(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Refused(refusal) => !covers_earlier_attempts(refusal),
        Outcome::Released(locks) => locks.iter().any(|lock| !lock.released),
        Outcome::ForceReleased(lock) => !lock.released,
        Outcome::Renewed(leases) => leases.iter().any(|lease| !matches!(lease, Renewed::Alive { .. })),
        Outcome::Closed(lease) => !lease.closed,
        Outcome::ValueSet(set) => matches!(set, ValueSet::Conflict { .. }),
        // These report the state of a request id, which all attempts share (M17, M26).
        Outcome::Granted(_)
        | Outcome::Queued(_)
        | Outcome::Held(_)
        | Outcome::Ended(_)
        | Outcome::Deadlock(_)
        | Outcome::Cancelled(_)
        // These report success.
        | Outcome::Founded
        | Outcome::Done
        | Outcome::Opened(_)
        | Outcome::LimitsChanged(_)
        | Outcome::AccessChanged => false,
    }
}

/// Whether the rejection proves that no earlier attempt has a lasting effect.
fn covers_earlier_attempts(refusal: &Refusal) -> bool {
    match refusal {
        // Checked only for a request that has had no effect so far (M22).
        Refusal::LimitReached { .. }
        | Refusal::LimitConflict { .. }
        | Refusal::Quiet { .. }
        // The same for every earlier attempt.
        | Refusal::NotFounded
        | Refusal::WrongToken { .. }
        | Refusal::BodyMismatch
        // The target has ended, or a later attempt has taken it over.
        | Refusal::NoSession { .. }
        | Refusal::NotHeld { .. }
        | Refusal::Superseded { .. } => true,
        // Time, access rights, limits and the format level can change between two attempts.
        Refusal::TooLate { .. }
        | Refusal::Denied(_)
        | Refusal::Invalid { .. }
        | Refusal::AlreadyAnswered { .. }
        | Refusal::Level { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::Denied;

    use super::*;

    #[test]
    fn rejection_after_an_attempt_in_doubt_is_an_unknown_outcome() {
        let invalid = Refusal::Invalid { field: "name".into(), problem: "no such principal".into() };
        for outcome in [
            Outcome::Refused(Refusal::Denied(Denied::Unknown)),
            Outcome::Refused(invalid),
            Outcome::Renewed(vec![Renewed::Denied]),
            Outcome::Renewed(vec![Renewed::Untouched]),
        ] {
            assert_eq!(Submitted::new(outcome.clone(), true).certain(), Err(SubmitError::FateUnknown), "{outcome:?}");
            assert_eq!(Submitted::new(outcome.clone(), false).certain(), Ok(outcome));
        }
    }
}
