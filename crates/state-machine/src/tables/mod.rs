//! The replicated state: the stored rows and the indexes derived from them.
//!
//! The fields of [`schema::Tables`] are private to this module. The `machine` module gets only shared references, so a
//! row can change only through a method here, which records the change in the tracker and updates the indexes.

pub(crate) mod access;
mod bitmap;
pub(crate) mod change_tracker;
mod clients;
pub(crate) mod deadlines;
pub(crate) mod details;
mod due_items;
mod end_records;
mod grants;
pub(crate) mod keys;
mod latches;
mod lease_ends;
mod leases;
pub(crate) mod limit_overrides;
mod lock_delays;
pub(crate) mod locks;
mod loss_records;
pub(crate) mod occupancy;
pub(crate) mod owners;
pub(crate) mod permit_slots;
pub(crate) mod queue;
mod rebuild;
mod requests;
pub(crate) mod reservations;
mod restore;
mod restore_error;
pub(crate) mod rows;
pub(crate) mod schema;
pub(crate) mod semaphores;
mod settings;
mod state_hash;
mod stored_rows;
pub(crate) mod tracked_locks;
mod waiters;

pub use keys::HEADER_KEY;
pub(crate) use keys::{ROWS_PER_PAGE, page_position};
pub(crate) use restore::HashVerifier;
pub use restore::{StateHeader, decode_header};
pub use restore_error::RestoreError;
pub use rows::HOLD_ACTOR_SCOPE;
