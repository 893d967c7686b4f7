//! Changes and reads replicated settings (RULES.md, M112).

use std::mem::discriminant;

use super::state::StateMachine;
use crate::tables::keys::LockKey;
use crate::validate::{self, invalid_field};
use crate::{
    ACCESS_NAME_BYTES_MAX, ChangeSetting, LEVEL_CONFIDENTIAL_NAMES, LEVEL_UNMAP_LOCK_DELAYS, Outcome, RATE_LIMITS_MAX,
    REDIS_DATABASE_MAX, Rejection, Setting, TRACKED_PATTERNS_MAX,
};

impl StateMachine {
    pub(super) fn change_setting(&mut self, change: &ChangeSetting) -> Result<Outcome, Rejection> {
        match change {
            ChangeSetting::Set(Setting::Semaphore { namespace, name, limit }) => {
                self.set_stored_limit(namespace, name, limit)?
            }
            ChangeSetting::Remove(Setting::Semaphore { namespace, name, .. }) => {
                self.unset_stored_limit(namespace, name)?
            }
            _ => self.change_header_setting(change)?,
        }
        Ok(Outcome::Done)
    }

    fn change_header_setting(&mut self, change: &ChangeSetting) -> Result<(), Rejection> {
        let is_delegated = !self.is_sender_cluster_admin();
        if is_delegated {
            self.check_delegated_change(change)?;
        }
        let exposed = if self.level() >= LEVEL_CONFIDENTIAL_NAMES {
            self.names_exposed_by(change, is_delegated)
        } else {
            Vec::new()
        };
        match change {
            ChangeSetting::Set(setting) => self.add_setting(setting, is_delegated)?,
            ChangeSetting::Remove(setting) => self.remove_setting(setting)?,
        }
        self.keep_confidential(change, &exposed);
        Ok(())
    }

    pub(super) fn add_setting(&mut self, setting: &Setting, is_delegated: bool) -> Result<(), Rejection> {
        let previous = self.settings().iter().find(|other| other.has_same_subject(setting));
        self.check_setting(setting, previous)?;
        if let (Setting::Tracked(pattern), true) = (setting, is_delegated) {
            self.check_tracking_quota(pattern, previous.is_none())?;
        }
        let mut stored = setting.clone();
        match (&mut stored, previous) {
            (Setting::MetricsKey(_), Some(_)) => return Ok(()),
            (Setting::Tracked(new), Some(Setting::Tracked(old))) => new.since_unix_ms = old.since_unix_ms,
            // The leader maintains the wall clock only once it has applied this command.
            (Setting::Tracked(new), _) if self.wall_clock_offset_ms().is_none() => {
                drop(self.set_wall_clock(new.since_unix_ms))
            }
            _ => {}
        }
        let settings = &mut self.tables.header_mut().settings;
        settings.retain(|other| !other.has_same_subject(setting));
        settings.insert(settings.partition_point(|other| *other < stored), stored);
        if let Setting::Tracked(pattern) = setting {
            self.tables.set_delegated(pattern, is_delegated);
            self.start_tracking(pattern);
        }
        Ok(())
    }

    fn check_setting(&self, setting: &Setting, previous: Option<&Setting>) -> Result<(), Rejection> {
        let (limit, max) = match setting {
            Setting::RedisDatabase { database, namespace } => return self.check_redis_database(*database, namespace),
            Setting::Tracked(pattern) => {
                self.check_pattern(pattern)?;
                ("tracked_patterns_max", TRACKED_PATTERNS_MAX)
            }
            Setting::RateLimit { principal, per_second } => {
                validate::check_text("principal", principal, ACCESS_NAME_BYTES_MAX)?;
                if *per_second == 0 {
                    return Err(invalid_field("per_second", "must be at least 1"));
                }
                ("rate_limits_max", RATE_LIMITS_MAX)
            }
            Setting::MetricsKey(_) | Setting::DaprAppIdRequired => return Ok(()),
            Setting::Semaphore { .. } => unreachable!("a semaphore has its own row"),
        };
        let count = self.settings().iter().filter(|other| discriminant(*other) == discriminant(setting)).count();
        if previous.is_none() && count >= max { Err(validate::limit_reached(limit, max as u64)) } else { Ok(()) }
    }

