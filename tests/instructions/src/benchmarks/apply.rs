//! Benchmarks for applying entries, which every node does.

use std::hint::black_box;

use leasehold_state_machine::{
    ApplyEffects, EventKind, FencingToken, Operation, Outcome, Renew, RenewLease, RenewOutcome,
};

use super::log::{
    LogDriver, acquire_contended_lock, granted_tokens, open_session, release_contended_lock, session_id, try_lock_op,
    unlock_op,
};
use super::measure;

const TTL_MS: u64 = 30_000;
/// Number of initial rounds that are not measured. They let the state grow to its steady size.
const WARM_UP_ROUNDS: u64 = 4;

/// Applies one entry and counts its instructions.
fn measure_apply(log: &mut LogDriver, elapsed_ms: u64, operations: Vec<Operation>) -> ApplyEffects {
    let (entry, batch) = log.next_entry(elapsed_ms, operations);
    measure(|| log.machine.apply(entry, black_box(&batch)))
}

/// 256 clients each acquire a lock in one entry and release it in the next.
pub(super) fn lock_unlock() -> u64 {
    const CLIENTS: u64 = 256;
    const ROUNDS: u64 = 16;
    let mut log = LogDriver::new();
    for round in 1..=WARM_UP_ROUNDS + ROUNDS {
        let locks = (0..CLIENTS).map(|client_id| try_lock_op(client_id, round, TTL_MS)).collect();
        let unlocks = |tokens: Vec<FencingToken>| (0..).zip(tokens).map(|(id, token)| unlock_op(id, token)).collect();
        if round <= WARM_UP_ROUNDS {
            let locked = log.apply(locks);
            log.apply(unlocks(granted_tokens(&locked.outcomes)));
        } else {
            let locked = measure_apply(&mut log, 1, locks);
            measure_apply(&mut log, 1, unlocks(granted_tokens(&locked.outcomes)));
        }
    }
    ROUNDS * CLIENTS
}

/// 64 sessions contend for one lock. The holder releases it, the first of 63 waiters is granted it, and the former
/// holder queues again.
pub(super) fn lock_handoff() -> u64 {
    const CLIENTS: u64 = 64;
    const ROUNDS: u64 = 32;
    let mut log = LogDriver::new();
    log.apply((0..CLIENTS).map(open_session).collect());
    let first = log.apply((0..CLIENTS).map(|client_id| acquire_contended_lock(client_id, 1)).collect());
    let mut token = granted_tokens(&first.outcomes[..1])[0];
    for round in 2..2 + ROUNDS {
        for client_id in 0..CLIENTS {
            let operations = vec![release_contended_lock(token), acquire_contended_lock(client_id, round)];
            let effects = measure_apply(&mut log, 1, operations);
            let grant = effects.events.iter().find_map(|event| match &event.kind {
                EventKind::Granted { grant, .. } => Some(grant.grants[0].token),
                _ => None,
            });
            token = grant.expect("the next waiter was granted the lock");
            assert!(matches!(effects.outcomes[1], Outcome::Queued(_)), "{:?}", effects.outcomes[1]);
        }
    }
    ROUNDS * CLIENTS
}

/// Renews 4,096 sessions, with 64 sessions per command and 16 commands per entry.
pub(super) fn renew_leases() -> u64 {
    const SESSIONS: u64 = 4_096;
    const LEASES_PER_COMMAND: u64 = 64;
    const LEASES_PER_ENTRY: u64 = 16 * LEASES_PER_COMMAND;
    const ROUNDS: u64 = 2;
    let mut log = LogDriver::new();
    log.apply((0..SESSIONS).map(open_session).collect());
    let command = |first: u64| {
        let one = |client_id| RenewLease { lease: session_id(client_id), ttl_ms: None, exact_for_token: None };
        let leases = (first..first + LEASES_PER_COMMAND).map(one).collect();
        Operation::Renew(Renew { leases, all_or_nothing: false })
    };
    for entry in 0..ROUNDS * SESSIONS / LEASES_PER_ENTRY {
        let first = entry * LEASES_PER_ENTRY % SESSIONS;
        let commands =
            (0..LEASES_PER_ENTRY / LEASES_PER_COMMAND).map(|nth| command(first + nth * LEASES_PER_COMMAND)).collect();
        for outcome in measure_apply(&mut log, 100, commands).outcomes {
            let Outcome::Renewed(renewed) = outcome else { panic!("expected Renewed, got {outcome:?}") };
            assert!(renewed.iter().all(|one| matches!(one, RenewOutcome::Alive { .. })));
        }
    }
    ROUNDS * SESSIONS
}

