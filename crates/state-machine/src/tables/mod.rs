//! The replicated tables.

pub(crate) mod all;
pub(crate) mod clients;
pub(crate) mod deadlines;
pub(crate) mod keys;
pub(crate) mod lease_ends;
pub(crate) mod ledger;
pub(crate) mod load;
pub(crate) mod lock_delays;
pub(crate) mod locks;
pub(crate) mod losses;
pub(crate) mod own_limits;
pub(crate) mod owners;
pub(crate) mod queue;
pub(crate) mod rebuild;
pub(crate) mod released_tokens;
pub(crate) mod releases;
pub(crate) mod requests;
pub(crate) mod rows;
pub(crate) mod settling;
pub(crate) mod stored;
