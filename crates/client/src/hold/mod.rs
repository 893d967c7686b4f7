//! The life of a lock: its acquisition, the lease or session that the client renews for it, its loss and its release.

pub(crate) mod acquire;
pub(crate) mod client_core;
mod closing;
pub(crate) mod guard_core;
pub(crate) mod held_grants;
pub(crate) mod held_lease;
pub(crate) mod inner;
pub(crate) mod pending_releases;
pub(crate) mod renewer;
pub(crate) mod reporting;
mod runtime_end;
pub(crate) mod session;
pub(crate) mod shutdown_gate;
pub(crate) mod task_locks;
