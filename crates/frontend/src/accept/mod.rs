//! Connections of clients: how many there may be, how many calls each may have open, and what an unauthenticated one
//! may consume.

pub(crate) mod call_limits;
pub(crate) mod connections;
pub(crate) mod endless;
pub(crate) mod gate;
pub(crate) mod header_deadline;
pub(crate) mod meter;
pub(crate) mod rejections;
pub(crate) mod slots;
