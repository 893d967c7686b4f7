//! Sets the value of a grant.

use leasehold_consensus::SubmitOutcome;
use leasehold_proto::v1;
use leasehold_state_machine::{Operation, Outcome, Role, SetValue, SetValueOutcome};

use super::LockCalls;
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

impl LockCalls {
    /// Replaces the value of a grant if the fencing token and version match.
    pub(crate) async fn set_value(
        &self,
        message: v1::SetValueRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::SetValueResponse> {
        self.context.check_health()?;
        let namespace = validate::namespace(message.namespace)?;
        let limits = self.context.limits(&namespace);
        validate::lock_name("name", &message.name)?;
        let token = validate::fencing_token("token", message.token)?;
        validate::check_value(&message.value, &limits)?;
        self.statistics.count_call(&self.context.state(), &client, Role::Use, &namespace, [&*message.name]);
        let (name, version, value) = (message.name, message.version, message.value.into());
        let set = SetValue { namespace, name, token, version, value };
        let submitted = self.context.submit_audited(&client, Operation::SetValue(set), time.deadline()).await?;
        let outcome = match submitted {
            // If the version has advanced by at most one, the conflict is certain: had an earlier attempt advanced it,
            // the state machine would have recognized the value. If it has advanced further, another call may have
            // replaced the value of an earlier attempt.
            SubmitOutcome::Ambiguous(
                outcome @ Outcome::ValueSet(SetValueOutcome::Conflict { version: current_version }),
            ) if current_version <= version.saturating_add(1) => outcome,
            submitted => submitted.into_certain()?,
        };
        match outcome {
            Outcome::ValueSet(set) => Ok(convert::set_value_response(set)),
            other => Err(CallError::from_outcome(other, "SetValue")),
        }
    }
}
