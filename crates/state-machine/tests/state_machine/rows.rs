//! Rows, their hash, and what is refused when a state machine is built from them.

use crate::log::*;
use bytes::Bytes;
use leasehold_state_machine::*;

fn some_state() -> Log {
    some_state_at(LEVEL_MAX)
}

fn some_state_at(level: u32) -> Log {
    let mut log = Log::founded_at(level);
    let first = log.granted(0, try_lock(id(1, 1), "a", 60_000));
    log.queued(0, wait_lock(id(2, 1), "a", 60_000, 10_000));
    log.queued(0, Operation::Acquire(acquire_of(id(3, 1), &["a", "b"], 5_000, Wait::For { wait_ms: 500 })));
    log.granted(0, try_lock(id(1, 2), "c", 60_000));
    log.released(1, "a", first.grants[0].token);
    log.cancelled(2, id(9, 9), 4);
    log.one(3, Operation::SetLimits(SetLimits { namespace: Some("x".into()), limits: Limits::default() }));
    if level >= LEVEL_LIMITS {
        let changes = vec![LimitChange { limit: Limit::LeasesMax, value: Some(9) }];
        log.one(3, Operation::ChangeLimits(ChangeLimits { namespace: Some("y".into()), changes }));
    }
    let closed = log.granted(3, try_lock(id(7, 1), "closed", 60_000)).lease;
    log.one(3, Operation::CloseLease(CloseLease { lease: closed }));
    let session = LeaseId(1 << 64);
    log.one(3, open_session(session, 60_000));
    let shared = with(try_lock(id(4, 1), "delayed", 60_000), |a| {
        a.lease = LeaseRequest::Session { session };
        a.locks[0].mode = Mode::Shared;
        a.lock_delay_ms = 5_000;
        a.value = Bytes::from_static(b"v");
    });
    let ended = log.granted(3, shared).grants[0].token;
    log.one(4, force_release("delayed", ended));
    log.index += 1;
    log.machine.apply_membership(EntryId { leader: log.leader, index: log.index }, vec![1, 2, 3]);
    log
}

#[test]
fn rows_make_the_same_machine() {
    let mut log = some_state();
    let rows = log.machine.rows();
    let tags: std::collections::BTreeSet<u8> = rows.iter().map(|(key, _)| key[0]).collect();
    assert_eq!(
        tags.into_iter().collect::<Vec<_>>(),
        (0..=12).collect::<Vec<_>>(),
        "every table has a row, but for that of `refounding`"
    );
    let mut copy = StateMachine::from_rows(rows.clone()).unwrap();
    assert_eq!(copy.rows(), rows);
    assert_eq!(copy.membership(), log.machine.membership());
    assert_eq!(copy.applied(), log.machine.applied());
    assert_eq!(copy.take_changes().rows.len(), 1, "only the header: nothing is pending");
}

#[test]
fn the_size_of_all_rows_is_known_without_a_look_at_them() {
    let mut log = some_state();
    let size = |machine: &mut StateMachine| {
        machine.state_hash();
        let rows = machine.rows();
        assert_eq!(machine.stored_bytes(), rows[1..].iter().map(|(key, value)| (key.len() + value.len()) as u64).sum());
        (machine.stored_bytes(), rows)
    };
    let (before, _) = size(&mut log.machine);
    let large = with(try_lock(id(5, 1), "large", 60_000), |a| a.value = vec![7; 4_000].into());
    let token = log.granted(5, large).grants[0].token;
    let (with_value, rows) = size(&mut log.machine);
    assert!(with_value > before + 4_000, "{before}, {with_value}");
    assert_eq!(size(&mut StateMachine::from_rows(rows).unwrap()).0, with_value);
    log.machine.take_changes();
    log.released(5, "large", token);
    let (after, _) = size(&mut log.machine);
    assert!(after < before + 1_000, "{before}, {after}");
}

#[test]
fn head_can_be_read_without_the_rest() {
    let mut log = some_state();
    let rows = log.machine.rows();
    assert_eq!(rows[0].0, HEADER_KEY);
    let head = decode_head(&rows[0].1).unwrap();
    assert_eq!(head.cluster, Some(ClusterId(7)));
    assert_eq!(head.applied, log.machine.applied());
    assert_eq!(head.now, log.machine.now());
    assert_eq!(head.membership.map(|(_, encoded)| encoded), Some(vec![1, 2, 3]));
    assert_eq!(head.state_hash, log.machine.state_hash());
}

