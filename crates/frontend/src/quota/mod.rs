//! The mechanisms behind quotas: a rate limiter (`pace`), and fair shares of a limit among principals (`shares`).

mod rate_limiter;
mod shares;

pub(crate) use self::rate_limiter::{RateLimiter, Reservation};
pub(crate) use self::shares::{FairShares, SharePermit};
