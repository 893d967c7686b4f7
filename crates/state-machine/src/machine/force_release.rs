use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::validate;
use crate::{ForceRelease, LEVEL_RESERVATION_RECORDS, LossReason, Outcome, Rejection, ReleaseOutcome};

impl StateMachine {
    /// Ends the grant with this token and starts its lock delay, or ends its reservation. A later grant of the lock is
    /// not affected.
    pub(super) fn force_release(&mut self, force: &ForceRelease) -> Result<Outcome, Rejection> {
        validate::check_existing_lock(&force.namespace, &force.name)?;
        validate::check_reason(&force.reason, &self.tables.limits(&force.namespace))?;
        let status = self.resolve_grant(&force.namespace, &force.name, force.token)?;
        let reservation = self.tables.reservations().get(&force.token);
        let released = match status {
            _ if reservation.is_some_and(|reservation| reservation.lock.matches(&force.namespace, &force.name)) => {
                self.end_reservation(force.token);
                // A loss record would replace the reason that a retry of the holder's release must find (M60).
                if self.level() >= LEVEL_RESERVATION_RECORDS {
                    self.tables.record_forced_reservation(force.token);
                }
                ReleaseOutcome { released: true, reason: None, still_held: false }
            }
            GrantStatus::Ended(_) if self.tables.was_reservation_forced(force.token) => {
                ReleaseOutcome { released: false, reason: Some(LossReason::Forced), still_held: false }
            }
            GrantStatus::Ended(reason) => ReleaseOutcome { released: false, reason, still_held: false },
            GrantStatus::Held => {
                self.end_grant(force.token, LossReason::Forced, &force.reason);
                ReleaseOutcome { released: true, reason: None, still_held: false }
            }
        };
        Ok(Outcome::ForceReleased(released))
    }
}
