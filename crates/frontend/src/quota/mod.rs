//! The mechanisms behind quotas: a rate limiter (`pace`), and fair shares of a limit among principals (`shares`).

mod pace;
mod shares;

pub(crate) use self::pace::{Pace, Reservation};
pub(crate) use self::shares::{Share, Shares};
