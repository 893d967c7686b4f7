//! Prints the result of an acquire or a convert.

use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure, format_deadlock};
use leasehold_cli::output::{self, Format, print_notice};
use leasehold_client::{Acquired, Acquisition, Client, Deadlock, GrantInfo, HeldInfo, LockInfo, LockSpec};
use leasehold_json::{DeadlockStepJson, GrantJson, HolderJson};
use serde::Serialize;

use super::lock_format::{busy_lock_text, grant_json, lock_mode_text};
use super::wait_reporter::WaitReporter;
use super::{print_result, to_millis};

/// The JSON output. All fields except `omitted_steps` are always present.
#[derive(Debug, Default, Serialize)]
struct AcquisitionJson<'a> {
    acquired: bool,
    /// The fencing token, if exactly one lock was requested.
    token: Option<String>,
    lease: Option<&'a str>,
    ttl_ms: Option<u64>,
    grants: Vec<GrantJson<'a>>,
    /// Why the lock was not acquired: `held`, `timed_out` or `deadlock`.
    reason: Option<&'static str>,
    /// The name of the lock that blocked the request. The next fields describe that lock.
    name: Option<&'a str>,
    holder: Option<HolderJson<'a>>,
    waiters: u32,
    #[serde(rename = "by_self")]
    held_by_self: bool,
    delay_left_ms: u64,
    cycle: Vec<DeadlockStepJson<'a>>,
    /// The number of steps omitted from `cycle`.
    #[serde(rename = "cycle_more", skip_serializing_if = "is_zero")]
    omitted_steps: u32,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Prints the result and returns the exit code. For a conversion, `own_token` is the token of the grant being
/// converted.
pub(super) async fn print(
    reporter: WaitReporter<'_>,
    own_token: Option<u64>,
    acquisition: &Acquisition,
    format: Format,
) -> Result<Exit, Failure> {
    match acquisition {
        Acquisition::Acquired(acquired) => print_acquired(acquired, format)?,
        Acquisition::Held(held) => {
            print_busy("held", &without_own_grant(held.clone(), own_token), reporter.is_quiet, format)?
        }
        Acquisition::TimedOut => {
            let held = first_blocking_lock(reporter.client, reporter.locks).await;
            print_busy("timed_out", &without_own_grant(held, own_token), reporter.is_quiet, format)?;
        }
        Acquisition::Deadlock(deadlock) => print_deadlock(deadlock, format)?,
    }
    let acquired = matches!(acquisition, Acquisition::Acquired(_));
    Ok(if acquired { Exit::Ok } else { Exit::NotAcquired })
}

/// Removes the grant being converted from the list of holders.
fn without_own_grant(mut held: HeldInfo, own_token: Option<u64>) -> HeldInfo {
    if own_token.is_some() {
        held.holders.retain(|holder| Some(holder.token) != own_token);
        held.by_self = false;
    }
    held
}

/// Returns the first of `locks` that is held, has waiters or is in its lock delay. Errors from the cluster are ignored.
pub(super) async fn first_blocking_lock(client: &Client, locks: &[LockSpec]) -> HeldInfo {
    for LockSpec { name, .. } in locks {
        if let Ok(lock) = client.get(name).await
            && (!lock.holders.is_empty() || lock.waiter_count > 0 || lock.delay_left_ms > 0)
        {
            return to_held_info(lock);
        }
    }
    let names: Vec<&str> = locks.iter().map(|lock| lock.name.as_str()).collect();
    HeldInfo { name: names.join(", "), ..HeldInfo::default() }
}

pub(super) fn to_held_info(lock: LockInfo) -> HeldInfo {
    let delay_left = Duration::from_millis(lock.delay_left_ms);
    HeldInfo { name: lock.name, holders: lock.holders, waiters: lock.waiter_count, by_self: false, delay_left }
}

fn print_acquired(acquired: &Acquired, format: Format) -> Result<(), Failure> {
    let Acquired { token, lease, ttl, grants, .. } = acquired;
    let json = AcquisitionJson {
        acquired: true,
        token: (grants.len() == 1).then(|| token.to_string()),
        lease: Some(lease.as_str()),
        ttl_ms: Some(to_millis(*ttl)),
        grants: grants.iter().map(grant_json).collect(),
        ..AcquisitionJson::default()
    };
    let row = |grant: &GrantInfo| {
        let mode = lock_mode_text(grant.mode);
        [grant.name.clone(), mode, grant.token.to_string(), lease.to_string(), output::format_duration(*ttl)]
    };
    let header = ["LOCK", "MODE", "TOKEN", "LEASE", "TTL"];
    print_result(format, &json, || output::print_table(header, grants.iter().map(row)))
}

fn print_busy(reason: &'static str, held: &HeldInfo, is_quiet: bool, format: Format) -> Result<(), Failure> {
    if !is_quiet {
        print_notice(&format!("leasehold: {}", busy_lock_text(held)));
    }
    if format == Format::Json {
        output::print_json(&AcquisitionJson {
            reason: Some(reason),
            name: Some(&held.name),
            holder: held.holders.first().map(Into::into),
            waiters: held.waiters,
            held_by_self: held.by_self,
            delay_left_ms: to_millis(held.delay_left),
            ..AcquisitionJson::default()
        })?;
    }
    Ok(())
}

fn print_deadlock(deadlock: &Deadlock, format: Format) -> Result<(), Failure> {
    print_notice(&format!("leasehold: {}", format_deadlock(deadlock)));
    if format == Format::Json {
        output::print_json(&AcquisitionJson {
            reason: Some("deadlock"),
            name: deadlock.cycle.first().map(|step| step.name.as_str()),
            cycle: deadlock.cycle.iter().map(Into::into).collect(),
            omitted_steps: deadlock.more,
            ..AcquisitionJson::default()
        })?;
    }
    Ok(())
}
