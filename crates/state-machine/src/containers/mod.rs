//! General-purpose containers, independent of the locking logic.

pub(crate) mod interner;
pub(crate) mod slab;
pub(crate) mod small_map;
pub(crate) mod table;
pub(crate) mod token_list;
