//! `ChangeSetting`, which maps Redis databases to namespaces (M112).

use leasehold_state_machine::{ChangeSetting, NAMESPACE_BYTES_MAX, Outcome, Setting};

use crate::validate::{InvalidFields, is_invalid_text};
use crate::{Model, invalid_field};

impl Model {
    /// Returns all settings, ordered by database.
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let databases = self.redis_databases.clone().into_iter();
        databases.map(|(database, namespace)| Setting::RedisDatabase { database, namespace }).collect()
    }

    /// Returns the namespace that a Redis database maps to.
    #[must_use]
    pub fn redis_namespace(&self, database: u32) -> Option<&str> {
        self.redis_databases.get(&database).map(String::as_str)
    }

    pub(crate) fn change_setting(&mut self, change: &ChangeSetting) -> Outcome {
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
                    if self.tables.lease_count_in(namespace) > 0 {
                        return invalid_field("database");
                    }
                    self.redis_databases.remove(database);
                }
            }
        }
        Outcome::Done
    }
}
