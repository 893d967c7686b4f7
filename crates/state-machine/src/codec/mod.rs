//! The only module that turns our types into bytes. It writes a version byte, then bincode. It reads at most a bounded
//! number of bytes, and refuses any that are left over.
//!
//! An entry that cannot be decoded would stop every node. So the leader decodes the commands that followers forward
//! before it proposes them. FORMAT.md has the layout of everything that is stored.

mod batch;
pub(crate) mod tail;
mod value;

pub use batch::*;
pub use value::*;
