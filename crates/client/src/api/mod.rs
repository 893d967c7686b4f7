//! The public API: the client, its builders and guards, sessions, elections and watches.
//!
//! The types here are thin wrappers, re-exported by `lib.rs`. This module may depend on all others, but `acquire`,
//! `lease` and `wire` must not depend on it.

pub(crate) mod access;
pub(crate) mod activity;
pub(crate) mod builder;
mod calls;
pub(crate) mod cancel;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod convert;
pub(crate) mod detailed_error;
pub(crate) mod election;
pub(crate) mod guard;
pub(crate) mod history;
pub(crate) mod init;
pub(crate) mod lock_set_builder;
pub(crate) mod multi_guard;
pub(crate) mod observe;
pub(crate) mod raw;
pub(crate) mod reentrant;
pub(crate) mod session;
pub(crate) mod session_builder;
mod setters;
pub(crate) mod watch;