/// Numbers have longer encodings than the one that is written. If such a row were accepted, its hash would stay in the
/// sum when the row changes, and the node would differ from all others.
#[test]
fn a_row_that_is_not_as_it_would_be_written_is_refused() {
    let mut log = some_state();
    let mut rows = log.machine.rows();
    let (key, value) = rows.iter_mut().find(|(key, _)| key[0] == 6).unwrap();
    // The mark of a client instance: version, mark, until. The mark is below 251, so it takes one byte.
    assert!(value[1] < 251);
    let mark = u16::from(value[1]).to_le_bytes();
    value.splice(1..2, [251, mark[0], mark[1]]);
    let key = key.clone();
    let error = StateMachine::from_rows(rows).unwrap_err().to_string();
    assert!(error.contains(&format!("row {key:02x?} is not canonically encoded")), "{error}");
}

/// Nodes compare the hash, and it lies on disk. So it must not change with a build or a platform.
#[test]
fn hash_of_a_known_state_is_what_it_always_was() {
    assert_eq!(format!("{:032x}", StateMachine::new().state_hash()), EMPTY_HASH);
    assert_eq!(format!("{:032x}", some_state_at(2).machine.state_hash()), SOME_HASH);
}

const EMPTY_HASH: &str = "cda90b9b41bcd76c83be9dd436f933f8";
const SOME_HASH: &str = "90739a9869dae77deeac2c6c02d60fd3";

#[test]
fn every_missing_row_is_noticed() {
    let rows = some_state().machine.rows();
    for at in 0..rows.len() {
        let mut rows = rows.clone();
        rows.remove(at);
        let error = StateMachine::from_rows(rows).unwrap_err();
        assert_eq!(matches!(error, RestoreError::NoHeader), at == 0, "row {at}: {error}");
    }
}

#[test]
fn every_flipped_bit_is_noticed() {
    let rows = some_state().machine.rows();
    for at in 0..rows.len() {
        for byte in 0..rows[at].1.len() {
            let mut rows = rows.clone();
            rows[at].1[byte] ^= 1 << (byte % 8);
            assert!(StateMachine::from_rows(rows).is_err(), "byte {byte} of row {at}");
        }
        for byte in 0..rows[at].0.len() {
            let mut rows = rows.clone();
            rows[at].0[byte] ^= 1 << (byte % 8);
            assert!(StateMachine::from_rows(rows).is_err(), "byte {byte} of the key of row {at}");
        }
    }
}

#[test]
fn doubled_and_disordered_rows_are_refused() {
    let mut rows = some_state().machine.rows();
    rows.swap(1, 2);
    assert!(matches!(StateMachine::from_rows(rows.clone()).unwrap_err(), RestoreError::Inconsistent(_)));
    rows.swap(1, 2);
    rows.insert(3, rows[3].clone());
    assert!(matches!(StateMachine::from_rows(rows).unwrap_err(), RestoreError::Inconsistent(_)));
    assert!(matches!(StateMachine::from_rows([]).unwrap_err(), RestoreError::NoHeader));
}

#[test]
fn rows_that_come_and_go_between_checkpoints_are_never_written() {
    let mut log = some_state();
    log.machine.take_changes();
    let granted = log.granted(10, try_lock(id(1, 3), "short", 1_000));
    log.released(11, "short", granted.grants[0].token);
    let hash = log.machine.state_hash();
    let changes = log.machine.take_changes();
    assert!(changes.rows.iter().all(|row| row.value.is_some()), "no row is removed that was never there");
    assert!(!changes.rows.iter().any(|row| row.key[0] == 2 || row.key[0] == 3), "neither lease nor grant");
    assert_eq!(log.machine.state_hash(), hash);
}

/// Otherwise every lease would cost one row to write and one to remove.
#[test]
fn ends_of_leases_share_rows() {
    for (reason, tag, shared_by) in [(LossReason::Released, 10, 1_024), (LossReason::LeaseClosed, 8, 64)] {
        let bounds = Bounds { losses_max: 300, ..Bounds::default() };
        let mut log = Log::founded_with(Limits::default(), bounds);
        let mut leases = Vec::new();
        for counter in 1..=3_000 {
            let granted = log.granted(counter, try_lock(id(1, counter), "a", 1_000));
            match reason {
                LossReason::Released => drop(log.released(counter, "a", granted.grants[0].token)),
                _ => drop(log.one(counter, Operation::CloseLease(CloseLease { lease: granted.lease }))),
            }
            leases.push(granted.lease);
            if counter == 2_900 {
                log.machine.take_changes();
            }
        }
        let rows = log.machine.rows();
        // If each end had a row, a lost lock would take one age and its lease another one. 128 ages share a row.
        let written = rows.iter().filter(|(key, _)| key[0] == tag).count();
        assert!((1..=300 / shared_by + 2).contains(&written), "{written} rows of 300 ends: {reason:?}");
        let changes = log.machine.take_changes().rows;
        let changed = changes.iter().filter(|row| row.key[0] == tag).count();
        assert!(changed <= 2 * (100 / shared_by + 2), "{changed} rows changed by 100 ends: {reason:?}");
        let mut copy = StateMachine::from_rows(rows).unwrap().with_bounds(bounds);
        assert_eq!(copy.state_hash(), log.machine.state_hash());
        for (at, lease) in leases.into_iter().enumerate() {
            let end = log.machine.lease_end(lease);
            assert_eq!(copy.lease_end(lease), end, "lease {at}: {reason:?}");
            // At least the youngest 300, and the ends that share a row with them.
            assert!(end == Some(reason) || (end.is_none() && at < 2_700), "lease {at}: {end:?}, not {reason:?}");
            assert!(end.is_none() || at + 300 + 1_024 >= 3_000, "lease {at} is remembered for ever: {reason:?}");
        }
    }
}

