//! What programs use: the client, its builders and guards, sessions, elections and watches.
//!
//! The types here are thin, and `lib.rs` exports them. This folder may use all others, and none of them uses it.

pub(crate) mod access;
pub(crate) mod builder;
mod calls;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod convert;
pub(crate) mod election;
pub(crate) mod guard;
pub(crate) mod history;
pub(crate) mod lock_set_builder;
pub(crate) mod multi_guard;
pub(crate) mod observe;
pub(crate) mod raw;
pub(crate) mod reentrant;
pub(crate) mod session;
pub(crate) mod session_builder;
pub(crate) mod watch;
