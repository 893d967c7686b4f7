//! Lists and changes the replicated settings.

use leasehold_proto::v1;
use leasehold_state_machine::{ChangeSetting, Operation, Outcome, Role, Setting};

use super::authorization::ALL_NAMESPACES;
use super::{CallHandler, CallTiming};
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

impl CallHandler {
    /// Returns the settings of the namespaces that the client may read.
    pub(crate) async fn list_settings(
        &self,
        _: v1::ListSettingsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListSettingsResponse> {
        self.prepare_read(false, time, &client, ALL_NAMESPACES).await?;
        let state = self.node.state();
        client.check_authenticated(&state)?;
        let is_readable = |setting: &&Setting| match setting {
            Setting::RedisDatabase { namespace, .. } => client.check_role(&state, Role::Read, namespace).is_ok(),
        };
        let settings = state.settings().iter().filter(is_readable).map(convert::setting).collect();
        Ok(v1::ListSettingsResponse { settings })
    }

    pub(crate) async fn change_setting(
        &self,
        message: v1::ChangeSettingRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ChangeSettingResponse> {
        self.check_health()?;
        let mut change = validate::setting_change(message)?;
        if let ChangeSetting::Remove(Setting::RedisDatabase { database, namespace }) = &mut change
            && namespace.is_empty()
        {
            self.read_barrier(time).await?;
            // If the database is not mapped, the command is still authorized and audited, and has no effect.
            self.node.state().redis_namespace(*database).unwrap_or_default().clone_into(namespace);
        }
        let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = &change;
        let response = v1::ChangeSettingResponse { setting: Some(convert::setting(setting)) };
        let audit = self.begin_audit(client, AuditAction::ChangeSetting(change.clone()));
        let changed = async {
            // The role of an authenticated client is checked when the command is applied.
            if client.principal.is_none() {
                self.check_secret_if_set(&client)?;
            }
            let operation = Operation::ChangeSetting(change);
            match self.node.submit_as(client.principal, operation, time.deadline()).await?.into_certain()? {
                Outcome::Done => Ok(response),
                other => Err(CallError::from_outcome(other, "ChangeSetting")),
            }
        };
        audit.finish(changed.await, |_| "done")
    }
}
