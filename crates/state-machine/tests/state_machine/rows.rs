//! Tests for row encoding, the state hash, and validation on restore.

use crate::log::*;
use bytes::Bytes;
use leasehold_state_machine::*;

fn sample_log() -> TestLog {
    sample_log_at_level(LEVEL_MAX)
}

fn sample_log_at_level(level: u32) -> TestLog {
    let mut log = TestLog::bootstrapped_at_level(level);
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 10_000));
    log.expect_queued(0, Operation::Acquire(new_acquire(req_id(3, 1), &["a", "b"], 5_000, Wait::For { wait_ms: 500 })));
    log.expect_granted(0, try_lock(req_id(1, 2), "c", 60_000));
    log.release(1, "a", first.grants[0].token);
    log.cancel(2, req_id(9, 9), 4);
    if level >= LEVEL_CHANGE_LIMITS {
        let changes = vec![LimitChange { limit: Limit::LeasesMax, value: Some(9) }];
        log.apply(3, Operation::ChangeLimits(ChangeLimits { namespace: Some("y".into()), changes }));
    }
    let closed = log.expect_granted(3, try_lock(req_id(7, 1), "closed", 60_000)).lease;
    log.apply(3, Operation::CloseLease(CloseLease { lease: closed }));
    let session = LeaseId(1 << 64);
    log.apply(3, open_session(session, 60_000));
    let shared = modify_acquire(try_lock(req_id(4, 1), "delayed", 60_000), |a| {
        a.lease = LeaseRequest::Session { session };
        a.locks[0].mode = Mode::Shared;
        a.lock_delay_ms = 5_000;
        a.value = Bytes::from_static(b"v");
    });
    let ended = log.expect_granted(3, shared).grants[0].token;
    log.apply(4, force_release("delayed", ended));
    log.index += 1;
    log.machine.apply_membership(EntryId { leader: log.leader, index: log.index }, vec![1, 2, 3]);
    log
}

#[test]
fn state_round_trips_through_rows() {
    let mut log = sample_log();
    let rows = log.machine.to_rows();
    let tags: std::collections::BTreeSet<u8> = rows.iter().map(|(key, _)| key[0]).collect();
    assert_eq!(
        tags.into_iter().collect::<Vec<_>>(),
        (0..=12).filter(|tag| *tag != 1).collect::<Vec<_>>(),
        "every table but the restore record has a row"
    );
    let mut copy = StateMachine::from_rows(rows.clone()).unwrap();
    assert_eq!(copy.to_rows(), rows);
    assert_eq!(copy.membership(), log.machine.membership());
    assert_eq!(copy.last_applied(), log.machine.last_applied());
    assert_eq!(copy.take_changes().rows.len(), 1, "only the header: nothing is pending");
}

#[test]
fn stored_bytes_tracks_total_row_size() {
    let mut log = sample_log();
    let size = |machine: &mut StateMachine| {
        machine.state_hash();
        let rows = machine.to_rows();
        assert_eq!(machine.stored_bytes(), rows[1..].iter().map(|(key, value)| (key.len() + value.len()) as u64).sum());
        (machine.stored_bytes(), rows)
    };
    let (before, _) = size(&mut log.machine);
    let large = modify_acquire(try_lock(req_id(5, 1), "large", 60_000), |a| a.value = vec![7; 4_000].into());
    let token = log.expect_granted(5, large).grants[0].token;
    let (with_value, rows) = size(&mut log.machine);
    assert!(with_value > before + 4_000, "{before}, {with_value}");
    assert_eq!(size(&mut StateMachine::from_rows(rows).unwrap()).0, with_value);
    log.machine.take_changes();
    log.release(5, "large", token);
    let (after, _) = size(&mut log.machine);
    assert!(after < before + 1_000, "{before}, {after}");
}

#[test]
fn header_can_be_decoded_without_other_rows() {
    let mut log = sample_log();
    let rows = log.machine.to_rows();
    assert_eq!(rows[0].0, HEADER_KEY);
    let header = decode_header(&rows[0].1).unwrap();
    assert_eq!(header.cluster, Some(ClusterId(7)));
    assert_eq!(header.last_applied, log.machine.last_applied());
    assert_eq!(header.now, log.machine.now());
    assert_eq!(header.membership.map(|(_, encoded)| encoded), Some(vec![1, 2, 3]));
    assert_eq!(header.state_hash, log.machine.state_hash());
}

