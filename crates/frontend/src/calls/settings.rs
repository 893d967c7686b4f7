//! Lists and changes the replicated settings.

use futures_util::future::try_join_all;
use leasehold_proto::v1;
use leasehold_state_machine::{
    ChangeSetting, LEVEL_CONFIDENTIAL_NAMES, LEVEL_UNMAP_LOCK_DELAYS, Operation, Outcome, Role, Setting, TrackedPattern,
};

use super::authorization::ALL_NAMESPACES;
use super::{CallHandler, CallTiming};
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

/// Each removal scans all tracked locks when it is applied, so one entry must not contain too many.
const CONCURRENT_REMOVALS_MAX: usize = 16;

impl CallHandler {
    /// Returns the settings of the namespaces that the client may read. Rate limits are listed only to admins.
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
            Setting::RedisDatabase { namespace, .. } | Setting::Tracked(TrackedPattern { namespace, .. }) => {
                client.check_role(&state, Role::Read, namespace).is_ok()
            }
            Setting::RateLimit { .. } => client.check_role(&state, Role::Admin, ALL_NAMESPACES).is_ok(),
            Setting::MetricsKey(_) | Setting::DaprAppIdRequired => false,
        };
        let settings = state.settings().iter().filter(is_readable).filter_map(convert::setting).collect();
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
        self.read_barrier(time).await?;
        let previous = self.complete_setting_change(&mut change).as_ref().and_then(convert::setting);
        let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = &change;
        let response = v1::ChangeSettingResponse { setting: convert::setting(setting), previous };
        let audit = self.begin_audit(client, AuditAction::ChangeSetting(change.clone()));
        let changed = async {
            let namespace = match &change {
                ChangeSetting::Set(Setting::Tracked(pattern)) | ChangeSetting::Remove(Setting::Tracked(pattern)) => {
                    &pattern.namespace
                }
                _ => ALL_NAMESPACES,
            };
            self.check_may_administer(&client, namespace)?;
            match &change {
                ChangeSetting::Set(Setting::RateLimit { principal, .. }) => {
                    self.check_principal_name(&client, principal)?
                }
                ChangeSetting::Remove(Setting::RedisDatabase { database, namespace }) => {
                    self.check_unmap(&client, *database, namespace)?
                }
                ChangeSetting::Remove(Setting::Tracked(pattern)) => {
                    self.delete_histories(&pattern.namespace, self.unprotected_names(&change), time, &client).await?
                }
                _ => {}
            }
            self.submit_setting_change(change, time, &client).await.map(|()| response)
        };
        audit.finish(changed.await, |_| "done")
    }

    async fn submit_setting_change(
        &self,
        change: ChangeSetting,
        time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<()> {
        let operation = Operation::ChangeSetting(change);
        match self.submit_audited(client, operation, time.deadline()).await?.into_certain()? {
            Outcome::Done => Ok(()),
            other => Err(CallError::from_outcome(other, "ChangeSetting")),
        }
    }

    /// Returns the confidential names that a change would publish because the format level cannot mark them (M116).
    fn unprotected_names(&self, change: &ChangeSetting) -> Vec<String> {
        let state = self.node.state();
        if state.level() < LEVEL_CONFIDENTIAL_NAMES { state.names_exposed_by(change, false) } else { Vec::new() }
    }

    async fn delete_histories(
        &self,
        namespace: &str,
        mut names: Vec<String>,
        time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<()> {
        // Such a name would be read as a prefix, and could remove another pattern.
        names.retain(|name| !name.ends_with('*'));
        for chunk in names.chunks(CONCURRENT_REMOVALS_MAX) {
            let removals = chunk.iter().map(|name| {
                let pattern =
                    TrackedPattern { namespace: namespace.into(), pattern: name.clone(), ..Default::default() };
                self.submit_setting_change(ChangeSetting::Remove(Setting::Tracked(pattern)), time, client)
            });
            try_join_all(removals).await?;
        }
        Ok(())
    }

    /// Fills in the fields that the node supplies. Returns the setting that the change replaces or removes.
    fn complete_setting_change(&self, change: &mut ChangeSetting) -> Option<Setting> {
        let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = &*change;
        let previous = self.node.state().settings().iter().find(|other| other.has_same_subject(setting)).cloned();
        let exposes_names = !self.unprotected_names(change).is_empty();
        match (change, &previous) {
            (
                ChangeSetting::Remove(Setting::RedisDatabase { namespace, .. }),
                Some(Setting::RedisDatabase { namespace: current, .. }),
            ) if namespace.is_empty() => namespace.clone_from(current),
            // Always the current time: the state machine may set its wall clock from it (M115).
            (ChangeSetting::Set(Setting::Tracked(pattern)), _) => {
                pattern.since_unix_ms = self.node.unix_ms();
                pattern.without_metrics |= exposes_names;
            }
            _ => {}
        }
        previous
    }

    /// Checks for lock delays at the format levels at which `apply` does not.
    fn check_unmap(&self, client: &ClientContext, database: u32, namespace: &str) -> CallResult<()> {
        let state = self.node.state();
        if state.level() < LEVEL_UNMAP_LOCK_DELAYS && state.redis_namespace(database) == Some(namespace) {
            client.check_role(&state, Role::Admin, ALL_NAMESPACES)?;
            state.check_no_lock_delay(database, namespace)?;
        }
        Ok(())
    }

    /// Rejects an unknown name. Checks the client's role first, so that only admins can find out which names exist.
    fn check_principal_name(&self, client: &ClientContext, name: &str) -> CallResult<()> {
        let state = self.node.state();
        client.check_role(&state, Role::Admin, ALL_NAMESPACES)?;
        if state.access_entries().any(|entry| entry.name == name) {
            return Ok(());
        }
        Err(CallError::invalid(
            "principal",
            format!("{name:?} does not exist: `leasehold access ls` lists the principals"),
        ))
    }
}
