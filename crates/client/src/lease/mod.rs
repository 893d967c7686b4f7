//! The leases and sessions that the client renews, the grants under them, and their release.
//!
//! This module determines when a lock counts as lost. It does not acquire locks. It may depend on `wire` and the small
//! top-level modules.

pub(crate) mod background_releases;
pub(crate) mod client_core;
pub(crate) mod guard_core;
pub(crate) mod held_grants;
pub(crate) mod held_lease;
pub(crate) mod in_flight_releases;
pub(crate) mod inner;
pub(crate) mod renewer;
pub(crate) mod reporting;
pub(crate) mod session;
pub(crate) mod shutdown_gate;
pub(crate) mod task_locks;
