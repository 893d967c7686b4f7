//! Lists and changes the replicated settings.

use leasehold_proto::v1;
use leasehold_state_machine::{ChangeSetting, Operation, Outcome, Role, Setting, TrackedPattern};

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::{ALL_NAMESPACES, CallTiming};
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

impl AdminCalls {
    /// Returns the settings of the namespaces that the client may read. Rate limits are listed only to admins.
    pub(crate) async fn list_settings(
        &self,
        _: v1::ListSettingsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListSettingsResponse> {
        self.context.prepare_read(false, time, &client, ALL_NAMESPACES).await?;
        let state = self.context.state();
        client.check_authenticated(&state)?;
        let is_readable = |setting: &Setting| match setting {
            Setting::RedisDatabase { namespace, .. }
            | Setting::Semaphore { namespace, .. }
            | Setting::Tracked(TrackedPattern { namespace, .. }) => {
                client.check_role(&state, Role::Read, namespace).is_ok()
            }
            Setting::RateLimit { .. } => client.check_role(&state, Role::Admin, ALL_NAMESPACES).is_ok(),
            Setting::MetricsKey(_) | Setting::DaprAppIdRequired => false,
        };
        let settings =
            state.all_settings().filter(is_readable).filter_map(|setting| convert::setting(&setting)).collect();
        Ok(v1::ListSettingsResponse { settings })
    }

    pub(crate) async fn change_setting(
        &self,
        message: v1::ChangeSettingRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ChangeSettingResponse> {
        self.context.check_health()?;
        let mut change = validate::setting_change(message)?;
        self.context.read_barrier(time).await?;
        let previous = self.complete_setting_change(&mut change).as_ref().and_then(convert::setting);
        let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = &change;
        let response = v1::ChangeSettingResponse { setting: convert::setting(setting), previous };
        let audit = self.context.begin_audit(client, AuditAction::ChangeSetting(change.clone()));
        let changed = async {
            let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = &change;
            let namespace = match setting {
                Setting::Tracked(TrackedPattern { namespace, .. }) | Setting::Semaphore { namespace, .. } => namespace,
                _ => ALL_NAMESPACES,
            };
            self.context.check_may_administer(&client, namespace)?;
            if let ChangeSetting::Set(Setting::RateLimit { principal, .. }) = &change {
                self.check_principal_name(&client, principal)?;
            }
            let operation = Operation::ChangeSetting(change);
            match self.context.submit_audited(&client, operation, time.deadline()).await?.into_certain()? {
                Outcome::Done => Ok(response),
                other => Err(CallError::from_outcome(other, "ChangeSetting")),
            }
        };
        audit.finish(changed.await, |_| "done")
    }

    /// Fills in the fields that the node supplies. Returns the setting that the change replaces or removes.
    fn complete_setting_change(&self, change: &mut ChangeSetting) -> Option<Setting> {
        let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = &*change;
        let previous = self.context.state().all_settings().find(|other| other.has_same_subject(setting));
        match (change, &previous) {
            (
                ChangeSetting::Remove(Setting::RedisDatabase { namespace, .. }),
                Some(Setting::RedisDatabase { namespace: current, .. }),
            ) if namespace.is_empty() => namespace.clone_from(current),
            // Always the current time: the state machine may set its wall clock from it (M115).
            (ChangeSetting::Set(Setting::Tracked(pattern)), _) => {
                pattern.since_unix_ms = self.context.node().unix_ms();
            }
            _ => {}
        }
        previous
    }

    /// Rejects an unknown name. Checks the client's role first, so that only admins can find out which names exist.
    fn check_principal_name(&self, client: &ClientContext, name: &str) -> CallResult<()> {
        let state = self.context.state();
        client.check_role(&state, Role::Admin, ALL_NAMESPACES)?;
        if state.access_entry_by_name(name).is_some() {
            return Ok(());
        }
        Err(CallError::invalid(
            "principal",
            format!("{name:?} does not exist: `leasehold access ls` lists the principals"),
        ))
    }
}