/// Integers can be encoded with more bytes than necessary. If such a row were accepted, its hash would stay in the sum
/// after the row changed, and the node would diverge.
#[test]
fn non_canonical_row_is_rejected() {
    let mut log = sample_log();
    let mut rows = log.machine.to_rows();
    let (key, value) = rows.iter_mut().find(|(key, _)| key[0] == 6).unwrap();
    // A client instance row is: version, low-water mark, deadline. The mark is below 251, so it is one byte.
    assert!(value[1] < 251);
    let mark = u16::from(value[1]).to_le_bytes();
    value.splice(1..2, [251, mark[0], mark[1]]);
    let key = key.clone();
    let error = StateMachine::from_rows(rows).unwrap_err().to_string();
    assert!(error.contains(&format!("row {key:02x?} is not canonically encoded")), "{error}");
}

/// The hash is stored on disk and compared between nodes, so it must be stable across builds and platforms.
#[test]
fn state_hash_matches_golden_values() {
    assert_eq!(format!("{:032x}", StateMachine::new().state_hash()), EMPTY_STATE_HASH);
    assert_eq!(format!("{:032x}", sample_log_at_level(2).machine.state_hash()), SAMPLE_STATE_HASH);
}

const EMPTY_STATE_HASH: &str = "cda90b9b41bcd76c83be9dd436f933f8";
const SAMPLE_STATE_HASH: &str = "dae1e93c1444f8b84954bb0bb5fc40db";

#[test]
fn any_missing_row_is_detected() {
    let rows = sample_log().machine.to_rows();
    for at in 0..rows.len() {
        let mut rows = rows.clone();
        rows.remove(at);
        let error = StateMachine::from_rows(rows).unwrap_err();
        assert_eq!(matches!(error, RestoreError::MissingHeader), at == 0, "row {at}: {error}");
    }
}

