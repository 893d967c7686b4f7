//! What the client holds: leases and sessions that it keeps alive, the grants under them, and how it gives them back.
//!
//! This folder decides when something counts as lost. It does not ask for locks. It may use `wire` and the small
//! modules next to the folders.

pub(crate) mod background_releases;
pub(crate) mod client_core;
pub(crate) mod guard_core;
pub(crate) mod held_grants;
pub(crate) mod held_lease;
pub(crate) mod in_flight_releases;
pub(crate) mod inner;
pub(crate) mod renewer;
pub(crate) mod session;
pub(crate) mod shutdown_gate;
