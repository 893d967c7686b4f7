//! `leasehold get`: shows the holders, reservations and waiters of a lock.

use leasehold_client::{Holder, LockInfo, Reservation, Waiter};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_duration_ms, format_value, print_notice, sanitize};
use leasehold_json::{LockJson, slots_of};

use super::lock_format::{capacity, loss_text, min_hold_cell, mode_text, semaphore_text, slot_list};
use super::not_found::not_held_text;
use super::{last_renewal, print_result};

#[derive(Debug, clap::Args)]
pub struct GetArgs {
    /// Lock name
    name: String,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: GetArgs) -> Result<Exit, Failure> {
    let client = connectivity::connect(&args.client).await?;
    let lock = client.get(&args.name).await?;
    let is_table = args.output.output == Format::Table;
    if is_table && lock.holders.is_empty() {
        let reserved = if lock.reservations.is_empty() { "" } else { ", but reserved until its minimum hold ends" };
        print_notice(&format!("leasehold: {}", not_held_text(&client, &args.name, None, reserved).await));
    }
    print_result(args.output.output, &LockJson::from(&lock), || print_table(&args.name, &lock))?;
    if is_table {
        for line in last_renewal::describe_holders(&lock.holders) {
            print_notice(&format!("leasehold: {line}"));
        }
    }
    Ok(Exit::Ok)
}

fn print_table(name: &str, lock: &LockInfo) {
    let name = sanitize(name);
    if lock.delay_left_ms > 0 {
        let left = format_duration_ms(lock.delay_left_ms);
        print_notice(&format!("leasehold: {name} cannot be acquired for another {left} (lock delay)"));
    }
    let capacity = capacity(lock);
    if let Some((semaphore, capacity)) = lock.semaphore.as_ref().zip(capacity) {
        let (stored, used) = (semaphore_text(semaphore), semaphore.used_permits);
        print_notice(&format!("leasehold: {name}: {stored}; {used} of {capacity} permits in use"));
    }
    if let Some(loss) = &lock.loss {
        print_notice(&format!("leasehold: {name}: {}", loss_text(loss)));
    }
    let rows = lock.holders.iter().map(holder_row).chain(lock.reservations.iter().map(reservation_row));
    output::print_compact_table(7, HEADER, rows.chain(lock.waiters.iter().map(waiter_row)));
}

const HEADER: [&str; 14] = [
    "ROLE",
    "OWNER",
    "MODE",
    "TOKEN",
    "LEASE",
    "SINCE",
    "LEFT",
    "METADATA",
    "VALUE",
    "ACTOR",
    "PRINCIPAL",
    "SLOT",
    "MIN HOLD",
    "PRIORITY",
];

type Row = [String; HEADER.len()];

fn holder_row(holder: &Holder) -> Row {
    let Holder { owner, token, lease, held_ms, left_ms, metadata, actor, value, principal, .. } = holder;
    let mode = mode_text(holder.mode(), holder.permits, holder.limit);
    let (token, held, left) = (token.to_string(), format_duration_ms(*held_ms), format_duration_ms(*left_ms));
    let (value, slot, min_hold) =
        (format_value(value), slot_list(slots_of(&holder.slot, &holder.slots)), min_hold_cell(holder.min_hold_ms));
    ["holder", owner, &mode, &token, lease, &held, &left, metadata, &value, actor, principal, &slot, &min_hold, ""]
        .map(str::to_owned)
}

fn reservation_row(reservation: &Reservation) -> Row {
    let Reservation { owner, token, left_ms, slot, slots, .. } = reservation;
    let mode = mode_text(reservation.mode(), reservation.permits, reservation.limit);
    let (token, left, slot) = (token.to_string(), format_duration_ms(*left_ms), slot_list(slots_of(slot, slots)));
    ["reservation", owner, &mode, &token, "-", "-", &left, "", "", "", "", &slot, "", ""].map(str::to_owned)
}

fn waiter_row(waiter: &Waiter) -> Row {
    let Waiter { position, owner, waited_ms, left_ms, lease, actor, metadata, converts, .. } = waiter;
    let role = format!("waiter {position}{}", if waiter.oversized { " (oversized)" } else { "" });
    let priority = if waiter.priority == 0 { String::new() } else { waiter.priority.to_string() };
    let mode = mode_text(waiter.mode(), waiter.permits, waiter.limit);
    // A pending upgrade is shown with the token of its shared grant.
    let token = if *converts == 0 { String::new() } else { converts.to_string() };
    let (waited, left) = (format_duration_ms(*waited_ms), format_duration_ms(*left_ms));
    [role.as_str(), owner, &mode, &token, lease, &waited, &left, metadata, "", actor, "", "", "", &priority]
        .map(str::to_owned)
}
