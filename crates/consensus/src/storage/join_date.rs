//! The date in the name of a data folder.
//!
//! A folder that joins notes the hour in its incarnation. The membership records that for as long as the folder
//! belongs to the cluster. So whoever finds the folder in the place of another one can tell since when, without a
//! field of its own for it.

use std::time::{Duration, UNIX_EPOCH};

/// The low bits of an incarnation. The id of the folder is made of the others.
const HOUR_BITS: u32 = 22;
const SECONDS_PER_HOUR: u64 = 60 * 60;
/// 2026, in hours since 1970. No folder noted its date before.
const EARLIEST_HOUR: u64 = 56 * 365 * 24;

/// The same incarnation with the hour of `now`, a time since 1970.
pub(crate) fn with_date(incarnation: u64, now: Duration) -> u64 {
    let hour = (now.as_secs() / SECONDS_PER_HOUR) & ((1 << HOUR_BITS) - 1);
    incarnation >> HOUR_BITS << HOUR_BITS | hour
}

/// The day on which the folder joined. None if its incarnation tells no time that can be true at `now`.
pub(crate) fn date_of(incarnation: u64, now: Duration) -> Option<String> {
    let hour = incarnation & ((1 << HOUR_BITS) - 1);
    let text = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(hour * SECONDS_PER_HOUR)).to_string();
    let is_plausible = (EARLIEST_HOUR..=now.as_secs() / SECONDS_PER_HOUR + 24).contains(&hour);
    text.split('T').next().filter(|_| is_plausible).map(ToOwned::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::joined_id;

    #[test]
    fn incarnation_encodes_join_date() {
        let at = Duration::from_secs(1_800_000_000);
        let random = 0xfedc_ba98_7654_3210;
        let incarnation = with_date(random, at);
        assert_eq!(date_of(incarnation, at).as_deref(), Some("2027-01-15"));
        assert_eq!(joined_id(3, incarnation), joined_id(3, random), "its id stays the same");
    }

    #[test]
    fn incarnation_with_implausible_date_returns_none() {
        let now = Duration::from_secs(1_800_000_000);
        let later = with_date(7, now + Duration::from_secs(48 * SECONDS_PER_HOUR));
        assert_eq!((date_of(0, now), date_of(u64::MAX, now), date_of(later, now)), (None, None, None));
    }
}
