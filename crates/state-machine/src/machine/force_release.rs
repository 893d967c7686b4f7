use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::validate;
use crate::{ForceRelease, LossReason, Outcome, Rejection, ReleaseOutcome};

impl StateMachine {
    /// Ends the grant with this token and starts its lock delay. A later grant of the lock is not affected.
    pub(super) fn force_release(&mut self, force: &ForceRelease) -> Result<Outcome, Rejection> {
        validate::check_existing_lock(&force.namespace, &force.name)?;
        validate::check_reason(&force.reason, &self.tables.limits(&force.namespace))?;
        let released = match self.resolve_grant(&force.namespace, &force.name, force.token)? {
            GrantStatus::Ended(reason) => ReleaseOutcome { released: false, reason, still_held: false },
            GrantStatus::Held => {
                self.end_grant(force.token, LossReason::Forced, &force.reason);
                ReleaseOutcome { released: true, reason: None, still_held: false }
            }
        };
        Ok(Outcome::ForceReleased(released))
    }
}
