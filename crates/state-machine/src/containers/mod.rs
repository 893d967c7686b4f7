//! Containers that know nothing of locks.

pub(crate) mod interner;
pub(crate) mod slots;
pub(crate) mod small_map;
pub(crate) mod table;
pub(crate) mod token_list;
