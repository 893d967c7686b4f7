//! Converts the replicated settings to protobuf messages.

use leasehold_proto::v1;
use leasehold_proto::v1::setting::Kind;
use leasehold_state_machine::{Setting, TrackedPattern};

/// Returns `None` for a setting that only nodes use.
pub(crate) fn setting(setting: &Setting) -> Option<v1::Setting> {
    let kind = match setting.clone() {
        Setting::RedisDatabase { database, namespace } => {
            Kind::RedisDatabase(v1::RedisDatabase { database, namespace })
        }
        Setting::Tracked(pattern) => Kind::Tracked(tracked_pattern(&pattern)),
        Setting::RateLimit { principal, per_second } => Kind::RateLimit(v1::RateLimit { principal, per_second }),
        Setting::Semaphore { namespace, name, limit } => {
            let exclude = limit.excluded.into_iter().collect();
            Kind::Semaphore(v1::Semaphore { namespace, name, limit: Some(limit.slot_count), exclude })
        }
        Setting::MetricsKey(_) | Setting::DaprAppIdRequired => return None,
    };
    Some(v1::Setting { kind: Some(kind) })
}

pub(crate) fn tracked_pattern(tracked: &TrackedPattern) -> v1::TrackedPattern {
    v1::TrackedPattern {
        namespace: tracked.namespace.clone(),
        pattern: tracked.pattern.clone(),
        since_unix_ms: tracked.since_unix_ms,
        expect_every_ms: tracked.expect_every_ms,
        held_max_ms: tracked.held_max_ms,
        wait_max_ms: tracked.wait_max_ms,
        without_metrics: tracked.without_metrics,
    }
}
