//! Serialization of the state machine's types; no other module encodes them. The format is a version byte followed by
//! bincode. Decoding reads a bounded number of bytes and rejects trailing data.
//!
//! An entry that cannot be decoded would stop every node, so the leader decodes forwarded commands before proposing
//! them. FORMAT.md describes the layout of all stored data.

mod batch;
mod exit_status;
mod grant_records;
mod outcome;
pub(crate) mod tail;
mod value;

pub use batch::*;
pub use exit_status::exit_status_level;
pub use grant_records::GrantRecords;
pub use outcome::*;
pub use value::*;
