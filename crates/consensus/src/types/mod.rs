//! IDs, errors, time, and the type parameters of openraft.

pub(crate) mod audit;
pub mod build_id;
pub mod clock;
mod errors;
pub(crate) mod histogram;
mod ids;
mod raft_types;
pub(crate) mod read_pacer;
pub(crate) mod redis_addresses;
pub mod runtime;
pub(crate) mod term;
pub(crate) mod timing;

pub use errors::*;
pub use ids::*;
pub use raft_types::*;
pub(crate) use term::Term;
