//! Prints the result of an acquire or a convert.

use leasehold_client::{Acquired, Acquisition, Deadlock, GrantInfo};
use leasehold_command_io::exit::{Exit, Failure, format_deadlock};
use leasehold_command_io::output::{self, Format, print_notice};
use leasehold_json::{DeadlockStepJson, GrantJson, HolderJson, SlotsJson};
use serde::Serialize;

use super::busy_lock::BusyLock;
use super::lock_format::{grant_json, lock_mode_text, min_hold_cell, slot_list};
use super::wait_reporter::WaitReporter;
use super::{print_result, to_millis};

/// The JSON output.
#[derive(Debug, Default, Serialize)]
struct AcquisitionJson<'a> {
    acquired: bool,
    /// The fencing token, if exactly one lock was requested.
    token: Option<String>,
    lease: Option<&'a str>,
    ttl_ms: Option<u64>,
    /// The slots, if exactly one lock was requested.
    #[serde(flatten)]
    slots: SlotsJson<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_hold_ms: Option<u64>,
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
    /// The time until the lock's first reservation ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    min_hold_left_ms: Option<u64>,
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
        Acquisition::Busy(held) => {
            let busy = BusyLock::after_try_lock(reporter.client, held.clone()).await;
            print_busy("held", &without_own_grant(busy, own_token), reporter.is_quiet, format)?;
        }
        Acquisition::TimedOut => {
            let busy = BusyLock::first_of(reporter.client, reporter.locks).await;
            print_busy("timed_out", &without_own_grant(busy, own_token), reporter.is_quiet, format)?;
        }
        Acquisition::Deadlock(deadlock) => print_deadlock(deadlock, format)?,
    }
    let acquired = matches!(acquisition, Acquisition::Acquired(_));
    Ok(if acquired { Exit::Ok } else { Exit::NotAcquired })
}

/// Removes the grant being converted from the list of holders.
fn without_own_grant(mut busy: BusyLock, own_token: Option<u64>) -> BusyLock {
    if own_token.is_some() {
        busy.held.holders.retain(|holder| Some(holder.token) != own_token);
        busy.held.by_self = false;
    }
    busy
}

fn print_acquired(acquired: &Acquired, format: Format) -> Result<(), Failure> {
    let Acquired { name, token, lease, ttl, grants, min_hold, .. } = acquired;
    let min_hold_ms = to_millis(*min_hold);
    let json = AcquisitionJson {
        acquired: true,
        token: (grants.len() == 1).then(|| token.to_string()),
        lease: Some(lease.as_str()),
        ttl_ms: Some(to_millis(*ttl)),
        slots: SlotsJson::new(if grants.len() == 1 { acquired.slots_of(name) } else { &[] }),
        min_hold_ms: (min_hold_ms > 0).then_some(min_hold_ms),
        grants: grants.iter().map(|grant| grant_json(grant).with_slots(acquired.slots_of(&grant.name))).collect(),
        ..AcquisitionJson::default()
    };
    let row = |grant: &GrantInfo| {
        let (mode, ttl) = (lock_mode_text(grant.mode), output::format_duration(*ttl));
        let (slot, min_hold) = (slot_list(acquired.slots_of(&grant.name)), min_hold_cell(min_hold_ms));
        [grant.name.clone(), mode, grant.token.to_string(), lease.to_string(), ttl, slot, min_hold]
    };
    let header = ["LOCK", "MODE", "TOKEN", "LEASE", "TTL", "SLOT", "MIN HOLD"];
    print_result(format, &json, || output::print_compact_table(5, header, grants.iter().map(row)))
}

fn print_busy(reason: &'static str, busy: &BusyLock, is_quiet: bool, format: Format) -> Result<(), Failure> {
    if !is_quiet {
        print_notice(&format!("leasehold: {busy}"));
    }
    if format == Format::Json {
        let BusyLock { held, reservation, .. } = busy;
        output::print_json(&AcquisitionJson {
            reason: Some(reason),
            name: Some(&held.name),
            holder: held.holders.first().map(Into::into),
            waiters: held.waiters,
            held_by_self: held.by_self,
            delay_left_ms: to_millis(held.delay_left),
            min_hold_left_ms: reservation.as_ref().map(|reservation| reservation.left_ms),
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
