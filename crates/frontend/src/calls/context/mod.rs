//! What all calls share.

mod anonymous_clients;
mod authorization;
mod call_metrics;
mod node_health;
mod owner_overrides;
pub(super) mod peer_queries;
mod quotas;
mod read_barrier;
mod redaction;
mod submit;
mod time;

pub(super) use self::anonymous_clients::check_caught_up;
pub(super) use self::authorization::ALL_NAMESPACES;
pub(crate) use self::call_metrics::CallTimer;
pub(crate) use self::node_health::{HealthMonitor, NodeHealth};
pub(super) use self::peer_queries::{PASSWORDLESS, REDIS_ASSIGNMENTS};
pub(super) use self::quotas::Quotas;
pub(super) use self::read_barrier::applied_index;
pub(crate) use self::read_barrier::state_lag_ms;
pub(super) use self::redaction::{redact_lease_ids, redact_lock};
pub(super) use self::submit::{Submit, SubmitReply, SubmitResult};
pub(super) use self::time::POLL_TIMEOUT_MAX;
pub(crate) use self::time::{CallTiming, uncapped_deadline};
