//! Estimates when the holders of a lock last renewed their leases, which shows whether they are alive.

use std::cmp::Reverse;

use leasehold_client::Holder;
use leasehold_command_io::output::{format_age_ms, sanitize};

const HOLDERS_MAX: usize = 10;

/// Returns one line for each holder whose last renewal is known, starting with the oldest renewal.
pub(super) fn describe_holders(holders: &[Holder]) -> Vec<String> {
    // More than the TTL is left after a renewal with a shorter TTL, whose time is then unknown.
    let mut estimates: Vec<_> =
        holders.iter().filter_map(|holder| Some((holder.ttl_ms.checked_sub(holder.left_ms)?, holder))).collect();
    estimates.sort_by_key(|(age_ms, ..)| Reverse(*age_ms));
    let shown = estimates.iter().take(HOLDERS_MAX);
    let mut lines: Vec<_> = shown.map(|(age_ms, holder)| describe(holder, *age_ms)).collect();
    if estimates.len() > HOLDERS_MAX {
        lines.push(format!("holders with newer renewals: {}", estimates.len() - HOLDERS_MAX));
    }
    lines
}

/// Clients renew at least three times per TTL, so a lease in its last third has missed a renewal.
fn describe(holder: &Holder, age_ms: u64) -> String {
    let owner = sanitize(&holder.owner);
    let [age, ttl, left] = [age_ms, holder.ttl_ms, holder.left_ms].map(format_age_ms);
    if !holder.renewed {
        format!("{owner} has never renewed its lease (TTL {ttl}), which expires in {left}")
    } else if holder.left_ms <= holder.ttl_ms / 3 {
        format!(
            "{owner} last renewed its lease about {age} ago (TTL {ttl}) and seems to have stopped: it expires in {left}"
        )
    } else {
        format!("{owner} last renewed its lease about {age} ago (TTL {ttl})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes holders whose leases have a TTL of 30 s, and these remaining times.
    fn lines(left_secs: impl IntoIterator<Item = u64>, renewed: bool) -> Vec<String> {
        let holder = |(token, left_secs): (u64, u64)| {
            let (owner, left_ms) = (format!("pod-{token}"), left_secs * 1_000);
            Holder { token, owner, ttl_ms: 30_000, left_ms, renewed, ..Holder::default() }
        };
        describe_holders(&(1..).zip(left_secs).map(holder).collect::<Vec<_>>())
    }

    #[test]
    fn last_renewal_is_ttl_minus_time_left() {
        assert_eq!(lines([27], true), ["pod-1 last renewed its lease about 3s ago (TTL 30s)"]);
        assert!(lines([4], true)[0].ends_with("26s ago (TTL 30s) and seems to have stopped: it expires in 4s"));
        assert_eq!(lines([27], false), ["pod-1 has never renewed its lease (TTL 30s), which expires in 27s"]);
        assert_eq!(lines([31], true), [""; 0]);
    }

    #[test]
    fn oldest_renewals_of_many_holders_are_listed() {
        let lines = lines((11..=22).rev(), true);
        assert!(lines[0].starts_with("pod-12 last renewed its lease about 19s ago"), "{lines:?}");
        assert_eq!(lines[HOLDERS_MAX..], ["holders with newer renewals: 2"]);
    }
}
