//! The lock semantics. This code reads the state directly but modifies it only through the methods of `Tables`.
//!
//! `apply` is the entry point, and each command has its own file. There are no call cycles between files.

mod access;
mod acquire;
mod apply;
mod authorization;
mod bootstrap;
mod bounds;
mod cancel;
mod change_setting;
mod claim;
mod close_lease;
mod confidential_names;
mod contention;
mod convert;
mod deadlock;
mod dedup;
mod deferrable;
mod delegated_tracking;
mod denials;
mod enqueue;
mod expiry;
mod force_release;
mod foreign_grants;
mod grant;
mod grant_lookup;
mod grant_waiters;
mod history;
mod hold;
mod longest_lease;
mod min_hold;
mod open_session;
mod pattern_states;
mod persist;
mod principal_grants;
mod raise_counters;
mod redis_moves;
mod rejections;
mod release;
mod renew;
mod set_value;
mod settings;
mod state;
mod termination;
mod tracking;
mod try_lock_precheck;
mod update_grant;
mod usage;
mod views;

pub use apply::ApplyEffects;
pub use bounds::Bounds;
pub use foreign_grants::ForeignGrant;
pub use longest_lease::LongestLeaseScan;
pub use persist::{Changes, RowChange, UnsortedChanges};
pub use state::StateMachine;
