//! Estimates when the holders of a lock last renewed their leases, which shows whether they are alive.

use std::cmp::Reverse;
use std::time::Duration;

use futures_util::future::select_ok;
use leasehold_cli_support::output::{format_age_ms, sanitize};
use leasehold_client::{Client, ClientOptions, Holder, HolderLease, holder_leases};

/// The estimate is optional, so a node that hangs must not delay the command for long.
const TIMEOUT: Duration = Duration::from_secs(3);
const HOLDERS_MAX: usize = 10;

/// Returns one line for each holder, or none if no node reports the leases in time, as with older nodes.
pub(super) async fn describe_holders(client: &Client, name: &str, holders: &[Holder]) -> Vec<String> {
    if holders.is_empty() {
        return Vec::new();
    }
    let query = |address| {
        let options = ClientOptions { endpoints: vec![address], ..client.options().clone() }.without_discovery();
        Box::pin(async move { holder_leases(&options, name).await })
    };
    match tokio::time::timeout(TIMEOUT, select_ok(client.known_endpoints().into_iter().map(query))).await {
        Ok(Ok((leases, _))) => describe_leases(holders, &leases),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Starts with the oldest renewal.
fn describe_leases(holders: &[Holder], leases: &[HolderLease]) -> Vec<String> {
    let estimate = |lease| {
        let &HolderLease { token, ttl_ms, left_ms, .. } = lease;
        // More than the TTL is left after a renewal with a shorter TTL, whose time is then unknown.
        Some((ttl_ms.checked_sub(left_ms)?, holders.iter().find(|holder| holder.token == token)?, lease))
    };
    let mut estimates: Vec<_> = leases.iter().filter_map(estimate).collect();
    estimates.sort_by_key(|(age_ms, ..)| Reverse(*age_ms));
    let shown = estimates.iter().take(HOLDERS_MAX);
    let mut lines: Vec<_> = shown.map(|(age_ms, holder, lease)| describe(holder, lease, *age_ms)).collect();
    if estimates.len() > HOLDERS_MAX {
        lines.push(format!("holders with newer renewals: {}", estimates.len() - HOLDERS_MAX));
    }
    lines
}

/// Clients renew at least three times per TTL, so a lease in its last third has missed a renewal.
fn describe(holder: &Holder, lease: &HolderLease, age_ms: u64) -> String {
    let owner = sanitize(&holder.owner);
    let [age, ttl, left] = [age_ms, lease.ttl_ms, lease.left_ms].map(format_age_ms);
    if !lease.renewed {
        format!("{owner} has never renewed its lease (TTL {ttl}), which expires in {left}")
    } else if lease.left_ms <= lease.ttl_ms / 3 {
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
        let pair = |(token, left_secs): (u64, u64)| {
            let holder = Holder { token, owner: format!("pod-{token}"), ..Holder::default() };
            (holder, HolderLease { token, ttl_ms: 30_000, left_ms: left_secs * 1_000, renewed })
        };
        let (holders, leases): (Vec<_>, Vec<_>) = (1..).zip(left_secs).map(pair).unzip();
        describe_leases(&holders, &leases)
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
