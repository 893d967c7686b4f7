//! What every node does with an entry.

use std::hint::black_box;

use leasehold_state_machine::{EventKind, FencingToken, Operation, Outcome, Renew, RenewLease, RenewOutcome};

use super::counted;
use super::log::{
    AppliedLog, acquire_contended_lock, granted_tokens, lock, open_session, release_contended_lock, session_id, unlock,
};

const TTL_MS: u64 = 30_000;
/// Rounds that are not counted, until the tables have their usual size.
const WARM_UP_ROUNDS: u64 = 4;

/// Applies an entry and is counted at it.
fn apply_counted(
    log: &mut AppliedLog,
    elapsed_ms: u64,
    operations: Vec<Operation>,
) -> leasehold_state_machine::Effects {
    let (entry, batch) = log.next_entry(elapsed_ms, operations);
    counted(|| log.machine.apply(entry, black_box(&batch)))
}

/// 256 callers take a lock each in one entry, and release it in the next one.
pub(super) fn lock_unlock() -> u64 {
    const CLIENTS: u64 = 256;
    const ROUNDS: u64 = 16;
    let mut log = AppliedLog::new();
    for round in 1..=WARM_UP_ROUNDS + ROUNDS {
        let locks = (0..CLIENTS).map(|client_id| lock(client_id, round, TTL_MS)).collect();
        let unlocks =
            |tokens: Vec<FencingToken>| (0..).zip(tokens).map(|(client_id, token)| unlock(client_id, token)).collect();
        if round <= WARM_UP_ROUNDS {
            let locked = log.apply(locks);
            log.apply(unlocks(granted_tokens(&locked.outcomes)));
        } else {
            let locked = apply_counted(&mut log, 1, locks);
            apply_counted(&mut log, 1, unlocks(granted_tokens(&locked.outcomes)));
        }
    }
    ROUNDS * CLIENTS
}

/// 64 sessions want one lock: the holder releases it, the first of 63 waiters gets it, the former holder waits again.
pub(super) fn handover() -> u64 {
    const CLIENTS: u64 = 64;
    const ROUNDS: u64 = 32;
    let mut log = AppliedLog::new();
    log.apply((0..CLIENTS).map(open_session).collect());
    let first = log.apply((0..CLIENTS).map(|client_id| acquire_contended_lock(client_id, 1)).collect());
    let mut token = granted_tokens(&first.outcomes[..1])[0];
    for round in 2..2 + ROUNDS {
        for client_id in 0..CLIENTS {
            let operations = vec![release_contended_lock(token), acquire_contended_lock(client_id, round)];
            let effects = apply_counted(&mut log, 1, operations);
            let granted = effects.events.iter().find_map(|event| match &event.kind {
                EventKind::Granted { granted, .. } => Some(granted.grants[0].token),
                _ => None,
            });
            token = granted.expect("the next one was granted the lock");
            assert!(matches!(effects.outcomes[1], Outcome::Queued(_)), "{:?}", effects.outcomes[1]);
        }
    }
    ROUNDS * CLIENTS
}

/// 4,096 sessions are kept alive, 64 in one command, 16 commands in one entry.
pub(super) fn renew() -> u64 {
    const SESSIONS: u64 = 4_096;
    const LEASES_PER_COMMAND: u64 = 64;
    const LEASES_PER_ENTRY: u64 = 16 * LEASES_PER_COMMAND;
    const ROUNDS: u64 = 2;
    let mut log = AppliedLog::new();
    log.apply((0..SESSIONS).map(open_session).collect());
    let command = |first: u64| {
        let one = |client_id| RenewLease { lease: session_id(client_id), ttl_ms: None, exact: None };
        let leases = (first..first + LEASES_PER_COMMAND).map(one).collect();
        Operation::Renew(Renew { leases, all_or_nothing: false })
    };
    for entry in 0..ROUNDS * SESSIONS / LEASES_PER_ENTRY {
        let first = entry * LEASES_PER_ENTRY % SESSIONS;
        let commands =
            (0..LEASES_PER_ENTRY / LEASES_PER_COMMAND).map(|nth| command(first + nth * LEASES_PER_COMMAND)).collect();
        for outcome in apply_counted(&mut log, 100, commands).outcomes {
            let Outcome::Renewed(renewed) = outcome else { panic!("renewed was expected, not {outcome:?}") };
            assert!(renewed.iter().all(|one| matches!(one, RenewOutcome::Alive { .. })));
        }
    }
    ROUNDS * SESSIONS
}

/// 4,096 leases are due at once; an entry ends at most 512 of them.
pub(super) fn expire() -> u64 {
    const LEASES: u64 = 4_096;
    let mut log = AppliedLog::new();
    let locked = log.apply((0..LEASES).map(|client_id| lock(client_id, 1, TTL_MS)).collect());
    assert_eq!(granted_tokens(&locked.outcomes).len() as u64, LEASES);
    // What was locked is not to be encoded where the expiries are counted.
    black_box(log.machine.state_hash());
    let mut lost = 0;
    let mut elapsed_ms = TTL_MS + 1;
    while lost < LEASES {
        let effects = apply_counted(&mut log, elapsed_ms, Vec::new());
        let newly_lost =
            effects.events.iter().filter(|event| matches!(event.kind, EventKind::Lost { .. })).count() as u64;
        assert!(newly_lost > 0, "{lost} of {LEASES} are lost, and nothing more is");
        lost += newly_lost;
        elapsed_ms = 1;
    }
    LEASES
}

/// Entries of 16 commands, in turn locks and unlocks of 256 callers; after each 64th one `then` is called. The commands
/// since the warm-up.
fn apply_small_entries(mut on_interval: impl FnMut(&mut AppliedLog, bool)) -> u64 {
    const CLIENTS: u64 = 256;
    const COMMANDS_PER_ENTRY: u64 = 16;
    const ENTRIES_PER_INTERVAL: u64 = 64;
    const INTERVALS: u64 = 8;
    let mut log = AppliedLog::new();
    let mut entries = 0;
    for round in 1.. {
        for first in (0..CLIENTS).step_by(COMMANDS_PER_ENTRY as usize) {
            let client_ids = first..first + COMMANDS_PER_ENTRY;
            let locked = log.apply(client_ids.clone().map(|client_id| lock(client_id, round, TTL_MS)).collect());
            let tokens = granted_tokens(&locked.outcomes);
            log.apply(client_ids.zip(tokens).map(|(client_id, token)| unlock(client_id, token)).collect());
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
    unreachable!("the rounds have no end")
}

/// The hash that nodes compare at each 64th log position.
pub(super) fn state_hash() -> u64 {
    apply_small_entries(|log, is_counted| {
        let hash = if is_counted { counted(|| log.machine.state_hash()) } else { log.machine.state_hash() };
        black_box(hash);
    })
}

/// The rows for a checkpoint, after 64 entries.
pub(super) fn take_changes() -> u64 {
    apply_small_entries(|log, is_counted| {
        let changes = if is_counted { counted(|| log.machine.take_changes()) } else { log.machine.take_changes() };
        assert!(changes.rows.len() > 1, "rows have changed");
    })
}
