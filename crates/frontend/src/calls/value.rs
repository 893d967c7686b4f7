//! Sets the value of a grant.

use leasehold_consensus::Submitted;
use leasehold_proto::v1;
use leasehold_state_machine::{Operation, Outcome, SetValue, ValueSet};

use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::{convert, validate};

impl Calls {
    /// Replaces the value on a grant, by token and version.
    pub(crate) async fn set_value(
        &self,
        message: v1::SetValueRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::SetValueResponse, CallError> {
        self.check_health()?;
        let namespace = validate::namespace(message.namespace)?;
        let limits = self.limits(&namespace);
        validate::lock_name("name", &message.name)?;
        let token = validate::token("token", message.token)?;
        validate::value(&message.value, &limits)?;
        let (name, version, value) = (message.name, message.version, message.value.into());
        let set = SetValue { namespace, name, token, version, value };
        let submitted = self.node.submit_for(caller.principal, Operation::SetValue(set), time.deadline()).await?;
        let outcome = match submitted {
            // At the next version, `apply` would have recognized the value of an earlier attempt. At a later one,
            // another call may have replaced it.
            Submitted::Ambiguous(outcome @ Outcome::ValueSet(ValueSet::Conflict { version: found }))
                if found <= version.saturating_add(1) =>
            {
                outcome
            }
            submitted => submitted.certain()?,
        };
        match outcome {
            Outcome::ValueSet(set) => Ok(convert::value_set(set)),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "SetValue" }),
        }
    }
}
