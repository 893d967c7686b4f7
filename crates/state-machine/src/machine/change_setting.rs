//! Changes and reads replicated settings (RULES.md, M112).

use super::state::StateMachine;
use crate::validate::{self, invalid_field};
use crate::{ChangeSetting, Outcome, REDIS_DATABASE_MAX, Rejection, Setting};

impl StateMachine {
    pub(super) fn change_setting(&mut self, change: &ChangeSetting) -> Result<Outcome, Rejection> {
        match change {
            ChangeSetting::Set(setting) => self.add_setting(setting)?,
            ChangeSetting::Remove(setting) => self.remove_setting(setting)?,
        }
        Ok(Outcome::Done)
    }

    pub(super) fn add_setting(&mut self, setting: &Setting) -> Result<(), Rejection> {
        let Err(position) = self.settings().binary_search(setting) else { return Ok(()) };
        let Setting::RedisDatabase { database, namespace } = setting;
        validate::check_namespace(namespace)?;
        if !(1..=REDIS_DATABASE_MAX).contains(database) {
            return Err(invalid_field("database", format!("{database} is not between 1 and {REDIS_DATABASE_MAX}")));
        }
        if let Some(current) = self.redis_namespace(*database) {
            return Err(invalid_field("database", format!("{database} is mapped to {current:?}: unmap it first")));
        }
        self.tables.header_mut().settings.insert(position, setting.clone());
        Ok(())
    }

    fn remove_setting(&mut self, setting: &Setting) -> Result<(), Rejection> {
        let Ok(position) = self.settings().binary_search(setting) else { return Ok(()) };
        // Under a new mapping, a second client could acquire a key that is still held in the old namespace.
        let Setting::RedisDatabase { database, namespace } = setting;
        if self.tables.lease_count_in(namespace) > 0 {
            let problem = format!("{database} is mapped to {namespace:?}, which has leases: stop its clients first");
            return Err(invalid_field("database", problem));
        }
        self.tables.header_mut().settings.remove(position);
        Ok(())
    }

    /// Returns all settings, sorted.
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
