//! The inputs of an evaluation other than its keys.

use crate::{Budget, CommandRejection, effect::CommandResult};

const NO_CLOCK: &str = "no_clock";

#[derive(Debug, Clone, Copy, Default)]
pub struct Environment {
    /// Shared by all scripts of a transaction.
    pub budget: Budget,
    /// The connection's database.
    pub database: i32,
    /// The Unix time at which the command arrived. Few commands need it, so the caller supplies it only after a
    /// rejection for which [`Self::lacked_clock`] is true.
    pub arrival_unix_ms: Option<i64>,
}

impl Environment {
    /// Added to a TTL that is computed from a Unix time, because the node's clock may be ahead of the client's.
    pub const CLOCK_MARGIN_MS: i64 = 2_000;

    #[must_use]
    pub fn lacked_clock(rejection: &CommandRejection) -> bool {
        rejection.kind == NO_CLOCK
    }

    /// Converts a Unix time to a positive TTL. For a past time, Redis reports success and deletes the key, so a client
    /// with a slow clock would rely on a lock that it does not hold.
    pub(crate) fn ttl_until(&self, unix_ms: i64) -> CommandResult<i64> {
        let missing = || CommandRejection::new(NO_CLOCK, "the wall clock was not read");
        let ttl_ms =
            unix_ms.saturating_sub(self.arrival_unix_ms.ok_or_else(missing)?).saturating_add(Self::CLOCK_MARGIN_MS);
        if ttl_ms > 0 {
            return Ok(ttl_ms);
        }
        let message = "the lock would expire in the past: check the clocks of the client and the node, or set a TTL";
        Err(CommandRejection::new("clock_skew", message))
    }
}
