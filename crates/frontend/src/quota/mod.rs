//! Building blocks for quotas: rate limiters that delay (`rate_limiter`) or reject (`principal_rates`), fair sharing of
//! a limit among principals (`shares`), and the memory of connections and calls (`call_memory`).

mod call_memory;
mod principal_rates;
mod rate_limiter;
mod shares;

pub(crate) use self::call_memory::{CallMemory, CountedBytes, WaitNeed, connections_max};
pub(crate) use self::principal_rates::PrincipalRates;
pub(crate) use self::rate_limiter::{RateLimiter, Reservation};
pub(crate) use self::shares::{FairShares, SharePermit};