/// The applier slows down by this number while a snapshot holds the checkpoint.
#[test]
fn changed_rows_are_counted_until_they_are_taken() {
    let mut log = some_state();
    assert!(log.machine.changed_rows() >= log.machine.rows().len() - 1);
    log.machine.take_changes();
    assert_eq!(log.machine.changed_rows(), 0);
    log.tick(10);
    assert_eq!(log.machine.changed_rows(), 0, "the header is not counted");
    log.granted(10, try_lock(id(5, 1), "d", 60_000));
    assert_eq!(log.machine.changed_rows(), 4, "lease, grant, request and instance");
    log.machine.state_hash();
    log.tick(20);
    assert_eq!(log.machine.changed_rows(), 4, "computing the hash takes nothing");
    log.granted(30, with(try_lock(id(5, 2), "e", 60_000), |a| a.lowest_unanswered = 2));
    assert_eq!(log.machine.changed_rows(), 7, "a row that changes twice counts once");
    assert_eq!(log.machine.take_changes().rows.len(), 1 + 7);
    log.restore(Bounds::default());
    assert_eq!(log.machine.changed_rows(), 0);
    let short = log.granted(40, try_lock(id(6, 1), "short", 60_000));
    log.released(40, "short", short.grants[0].token);
    let changed = log.machine.changed_rows();
    assert_eq!(log.machine.take_changes().rows.len(), 1 + changed, "what came and went since is not counted");
}

/// Looking at the hash changes nothing, and gives the hash of the present rows.
#[test]
fn onlookers_see_the_hash_as_it_is() {
    let mut log = some_state();
    for at in 10..30 {
        let seen = log.machine.look_at_hash();
        assert_eq!(seen, log.machine.look_at_hash());
        // Every other time, some rows still have to be counted.
        assert!(at % 2 == 0 || seen == log.machine.state_hash());
        log.granted(at, try_lock(id(5, at), &format!("lock-{at}"), 60_000));
        assert_ne!(seen, log.machine.look_at_hash());
    }
}

#[test]
fn a_leaders_first_entry_is_applied() {
    let mut log = Log::founded();
    let (entry, hash) = (EntryId { leader: log.leader, index: log.index + 1 }, log.machine.state_hash());
    log.machine.apply_blank(entry);
    assert_eq!(log.machine.applied(), Some(entry));
    assert_ne!(log.machine.state_hash(), hash, "it says which entry was applied");
}

#[test]
#[should_panic(expected = "follows")]
fn entry_that_was_applied_before_is_a_bug() {
    let mut log = Log::founded();
    log.index -= 1;
    log.tick(0);
}

/// A panic leaves half an entry. It must not get into the checkpoint.
#[test]
fn tables_are_not_whole_after_an_entry_that_panicked() {
    let mut log = Log::founded();
    log.granted(0, try_lock(id(1, 1), "a", 60_000));
    assert!(log.machine.is_whole());
    let again = log.machine.applied().expect("entries were applied");
    let batch = Batch { at: LogTime(1), stamped_by: again.leader, commands: Vec::new() };
    let applied = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| log.machine.apply(again, &batch)));
    assert!(applied.is_err() && !log.machine.is_whole());
}

#[test]
fn the_locks_of_one_request_store_its_metadata_and_value_once() {
    let names: Vec<String> = (0..64).map(|number| format!("orders/{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for (level, copies) in [(LEVEL_SHARED_DETAILS - 1, 64), (LEVEL_SHARED_DETAILS, 1)] {
        let mut log = Log::founded_at(level);
        let mut acquire = acquire_of(id(1, 1), &names, 60_000, Wait::Try);
        (acquire.metadata, acquire.value) = ("m".repeat(1_024), vec![7; 4_096].into());
        let first = log.granted(0, Operation::Acquire(acquire.clone())).grants[0].token;
        assert_eq!(log.machine.rows().iter().filter(|(_, row)| row.len() > 5_000).count(), copies);
        log.released(0, names[0], first);
        log.restore(Bounds::default());
        let last = log.machine.lock(NS, names[63]).unwrap().holders.remove(0);
        assert_eq!((last.metadata, last.value), (acquire.metadata, acquire.value));
    }
}
