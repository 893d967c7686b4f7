//! Tests for the expiry of leases that belong to principals.

use std::time::{Duration, Instant};

use crate::access_helpers::*;
use crate::log::*;
use leasehold_state_machine::*;

/// Leases expire regardless of who acquired them and of the current access settings.
#[test]
fn leases_of_revoked_principals_expire_and_leave_no_owner_rows() {
    const LEASE_COUNT: u64 = 6_000;
    let mut log = log_with_principals();
    for number in 0..LEASE_COUNT {
        let sender = token_principal(if number % 2 == 0 { "ann" } else { "ben" });
        expect_granted_as(&mut log, &sender, try_lock(req_id(number, 1), &format!("lock {number}"), 10_000 + number));
    }
    let rows = log.machine.to_rows().len();
    log.machine.take_changes();
    revoke(&mut log, "ann");
    revoke(&mut log, "ben");
    set_token_required(&mut log, true);
    // Only the header, the two principals and the settings change. Their leases are not touched.
    assert_eq!((log.machine.take_changes().rows.len(), log.machine.to_rows().len()), (1 + 2 + 1, rows - 2));
    log.restore_from_rows(Bounds::default());
    let mut entries = 0;
    while log.machine.table_sizes().leases > 0 {
        log.tick(20_000);
        entries += 1;
        assert!(entries < LEASE_COUNT, "{} leases are left", log.machine.table_sizes().leases);
    }
    let owner_row_tags = |machine: &mut StateMachine| -> Vec<u8> {
        machine.to_rows().iter().map(|(key, _)| key[0]).filter(|tag| *tag > 15).collect()
    };
    assert_eq!(owner_row_tags(&mut log.machine), [] as [u8; 0], "no ownership rows remain");
}

/// Creates a million leases, lets them all expire together, and returns the duration of the slowest entry.
#[expect(clippy::disallowed_methods, reason = "a benchmark")]
fn longest_entry_during_mass_expiry(with_access: bool) -> Duration {
    const LEASE_COUNT: u64 = 1_000_000;
    const LEASES_PER_ENTRY: u64 = 500;
    let mut log = if with_access { log_with_principals() } else { TestLog::bootstrapped() };
    let sender = if with_access { token_principal("ann") } else { None }.map(|sender| sender.to_text());
    for first in (0..LEASE_COUNT).step_by(LEASES_PER_ENTRY as usize) {
        let acquire = |number| try_lock(req_id(number % 64, number + 1), &format!("lock {number}"), 60_000);
        let commands = (first..first + LEASES_PER_ENTRY)
            .map(|n| Command { principal: sender.clone(), ..new_command(acquire(n), None) });
        log.apply_batch(0, log.leader, commands.collect());
    }
    if with_access {
        revoke(&mut log, "ann");
        set_token_required(&mut log, true);
    }
    assert_eq!(log.machine.table_sizes().leases, LEASE_COUNT as usize);
    drop(log.machine.take_unsorted_changes());
    let mut longest = Duration::ZERO;
    while log.machine.table_sizes().leases > 0 {
        let start = Instant::now();
        log.tick(70_000);
        longest = longest.max(start.elapsed());
        // Drain the changes, as a checkpoint would.
        drop(log.machine.take_unsorted_changes());
    }
    longest
}

#[test]
#[ignore = "benchmark, needs 2 GB: cargo test --release -p leasehold-reference --test mass million -- --ignored --nocapture"]
fn measure_expiry_of_million_leases_with_and_without_access_control() {
    for with_access in [false, true, false, true] {
        let longest = longest_entry_during_mass_expiry(with_access);
        println!("with access required: {with_access}, longest entry: {longest:?}");
    }
}
