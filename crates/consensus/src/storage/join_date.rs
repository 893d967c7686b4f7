//! Encodes the join date in the incarnation, the random number that identifies a data directory.
//!
//! A joining node overwrites the low bits of its incarnation with the current hour. The membership records each
//! member's incarnation, so the date on which a data directory was replaced can be reported without an extra field.

use std::time::Duration;

use jiff::Timestamp;

/// Number of low bits of the incarnation that hold the hour. The Raft id is derived from the remaining bits.
const HOUR_BITS: u32 = 22;
const SECONDS_PER_HOUR: u64 = 60 * 60;
/// Roughly the start of 2026, in hours since the Unix epoch. No incarnation contains an earlier date.
const EARLIEST_HOUR: u64 = 56 * 365 * 24;

/// Returns `incarnation` with its low bits set to the hour of the Unix time `now`.
pub(crate) fn embed_date(incarnation: u64, now: Duration) -> u64 {
    let hour = (now.as_secs() / SECONDS_PER_HOUR) & ((1 << HOUR_BITS) - 1);
    incarnation >> HOUR_BITS << HOUR_BITS | hour
}

/// Returns the date on which the node joined, or `None` if the incarnation contains no plausible date.
pub(crate) fn extract_date(incarnation: u64, now: Duration) -> Option<String> {
    let hour = incarnation & ((1 << HOUR_BITS) - 1);
    let timestamp = Timestamp::from_second((hour * SECONDS_PER_HOUR).cast_signed()).ok()?;
    let is_plausible = (EARLIEST_HOUR..=now.as_secs() / SECONDS_PER_HOUR + 24).contains(&hour);
    is_plausible.then(|| timestamp.strftime("%Y-%m-%d").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::RaftId;

    #[test]
    fn incarnation_encodes_join_date() {
        let at = Duration::from_secs(1_800_000_000);
        let random = 0xfedc_ba98_7654_3210;
        let incarnation = embed_date(random, at);
        assert_eq!(extract_date(incarnation, at).as_deref(), Some("2027-01-15"));
        assert_eq!(
            RaftId::for_joining_node(3, incarnation),
            RaftId::for_joining_node(3, random),
            "the id is unchanged"
        );
    }

    #[test]
    fn incarnation_with_implausible_date_returns_none() {
        let now = Duration::from_secs(1_800_000_000);
        let later = embed_date(7, now + Duration::from_secs(48 * SECONDS_PER_HOUR));
        assert_eq!((extract_date(0, now), extract_date(u64::MAX, now), extract_date(later, now)), (None, None, None));
    }
}
