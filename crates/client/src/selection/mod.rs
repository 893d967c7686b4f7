//! Decides which node the client uses. All clients share these rules, which `tests/vectors/selection/README.md`
//! specifies. This module has no sockets, tasks or clocks: the caller passes in the time and the events.

pub(crate) mod constants;
pub(crate) mod liveness;
pub(crate) mod pool;
#[cfg(test)]
mod tests;
pub(crate) mod verdict;
