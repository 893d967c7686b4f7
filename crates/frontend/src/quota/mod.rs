//! Building blocks for quotas: a rate limiter (`rate_limiter`), and fair sharing of a limit among principals
//! (`shares`).

mod rate_limiter;
mod shares;

pub(crate) use self::rate_limiter::{RateLimiter, Reservation};
pub(crate) use self::shares::{FairShares, SharePermit};