/// 4,096 leases become due at the same time. Each entry expires at most 512 of them.
pub(super) fn expire_leases() -> u64 {
    const LEASES: u64 = 4_096;
    let mut log = LogDriver::new();
    let locked = log.apply((0..LEASES).map(|client_id| try_lock_op(client_id, 1, TTL_MS)).collect());
    assert_eq!(granted_tokens(&locked.outcomes).len() as u64, LEASES);
    // Encode the rows changed by the acquires now, so that this is not counted as part of the expiries.
    black_box(log.machine.state_hash());
    let mut lost = 0;
    let mut elapsed_ms = TTL_MS + 1;
    while lost < LEASES {
        let events = measure_apply(&mut log, elapsed_ms, Vec::new()).events;
        let newly_lost =
            events.iter().filter(|event| matches!(event.kind, EventKind::GrantEnded { .. })).count() as u64;
        assert!(newly_lost > 0, "expiry stalled at {lost} of {LEASES} leases");
        lost += newly_lost;
        elapsed_ms = 1;
    }
    LEASES
}

/// Applies entries of 16 commands, alternating between acquires and releases by 256 clients. Calls `on_interval` after
/// every 64 entries, with a flag that is true once the warm-up is over. Returns the number of commands applied after
/// the warm-up.
fn apply_small_entries(mut on_interval: impl FnMut(&mut LogDriver, bool)) -> u64 {
    const CLIENTS: u64 = 256;
    const COMMANDS_PER_ENTRY: u64 = 16;
    const ENTRIES_PER_INTERVAL: u64 = 64;
    const INTERVALS: u64 = 8;
    let mut log = LogDriver::new();
    let mut entries = 0;
    for round in 1.. {
        for first in (0..CLIENTS).step_by(COMMANDS_PER_ENTRY as usize) {
            let client_ids = first..first + COMMANDS_PER_ENTRY;
            let locked = log.apply(client_ids.clone().map(|client_id| try_lock_op(client_id, round, TTL_MS)).collect());
            let tokens = granted_tokens(&locked.outcomes);
            log.apply(client_ids.zip(tokens).map(|(client_id, token)| unlock_op(client_id, token)).collect());
            entries += 2;
            if entries % ENTRIES_PER_INTERVAL == 0 {
                let intervals = entries / ENTRIES_PER_INTERVAL;
                on_interval(&mut log, intervals > WARM_UP_ROUNDS);
                if intervals == WARM_UP_ROUNDS + INTERVALS {
                    return INTERVALS * ENTRIES_PER_INTERVAL * COMMANDS_PER_ENTRY;
                }
            }
        }
    }
    unreachable!("the loop is infinite")
}

/// Computes the state hash, which nodes compare every 64 entries.
pub(super) fn state_hash() -> u64 {
    apply_small_entries(|log, is_counted| {
        let hash = if is_counted { measure(|| log.machine.state_hash()) } else { log.machine.state_hash() };
        black_box(hash);
    })
}

/// Collects the changed rows for a checkpoint, every 64 entries.
pub(super) fn take_changes() -> u64 {
    apply_small_entries(|log, is_counted| {
        let changes = if is_counted { measure(|| log.machine.take_changes()) } else { log.machine.take_changes() };
        assert!(changes.rows.len() > 1, "rows should have changed");
    })
}
