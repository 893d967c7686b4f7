//! The client history of a run, which `leasehold_checker` defines, and what the test rigs add to it.

mod journal;

pub use journal::Journal;
pub use leasehold_checker::history::*;

use leasehold_state_machine as logged;

/// Converts a request id from a history to its type in a node's log.
#[must_use]
pub fn logged_request(RequestId { client, counter }: RequestId) -> logged::RequestId {
    logged::RequestId { client, counter }
}

/// Converts a request id from a node's log to its type in a history.
#[must_use]
pub fn observed_request(logged::RequestId { client, counter }: logged::RequestId) -> RequestId {
    RequestId { client, counter }
}

/// Converts a mode from a node's log to its type in a history.
#[must_use]
pub fn observed_mode(mode: logged::Mode) -> Mode {
    match mode {
        logged::Mode::Exclusive => Mode::Exclusive,
        logged::Mode::Shared => Mode::Shared,
        logged::Mode::Permits { permits, limit } => Mode::Permits { permits, limit },
    }
}
