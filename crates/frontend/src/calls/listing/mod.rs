//! What listings share: their namespaces, their pages, and the search for contended locks.

mod contended;
pub(super) mod pages;
mod scope;

pub(super) use self::scope::ListScope;
