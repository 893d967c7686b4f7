//! Namespaces that are closed to Redis clients (M130 to M133). `tests/reference` covers their combinations.

use leasehold_state_machine::*;

use crate::log::*;

fn set(user: &str, version: u32, is_closed: bool, previous_version: u32) -> Operation {
    let (namespace, user, details) = (NAMESPACE.into(), user.into(), String::new());
    let record = RedisMove { namespace, user, version, owner: OwningSide::Redis, is_closed, details };
    Operation::SetRedisMove(Box::new(SetRedisMove { record, previous_version }))
}

fn send(log: &mut TestLog, (user, copy_version): (&str, u32), operation: Operation) -> Outcome {
    let redis_sender = Some(RedisSender { user_hash: RedisSender::hash_user(user), copy_version });
    log.apply_batch(0, LeaderStamp { term: 1, node: 1 }, vec![Command { redis_sender, ..Command::new(operation) }])
        .remove(0)
}

fn try_lock(counter: u64) -> Acquire {
    new_acquire(req_id(1, counter), &[&format!("lock-{counter}")], 1_000, Wait::Try)
}

fn closed() -> Outcome {
    Outcome::Rejected(Rejection::ClosedToRedis { namespace: NAMESPACE.into(), owner: OwningSide::Redis })
}

#[test]
fn closed_namespace_admits_only_other_apis_and_the_current_copy() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_REDIS_MOVES);
    let Outcome::Granted(granted) = send(&mut log, ("ann", 0), Operation::Acquire(try_lock(1))) else { panic!() };
    assert_eq!([log.apply(0, set("", 7, true, 0)), log.apply(0, set("", 7, true, 0))], [Outcome::Done, Outcome::Done]);
    for operation in
        [Operation::Acquire(try_lock(2)), renew(granted.lease, None), release("lock-1", granted.grants[0].token)]
    {
        assert_eq!(send(&mut log, ("ann", 0), operation), closed());
    }
    assert!(matches!(log.apply(0, Operation::Acquire(try_lock(3))), Outcome::Granted(_)));
    assert!(matches!(send(&mut log, ("ann", 7), Operation::Acquire(try_lock(4))), Outcome::Granted(_)));

    assert!(matches!(log.apply(0, set("", 8, false, 6)), Outcome::Rejected(Rejection::Invalid { .. })));
    log.apply(0, set("", 8, false, 7));
    assert!(matches!(send(&mut log, ("ann", 7), Operation::Acquire(try_lock(5))), Outcome::Rejected(_)), "a late copy");
    assert!(matches!(send(&mut log, ("ann", 0), Operation::Acquire(try_lock(6))), Outcome::Granted(_)));
}

#[test]
fn record_of_a_user_closes_only_that_user_and_acquires_of_a_node_below_the_level() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_REDIS_MOVES);
    log.apply(0, set("ann", 7, true, 0));
    assert_eq!(send(&mut log, ("ann", 0), Operation::Acquire(try_lock(1))), closed());
    assert!(matches!(send(&mut log, ("bob", 0), Operation::Acquire(try_lock(2))), Outcome::Granted(_)));
    let unmarked =
        |counter, metadata: &str| Operation::Acquire(Acquire { metadata: metadata.into(), ..try_lock(counter) });
    assert_eq!(log.apply(0, unmarked(3, "redis 10.0.0.7:5000")), closed());
    assert!(matches!(log.apply(0, unmarked(4, "redis cleanup job")), Outcome::Granted(_)));
}

#[test]
fn records_and_marked_commands_need_their_level_and_are_limited() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_REDIS_MOVES - 1);
    let too_low = Outcome::Rejected(Rejection::FormatLevel { required: 7, current: 6 });
    assert_eq!(log.apply(0, set("", 1, true, 0)), too_low);
    assert_eq!(send(&mut log, ("ann", 0), Operation::Acquire(try_lock(1))), too_low);
    log.apply(0, Operation::SetLevel(SetLevel { level: LEVEL_REDIS_MOVES }));
    let outcomes: Vec<_> = (0..=REDIS_MOVES_MAX).map(|user| log.apply(0, set(&user.to_string(), 1, true, 0))).collect();
    assert_eq!(outcomes.iter().position(|outcome| *outcome != Outcome::Done), Some(REDIS_MOVES_MAX));
    assert_eq!(log.apply(0, set("0", 2, false, 1)), Outcome::Done);
}

fn set_open(user: &str, version: u32, owner: OwningSide, previous_version: u32) -> Operation {
    let (namespace, user, details) = (NAMESPACE.into(), user.into(), String::new());
    let record = RedisMove { namespace, user, version, owner, is_closed: false, details };
    Operation::SetRedisMove(Box::new(SetRedisMove { record, previous_version }))
}

#[test]
fn only_the_current_open_record_of_the_cluster_can_be_finished() {
    use OwningSide::{Cluster, Finished};
    let mut log = TestLog::bootstrapped_at_level(LEVEL_REDIS_MOVES);
    log.apply(0, set_open("ann", 1, Cluster, 0));
    let too_low = Outcome::Rejected(Rejection::FormatLevel { required: 8, current: 7 });
    assert_eq!(log.apply(0, set_open("ann", 2, Finished, 1)), too_low);
    log.apply(0, Operation::SetLevel(SetLevel { level: LEVEL_FINISHED_MOVES }));
    log.apply(0, set("", 5, true, 0));
    for (user, previous_version) in [("ann", 9), ("", 5), ("bob", 5)] {
        let outcome = log.apply(0, set_open(user, 2, Finished, previous_version));
        assert!(matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })), "{user}: {outcome:?}");
    }
    assert_eq!(log.apply(0, set_open("ann", 2, Finished, 1)), Outcome::Done);
    assert!(matches!(send(&mut log, ("ann", 0), Operation::Acquire(try_lock(1))), Outcome::Granted(_)));
    assert!(matches!(send(&mut log, ("ann", 1), Operation::Acquire(try_lock(2))), Outcome::Rejected(_)), "a late copy");
}

#[test]
fn full_namespace_leaves_room_for_others_and_a_restore_drops_no_record() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_FINISHED_MOVES);
    let mut records = Vec::new();
    let counts = ["a", "b", "c"].map(|namespace| {
        let before = records.len();
        for user in 0..=REDIS_MOVES_MAX {
            let Operation::SetRedisMove(mut change) = set(&format!("{user:03}"), 1, true, 0) else { unreachable!() };
            change.record.namespace = namespace.into();
            if log.apply(0, Operation::SetRedisMove(change.clone())) == Outcome::Done {
                records.push(change.record);
            }
        }
        records.len() - before
    });
    assert_eq!(counts, [REDIS_MOVES_MAX, 4, 4]);
    let Operation::Restore(mut restore) = crate::cluster_restore::restore_operation() else { unreachable!() };
    restore.bootstrap.level = LEVEL_FINISHED_MOVES;
    restore.redis_moves = records.iter().rev().cloned().collect();
    let mut restored = TestLog::empty(Bounds::default());
    restored.apply(0, Operation::Restore(restore));
    assert_eq!(restored.machine.redis_moves().len(), records.len());
    assert!(restored.machine.redis_moves().iter().all(|record| record.version != 1), "an earlier command could go on");
}

#[test]
fn user_hash_never_changes() {
    assert_eq!(RedisSender::hash_user(""), 0xd1fb_a762_150c_532c, "SipHash-1-3 with a zero key");
}
