//! The rules of locks. They read the tables, and change them only through the methods of `Tables`.
//!
//! `apply` is the entry point, and each command has a file of its own. No file calls into one that calls back.

mod access;
mod acquire;
mod apply;
mod awaited;
mod bounds;
mod busy;
mod callers;
mod cancel;
mod claim;
mod close_lease;
mod convert;
mod deadlock;
mod denials;
mod ending;
mod expiry;
mod force_release;
mod founding;
mod grant;
mod hand_over;
mod hold;
mod longest_lease;
mod named;
mod open_session;
mod persist;
mod principal_grants;
mod raise_counters;
mod refusals;
mod release;
mod remember;
mod renew;
mod set_value;
mod settings;
mod state;
mod urgency;
mod usage;
mod views;
mod waiting;

pub use apply::Effects;
pub use bounds::Bounds;
pub use longest_lease::LongestLease;
pub use persist::{Changes, RowChange, Taken};
pub use state::StateMachine;