    fn check_redis_database(&self, database: u32, namespace: &str) -> Result<(), Rejection> {
        validate::check_namespace(namespace)?;
        let problem = match self.redis_namespace(database) {
            Some(current) if current != namespace => format!("{database} is mapped to {current:?}: unmap it first"),
            _ if (1..=REDIS_DATABASE_MAX).contains(&database) => return Ok(()),
            _ => format!("{database} is not between 1 and {REDIS_DATABASE_MAX}"),
        };
        Err(invalid_field("database", problem))
    }

    fn remove_setting(&mut self, setting: &Setting) -> Result<(), Rejection> {
        if let Setting::RedisDatabase { database, namespace } = setting {
            if !self.settings().contains(setting) {
                return Ok(());
            }
            // Under a new mapping, a second client could acquire a key that is still held in the old namespace.
            if self.tables.lease_count_in(namespace) > 0 {
                let problem =
                    format!("{database} is mapped to {namespace:?}, which has leases: stop its clients first");
                return Err(invalid_field("database", problem));
            }
            if self.level() >= LEVEL_UNMAP_LOCK_DELAYS {
                self.check_no_lock_delay(*database, namespace)?;
            }
        }
        self.tables.header_mut().settings.retain(|other| !other.has_same_subject(setting));
        if let Setting::Tracked(pattern) = setting {
            self.tables.set_delegated(pattern, false);
            self.stop_tracking(pattern);
        }
        Ok(())
    }

    /// Rejects unmapping a database whose namespace has no leases, but still has a lock delay.
    fn check_no_lock_delay(&self, database: u32, namespace: &str) -> Result<(), Rejection> {
        // Without leases, only a lock delay keeps a lock in use. This avoids a scan of all lock delays.
        let prefix = LockKey::new(namespace, "");
        let is_in_use = !self.tables.locks().first_keys(&prefix, 1).is_empty();
        if is_in_use && self.tables.lease_count_in(namespace) == 0 {
            let problem = format!("{database} is mapped to {namespace:?}, which has a lock delay: retry after it ends");
            return Err(invalid_field("database", problem));
        }
        Ok(())
    }

    /// Returns the number of new acquires per second that each node accepts from a principal, if it is limited.
    #[must_use]
    pub fn rate_limit(&self, name: &str) -> Option<u32> {
        // Only two settings sort after the rate limits, so this is cheap while there are none.
        let sorts_later = |setting: &&Setting| matches!(setting, Setting::MetricsKey(_) | Setting::DaprAppIdRequired);
        let mut limits = self.settings().iter().rev().skip_while(sorts_later).map_while(|setting| match setting {
            Setting::RateLimit { principal, per_second } => Some((principal, *per_second)),
            _ => None,
        });
        limits.find_map(|(principal, per_second)| (principal == name).then_some(per_second))
    }

    /// Returns the key of [`Setting::MetricsKey`], if one is stored.
    #[must_use]
    pub fn metrics_key(&self) -> Option<[u8; 32]> {
        self.settings().iter().rev().find_map(|setting| match setting {
            Setting::MetricsKey(key) => Some(*key),
            _ => None,
        })
    }

    /// Returns whether the cluster has [`Setting::DaprAppIdRequired`].
    #[must_use]
    pub fn is_dapr_app_id_required(&self) -> bool {
        self.settings().iter().rev().any(|setting| *setting == Setting::DaprAppIdRequired)
    }

    /// Returns all settings, including the semaphores, sorted.
    pub fn all_settings(&self) -> impl Iterator<Item = Setting> {
        self.settings().iter().cloned().chain(self.semaphore_settings())
    }

    /// Returns all settings but the semaphores, sorted.
    #[must_use]
    pub fn settings(&self) -> &[Setting] {
        &self.tables.header().settings
    }

    /// Returns the namespace that a Redis database is mapped to.
    #[must_use]
    pub fn redis_namespace(&self, number: u32) -> Option<&str> {
        self.settings().iter().find_map(|setting| match setting {
            Setting::RedisDatabase { database, namespace } if *database == number => Some(namespace.as_str()),
            _ => None,
        })
    }
}
