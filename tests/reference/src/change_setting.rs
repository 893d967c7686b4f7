//! `ChangeSetting`: Redis databases, tracked patterns and rate limits (M112). See also `semaphores`.

use leasehold_state_machine::{
    ACCESS_NAME_BYTES_MAX, ChangeSetting, LEVEL_DAPR_APP_IDS, LEVEL_METRICS_KEY, LEVEL_SETTINGS, LEVEL_STORED_LIMITS,
    LEVEL_UNMAP_LOCK_DELAYS, NAMESPACE_BYTES_MAX, Outcome, Setting,
};

use crate::validate::{InvalidFields, is_invalid_text};
use crate::{Model, invalid_field, limit_reached};

/// Returns the format level that introduced a setting.
pub(crate) fn level_of(setting: &Setting) -> u32 {
    match setting {
        Setting::MetricsKey(_) => LEVEL_METRICS_KEY,
        Setting::DaprAppIdRequired => LEVEL_DAPR_APP_IDS,
        Setting::Semaphore { .. } => LEVEL_STORED_LIMITS,
        Setting::RedisDatabase { .. } | Setting::Tracked(_) | Setting::RateLimit { .. } => LEVEL_SETTINGS,
    }
}

impl Model {
    /// Returns all settings, sorted.
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let databases = self.redis_databases.clone().into_iter();
        let rate_limits = self.rate_limits.clone().into_iter();
        databases
            .map(|(database, namespace)| Setting::RedisDatabase { database, namespace })
            .chain(self.tracking.patterns.values().cloned().map(Setting::Tracked))
            .chain(rate_limits.map(|(principal, per_second)| Setting::RateLimit { principal, per_second }))
            .chain(self.metrics_key.map(Setting::MetricsKey))
            .chain(self.is_dapr_app_id_required.then_some(Setting::DaprAppIdRequired))
            .chain(self.semaphores.clone().into_iter().filter_map(|((namespace, name), semaphore)| {
                Some(Setting::Semaphore { namespace, name, limit: semaphore.limit? })
            }))
            .collect()
    }

    /// Returns a principal's limit on new acquires per second.
    #[must_use]
    pub fn rate_limit(&self, principal: &str) -> Option<u32> {
        self.rate_limits.get(principal).copied()
    }

    /// Returns the namespace that a Redis database maps to.
    #[must_use]
    pub fn redis_namespace(&self, database: u32) -> Option<&str> {
        self.redis_databases.get(&database).map(String::as_str)
    }

    pub(crate) fn change_setting(&mut self, change: &ChangeSetting) -> Outcome {
        if let ChangeSetting::Set(Setting::Tracked(pattern)) | ChangeSetting::Remove(Setting::Tracked(pattern)) = change
            && self.is_sender_namespace_admin()
            && self.is_covered_by_cluster_admin(pattern)
        {
            return invalid_field("pattern");
        }
        match change {
            ChangeSetting::Set(Setting::RedisDatabase { database, namespace }) => {
                let mut fields = InvalidFields::default();
                fields.add_if(!(1..=255).contains(database), "database");
                fields.add_if(is_invalid_text(namespace, NAMESPACE_BYTES_MAX), "namespace");
                fields.add_if(self.redis_namespace(*database).is_some_and(|mapped| mapped != namespace), "database");
                if let Some(rejection) = self.reject_invalid_fields(&fields) {
                    return rejection;
                }
                self.redis_databases.insert(*database, namespace.clone());
            }
            ChangeSetting::Remove(Setting::RedisDatabase { database, namespace }) => {
                if self.redis_namespace(*database) == Some(namespace) {
                    let is_delayed = self.tables.lock_delays.keys().any(|lock| lock.0 == *namespace);
                    if self.tables.lease_count_in(namespace) > 0
                        || (is_delayed && self.level >= LEVEL_UNMAP_LOCK_DELAYS)
                    {
                        return invalid_field("database");
                    }
                    self.redis_databases.remove(database);
                }
            }
            ChangeSetting::Set(Setting::Tracked(pattern)) => return self.track(pattern),
            ChangeSetting::Remove(Setting::Tracked(pattern)) => self.untrack(pattern),
            ChangeSetting::Set(Setting::RateLimit { principal, per_second }) => {
                let mut fields = InvalidFields::default();
                fields.add_if(is_invalid_text(principal, ACCESS_NAME_BYTES_MAX), "principal");
                fields.add_if(*per_second == 0, "per_second");
                if let Some(rejection) = self.reject_invalid_fields(&fields) {
                    return rejection;
                }
                if self.rate_limit(principal).is_none() && self.rate_limits.len() >= 256 {
                    return limit_reached("rate_limits_max", 256);
                }
                self.rate_limits.insert(principal.clone(), *per_second);
            }
            ChangeSetting::Remove(Setting::RateLimit { principal, .. }) => {
                self.rate_limits.remove(principal);
            }
            ChangeSetting::Set(Setting::Semaphore { namespace, name, limit }) => {
                return self.set_stored_limit((namespace.clone(), name.clone()), limit);
            }
            ChangeSetting::Remove(Setting::Semaphore { namespace, name, .. }) => {
                return self.unset_stored_limit((namespace.clone(), name.clone()));
            }
            ChangeSetting::Set(Setting::MetricsKey(key)) => self.metrics_key = self.metrics_key.or(Some(*key)),
            ChangeSetting::Remove(Setting::MetricsKey(_)) => self.metrics_key = None,
            ChangeSetting::Set(Setting::DaprAppIdRequired) => self.is_dapr_app_id_required = true,
            ChangeSetting::Remove(Setting::DaprAppIdRequired) => self.is_dapr_app_id_required = false,
        }
        Outcome::Done
    }
}