#[test]
fn bit_flip_in_any_row_is_detected() {
    let rows = sample_log().machine.to_rows();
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
fn duplicate_or_unsorted_rows_are_rejected() {
    let mut rows = sample_log().machine.to_rows();
    rows.swap(1, 2);
    assert!(matches!(StateMachine::from_rows(rows.clone()).unwrap_err(), RestoreError::Inconsistent(_)));
    rows.swap(1, 2);
    rows.insert(3, rows[3].clone());
    assert!(matches!(StateMachine::from_rows(rows).unwrap_err(), RestoreError::Inconsistent(_)));
    assert!(matches!(StateMachine::from_rows([]).unwrap_err(), RestoreError::MissingHeader));
}

#[test]
fn rows_created_and_deleted_between_checkpoints_are_not_written() {
    let mut log = sample_log();
    log.machine.take_changes();
    let granted = log.expect_granted(10, try_lock(req_id(1, 3), "short", 1_000));
    log.release(11, "short", granted.grants[0].token);
    let hash = log.machine.state_hash();
    let changes = log.machine.take_changes();
    assert!(changes.rows.iter().all(|row| row.value.is_some()), "only existing rows are removed");
    assert!(!changes.rows.iter().any(|row| row.key[0] == 2 || row.key[0] == 3), "neither lease nor grant");
    assert_eq!(log.machine.state_hash(), hash);
}

/// With one row per record, every lease that ends would cost one row write and, for the evicted record, one row
/// removal.
#[test]
fn lease_end_records_are_packed_into_shared_rows() {
    for (reason, tag, ends_per_row) in [(LossReason::Released, 10, 1_024), (LossReason::LeaseClosed, 8, 64)] {
        let bounds = Bounds { end_records_max: 300, ..Bounds::default() };
        let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
        let mut leases = Vec::new();
        for counter in 1..=3_000 {
            let granted = log.expect_granted(counter, try_lock(req_id(1, counter), "a", 1_000));
            match reason {
                LossReason::Released => drop(log.release(counter, "a", granted.grants[0].token)),
                _ => drop(log.apply(counter, Operation::CloseLease(CloseLease { lease: granted.lease }))),
            }
            leases.push(granted.lease);
            if counter == 2_900 {
                log.machine.take_changes();
            }
        }
        let rows = log.machine.to_rows();
        // A row covers 128 sequence numbers. Each closed lease uses two: one for the lock's loss record and one for the
        // lease end record.
        let written = rows.iter().filter(|(key, _)| key[0] == tag).count();
        assert!((1..=300 / ends_per_row + 2).contains(&written), "{written} rows for 300 ends: {reason:?}");
        let changes = log.machine.take_changes().rows;
        let changed = changes.iter().filter(|row| row.key[0] == tag).count();
        assert!(changed <= 2 * (100 / ends_per_row + 2), "{changed} rows changed by 100 ends: {reason:?}");
        let mut copy = StateMachine::from_rows(rows).unwrap().with_bounds(bounds);
        assert_eq!(copy.state_hash(), log.machine.state_hash());
        for (at, lease) in leases.into_iter().enumerate() {
            let end = log.machine.lease_end_reason(lease);
            assert_eq!(copy.lease_end_reason(lease), end, "lease {at}: {reason:?}");
            // At least the newest 300 records are retained, plus those that share a row with them.
            assert!(end == Some(reason) || (end.is_none() && at < 2_700), "lease {at}: {end:?}, not {reason:?}");
            assert!(end.is_none() || at + 300 + 1_024 >= 3_000, "lease {at} is never evicted: {reason:?}");
        }
    }
}

/// The applier uses this count to throttle itself while a snapshot is reading the checkpoint and no new checkpoint can
/// be written.
#[test]
fn changed_row_count_accumulates_until_take_changes() {
    let mut log = sample_log();
    assert!(log.machine.changed_row_count() >= log.machine.to_rows().len() - 1);
    log.machine.take_changes();
    assert_eq!(log.machine.changed_row_count(), 0);
    log.tick(10);
    assert_eq!(log.machine.changed_row_count(), 0, "the header is not counted");
    log.expect_granted(10, try_lock(req_id(5, 1), "d", 60_000));
    assert_eq!(log.machine.changed_row_count(), 4, "lease, grant, request and instance");
    log.machine.state_hash();
    log.tick(20);
    assert_eq!(log.machine.changed_row_count(), 4, "hashing does not drain changes");
    log.expect_granted(30, modify_acquire(try_lock(req_id(5, 2), "e", 60_000), |a| a.lowest_unanswered = 2));
    assert_eq!(log.machine.changed_row_count(), 7, "a row that changes twice counts once");
    assert_eq!(log.machine.take_changes().rows.len(), 1 + 7);
    log.restore_from_rows(Bounds::default());
    assert_eq!(log.machine.changed_row_count(), 0);
    let short = log.expect_granted(40, try_lock(req_id(6, 1), "short", 60_000));
    log.release(40, "short", short.grants[0].token);
    let changed = log.machine.changed_row_count();
    assert_eq!(log.machine.take_changes().rows.len(), 1 + changed, "transient rows are not counted");
}

/// Peeking has no side effects and returns the hash of the current rows.
#[test]
fn peek_state_hash_reflects_current_state() {
    let mut log = sample_log();
    for at in 10..30 {
        let peeked = log.machine.peek_state_hash();
        assert_eq!(peeked, log.machine.peek_state_hash());
        // On every other iteration, leave some rows dirty.
        assert!(at % 2 == 0 || peeked == log.machine.state_hash());
        log.expect_granted(at, try_lock(req_id(5, at), &format!("lock-{at}"), 60_000));
        assert_ne!(peeked, log.machine.peek_state_hash());
    }
}

#[test]
fn blank_entry_updates_applied_id_and_state_hash() {
    let mut log = TestLog::bootstrapped();
    let (entry, hash) = (EntryId { leader: log.leader, index: log.index + 1 }, log.machine.state_hash());
    log.machine.apply_blank(entry);
    assert_eq!(log.machine.last_applied(), Some(entry));
    assert_ne!(log.machine.state_hash(), hash, "the hash covers the applied id");
}

#[test]
#[should_panic(expected = "follows")]
fn reapplying_entry_panics() {
    let mut log = TestLog::bootstrapped();
    log.index -= 1;
    log.tick(0);
}

/// A panic leaves an entry partially applied, and that state must not reach the checkpoint.
#[test]
fn state_is_marked_inconsistent_after_apply_panics() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    assert!(log.machine.is_consistent());
    let again = log.machine.last_applied().expect("entries were applied");
    let batch = Batch { time: LogTime(1), stamped_by: again.leader, commands: Vec::new() };
    let applied = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| log.machine.apply(again, &batch)));
    assert!(applied.is_err() && !log.machine.is_consistent());
}

#[test]
fn multi_lock_request_stores_metadata_and_value_once() {
    let names: Vec<String> = (0..64).map(|number| format!("orders/{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for (level, copies) in [(LEVEL_SHARED_DETAILS - 1, 64), (LEVEL_SHARED_DETAILS, 1)] {
        let mut log = TestLog::bootstrapped_at_level(level);
        let mut acquire = new_acquire(req_id(1, 1), &names, 60_000, Wait::Try);
        (acquire.metadata, acquire.value) = ("m".repeat(1_024), vec![7; 4_096].into());
        let first = log.expect_granted(0, Operation::Acquire(acquire.clone())).grants[0].token;
        assert_eq!(log.machine.to_rows().iter().filter(|(_, row)| row.len() > 5_000).count(), copies);
        log.release(0, names[0], first);
        log.restore_from_rows(Bounds::default());
        let last = log.machine.get_lock(NAMESPACE, names[63]).unwrap().holders.remove(0);
        assert_eq!((last.metadata, last.value), (acquire.metadata, acquire.value));
    }
}
