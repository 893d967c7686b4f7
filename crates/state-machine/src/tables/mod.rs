//! The replicated tables: the stored rows, and the indexes derived from them.
//!
//! The fields of [`all::Tables`] are private to this folder. The rules get shared references to them, so a row can change
//! only through a method here, which tells the ledger how the row was and updates the indexes.

pub(crate) mod access;
pub(crate) mod all;
mod bit_rows;
mod clients;
pub(crate) mod deadlines;
pub(crate) mod details;
mod due;
mod ends;
mod grants;
pub(crate) mod keys;
mod lease_ends;
mod leases;
pub(crate) mod ledger;
pub(crate) mod load;
mod lock_delays;
mod locks;
mod losses;
pub(crate) mod own_limits;
pub(crate) mod owners;
pub(crate) mod queue;
mod rebuild;
mod requests;
mod restore;
mod restore_error;
pub(crate) mod rows;
mod settings;
mod settling;
mod stored;
mod waiters;

pub use keys::HEADER_KEY;
pub(crate) use keys::{GROUP_ROWS, row_group};
pub(crate) use restore::RowsCheck;
pub use restore::{StateHead, decode_head};
pub use restore_error::RestoreError;
pub use rows::ACROSS_HOLDS;
