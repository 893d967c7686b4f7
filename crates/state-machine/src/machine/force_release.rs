use super::named::NamedGrant;
use super::state::StateMachine;
use crate::validate;
use crate::{ForceRelease, LossReason, Outcome, Refusal, Released};

impl StateMachine {
    /// Ends the grant with this token, and no later one. Its lock-delay begins.
    pub(super) fn force_release(&mut self, force: &ForceRelease) -> Result<Outcome, Refusal> {
        validate::existing_lock(&force.namespace, &force.name)?;
        validate::force_reason(&force.reason, &self.tables.limits(&force.namespace))?;
        let released = match self.named_grant(&force.namespace, &force.name, force.token)? {
            NamedGrant::Gone(reason) => Released { released: false, reason, still_held: false },
            NamedGrant::Held => {
                self.end_grant(force.token, LossReason::Forced, &force.reason);
                Released { released: true, reason: None, still_held: false }
            }
        };
        Ok(Outcome::ForceReleased(released))
    }
}
