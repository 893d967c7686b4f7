//! Validates changes to the replicated settings.

use leasehold_proto::v1;
use leasehold_proto::v1::change_setting_request::Change;
use leasehold_state_machine::{
    ACCESS_NAME_BYTES_MAX, ChangeSetting, Setting, StoredLimit, TrackedPattern, validate as rules,
};

use crate::error::{CallError, CallResult};

pub(crate) fn setting_change(message: v1::ChangeSettingRequest) -> CallResult<ChangeSetting> {
    match message.change {
        Some(Change::Set(v1::Setting {
            kind: Some(v1::setting::Kind::Semaphore(v1::Semaphore { limit: None, .. })),
        })) => Err(CallError::invalid("limit", "is required: 0 pauses the semaphore")),
        Some(Change::Set(message)) => setting(message).map(ChangeSetting::Set),
        Some(Change::Remove(message)) => setting(message).map(ChangeSetting::Remove),
        None => Err(CallError::invalid("change", "is required")),
    }
}

fn setting(message: v1::Setting) -> CallResult<Setting> {
    match message.kind {
        Some(v1::setting::Kind::RedisDatabase(v1::RedisDatabase { database, namespace })) => {
            // A removal can omit the namespace. The state machine rejects a new mapping without one.
            let namespace = super::namespace_or_all(namespace)?.unwrap_or_default();
            Ok(Setting::RedisDatabase { database, namespace })
        }
        Some(v1::setting::Kind::Tracked(tracked)) => {
            super::lock_name("pattern", &tracked.pattern)?;
            Ok(Setting::Tracked(TrackedPattern {
                namespace: super::namespace(tracked.namespace)?,
                pattern: tracked.pattern,
                since_unix_ms: 0,
                expect_every_ms: tracked.expect_every_ms,
                held_max_ms: tracked.held_max_ms,
                wait_max_ms: tracked.wait_max_ms,
                without_metrics: tracked.without_metrics,
            }))
        }
        Some(v1::setting::Kind::RateLimit(v1::RateLimit { principal, per_second })) => {
            rules::check_text("principal", &principal, ACCESS_NAME_BYTES_MAX)?;
            Ok(Setting::RateLimit { principal, per_second })
        }
        Some(v1::setting::Kind::Semaphore(v1::Semaphore { namespace, name, limit, exclude })) => {
            super::lock_name("name", &name)?;
            let limit = StoredLimit { slot_count: limit.unwrap_or_default(), excluded: exclude.into_iter().collect() };
            Ok(Setting::Semaphore { namespace: super::namespace(namespace)?, name, limit })
        }
        None => Err(CallError::invalid("kind", "is missing, or requires a newer version of Leasehold on this node")),
    }
}
