//! Tests that malformed input is rejected without panics or large allocations. This is a separate test binary because
//! it measures the process's peak memory.
#![allow(clippy::unwrap_used)]

use std::num::NonZeroU64;

use bytes::Bytes;
use leasehold_state_machine::codec::{self, DecodeError};
use leasehold_state_machine::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

fn sample_command() -> Command {
    Command {
        principal: Some("somebody".into()),
        redis_sender: None,
        not_after: Some(LogTime(123_456_789)),
        operation: Operation::Acquire(Acquire {
            request: RequestId { client: u64::MAX, counter: 300 },
            attempt: 2,
            lowest_unanswered: 299,
            namespace: "default".into(),
            locks: vec![
                LockRequest { name: "a".into(), mode: Mode::Exclusive },
                LockRequest { name: "größer".into(), mode: Mode::Shared },
                LockRequest { name: "c".into(), mode: Mode::Permits { permits: 2, limit: u32::MAX } },
            ],
            owner: "user@host:1".into(),
            metadata: "m".repeat(300),
            lease: LeaseRequest::Dedicated { ttl_ms: 30_000 },
            wait: Wait::For { wait_ms: 1 },
            actor: Some("task 1".into()),
            lock_delay_ms: 5,
            value: Bytes::from_static(b"\0value"),
            ..Acquire::default()
        }),
    }
}

fn sample_operations() -> Vec<Operation> {
    let Operation::Acquire(acquire) = sample_command().operation else { unreachable!() };
    let request = acquire.request;
    vec![
        Operation::Bootstrap(BootstrapCluster {
            cluster: ClusterId(u128::MAX),
            counter_start: 1 << 52,
            limits: Limits::default(),
            level: LEVEL_MAX,
        }),
        Operation::Acquire(Acquire { wait: Wait::Try, ..acquire.clone() }),
        Operation::Acquire(Acquire { lease: LeaseRequest::Session { session: LeaseId(1 << 64) }, ..acquire.clone() }),
        Operation::Acquire(Acquire { lease: LeaseRequest::Convert { token: FencingToken(9) }, actor: None, ..acquire }),
        Operation::CancelAcquire(CancelAcquire { request, attempt: u32::MAX, unless_renewed: true }),
        Operation::Release(Release {
            namespace: "n".into(),
            locks: vec![HeldLock { name: "l".into(), token: FencingToken(7) }; 2],
            all_or_nothing: true,
            exit_status: Some(i32::MIN),
        }),
        Operation::Renew(Renew {
            leases: vec![
                RenewLease {
                    lease: LeaseId(u128::MAX),
                    ttl_ms: Some(1),
                    exact_for_token: Some(FencingToken(3))
                };
                3
            ],
            all_or_nothing: true,
        }),
        Operation::ConditionalRenew(ConditionalRenew {
            renew: Renew {
                leases: vec![
                    RenewLease { lease: LeaseId(1), ttl_ms: Some(1), exact_for_token: Some(FencingToken(3)) };
                    2
                ],
                all_or_nothing: true,
            },
            renewal_counts: vec![0, u32::MAX],
        }),
        Operation::CloseLease(CloseLease { lease: LeaseId(0) }),
        Operation::Tick,
        Operation::SetLevel(SetLevel { level: 1 }),
        Operation::OpenSession(OpenSession {
            session: LeaseId(u128::MAX),
            namespace: "n".into(),
            ttl_ms: 30_000,
            owner: "user@host:1".into(),
            metadata: "m".into(),
        }),
        Operation::SetValue(SetValue {
            namespace: "n".into(),
            name: "l".into(),
            token: FencingToken(7),
            version: u64::MAX,
            value: Bytes::from_static(b"v"),
        }),
        Operation::ForceRelease(ForceRelease {
            namespace: "n".into(),
            name: "l".into(),
            token: FencingToken(7),
            reason: "why".into(),
        }),
        Operation::AbandonAcquire(AbandonAcquire { request, attempt: 1 }),
        Operation::ChangeLimits(ChangeLimits {
            namespace: Some("n".into()),
            changes: Limit::ALL.map(|limit| LimitChange { limit, value: Some(u64::MAX) }).to_vec(),
        }),
        Operation::Restore(RestoreCluster {
            bootstrap: BootstrapCluster {
                cluster: ClusterId(1),
                counter_start: 5,
                limits: Limits::default(),
                level: 3,
            },
            limit_overrides: [("n".to_owned(), [(Limit::LeasesMax, 7)].into())].into(),
            grace_period_ms: u64::MAX,
            replaced_clusters: vec![ReplacedCluster { cluster: ClusterId(2), addresses: vec!["host:1".into()] }],
            access_entries: Vec::new(),
            token_required: true,
            settings: vec![Setting::RedisDatabase { database: 255, namespace: "n".into() }],
            pattern_states: vec![PatternState { locks: [("a".into(), true)].into(), ..PatternState::default() }],
            redis_moves: Vec::new(),
        }),
        Operation::EndGracePeriod,
        Operation::RaiseCounters(RaiseCounters { minimum: u64::MAX }),
        Operation::ShortenGracePeriod(ShortenGracePeriod { until: LogTime(u64::MAX) }),
    ]
}

/// Returns operations with the encoding that FORMAT.md specifies.
fn golden_operations() -> [(Operation, &'static [u8]); 23] {
    let update = |change, latch| {
        let (namespace, name, token) = ("n".into(), "a".into(), FencingToken(7));
        Operation::UpdateGrant(Box::new(UpdateGrant { namespace, name, token, version: 4, change, latch }))
    };
    let keep = GrantChange::Keep { update_id: 5, value: "v".into(), ttl_ms: Some(6) };
    let latch = SetLatch { name: "l".into(), result: -2, ttl_ms: 9 };
    let setting = Setting::RedisDatabase { database: 3, namespace: "n".into() };
    let set = |setting| Operation::ChangeSetting(ChangeSetting::Set(setting));
    let pattern = TrackedPattern {
        namespace: "n".into(),
        pattern: "a*".into(),
        since_unix_ms: 4,
        expect_every_ms: 5,
        held_max_ms: 6,
        wait_max_ms: 7,
        without_metrics: true,
    };
    let release = |exit_status| {
        let locks = vec![HeldLock { name: "a".into(), token: FencingToken(7) }];
        Operation::Release(Release { namespace: "n".into(), locks, all_or_nothing: false, exit_status })
    };
    let [namespace, user, details] = ["n", "u", "d"].map(String::from);
    let record = RedisMove { namespace, user, version: 7, owner: OwningSide::Redis, is_closed: true, details };
    let end_hold = EndHold { request: RequestId { client: 4, counter: 5 }, exit_status: Some(-9), token: None };
    let (request, call_id) = (end_hold.request, LockCallId(NonZeroU64::new(8).unwrap()));
    let hold = |min_hold_ms, call| {
        let (lease, wait) = (LeaseRequest::Hold { ttl_ms: 6 }, Wait::Try);
        let acquire = Acquire { request, attempt: 0, lease, wait, min_hold_ms, ..Acquire::default() };
        Operation::Hold(Hold { acquire, token: Some(FencingToken(7)), call })
    };
    [
        (release(None), b"\x03\x01n\x01\x01a\x07\x00"),
        (release(Some(0)), b"\x03\x01n\x01\x01a\x07\x00\x01\x00"),
        (release(Some(3)), b"\x03\x01n\x01\x01a\x07\x00\x01\x06"),
        (Operation::EndHold(end_hold), b"\x13\x04\x05\x01\x11"),
        (Operation::EndHold(EndHold { token: Some(FencingToken(7)), ..end_hold }), b"\x13\x04\x05\x01\x11\x02\x01\x07"),
        (hold(0, None), b"\x12\x04\x05\0\0\0\0\0\0\x03\x06\0\0\0\0\x01\x07"),
        (
            hold(3, Some(LockCall { id: call_id, node: 2, is_resumed: true })),
            b"\x12\x04\x05\0\0\0\0\0\0\x03\x06\0\0\0\0\x01\x07\x01\x03\x20\x01\x08\x02\x01",
        ),
        (
            Operation::AbandonHolds([Some(call_id), None].map(|call| AbandonedHold { request, call }).to_vec()),
            b"\x1d\x02\x04\x05\x01\x08\x04\x05\x00",
        ),
        (
            Operation::CancelWaits(CancelWaits { namespace: "n".into(), name: "a".into(), requests: vec![request] }),
            b"\x1e\x01n\x01a\x01\x04\x05",
        ),
        (
            set(Setting::Semaphore {
                namespace: "n".into(),
                name: "a".into(),
                limit: StoredLimit { slot_count: 4, excluded: [2].into() },
            }),
            b"\x18\x00\x05\x01n\x01a\x04\x01\x02",
        ),
        (update(keep, None), b"\x16\x01n\x01a\x07\x04\x00\x05\x01v\x01\x06\x00"),
        (update(GrantChange::Release, Some(latch)), b"\x16\x01n\x01a\x07\x04\x01\x01\x01l\x03\x09"),
        (Operation::DeleteLatch(DeleteLatch { namespace: "n".into(), name: "l".into() }), b"\x17\x01n\x01l"),
        (set(setting.clone()), b"\x18\x00\x00\x03\x01n"),
        (Operation::ChangeSetting(ChangeSetting::Remove(setting)), b"\x18\x01\x00\x03\x01n"),
        (set(Setting::Tracked(pattern)), b"\x18\x00\x01\x01n\x02a*\x04\x05\x06\x07\x01"),
        (set(Setting::RateLimit { principal: "p".into(), per_second: 9 }), b"\x18\x00\x02\x01p\x09"),
        (set(Setting::MetricsKey([b'k'; 32])), b"\x18\x00\x03kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk"),
        (set(Setting::DaprAppIdRequired), b"\x18\x00\x04"),
        (Operation::SetWallClock { unix_ms: 7 }, b"\x19\x07"),
        (
            Operation::SetRedisMove(Box::new(SetRedisMove { record, previous_version: 6 })),
            b"\x1a\x01n\x01u\x07\x01\x01\x01d\x06",
        ),
        (Operation::RaiseTokens { minimum: 7 }, b"\x1b\x07"),
        (
            Operation::ConditionalChangeAccess { change: ChangeAccess::Revoke { name: "p".into() }, version: 7 },
            b"\x1c\x04\x01p\x07",
        ),
    ]
}

fn sample_batch() -> (Batch, Bytes) {
    let mut commands = vec![sample_command()];
    commands.extend(
        sample_operations().into_iter().chain(golden_operations().map(|(operation, _)| operation)).map(Command::new),
    );
    let encoded: Vec<Bytes> = commands.iter().map(codec::encode_command).collect();
    let batch = Batch { time: LogTime(99), stamped_by: LeaderStamp { term: 3, node: 2 }, commands };
    let bytes = codec::encode_batch(batch.time, batch.stamped_by, &encoded);
    (batch, bytes)
}

#[test]
fn batch_of_sample_operations_round_trips() {
    let (batch, bytes) = sample_batch();
    assert_eq!(codec::decode_batch(&bytes).unwrap(), batch);
}

#[test]
fn operations_have_the_documented_encoding() {
    for (operation, bytes) in golden_operations() {
        let command = Command::new(operation);
        assert_eq!(codec::encode_command(&command), [&[2, 0, 0], bytes].concat(), "{command:?}");
    }
}

#[test]
fn redis_sender_follows_the_tail_of_the_operation() {
    let operation =
        Operation::EndHold(EndHold { request: RequestId { client: 4, counter: 5 }, exit_status: Some(3), token: None });
    let command =
        Command { redis_sender: Some(RedisSender { user_hash: 9, copy_version: 7 }), ..Command::new(operation) };
    let bytes = b"\x02\x00\x00\x13\x04\x05\x01\x06\x40\x01\x09\x07";
    assert_eq!(codec::encode_command(&command), bytes[..]);
    assert_eq!(codec::decode_command(bytes), Ok(command));
}

#[test]
fn unknown_version_and_empty_input_are_rejected() {
    let mut command = codec::encode_command(&sample_command()).to_vec();
    command[0] = codec::VERSION + 1;
    let unknown = DecodeError::UnsupportedVersion { found: codec::VERSION + 1 };
    assert_eq!(codec::decode_command(&command), Err(unknown.clone()));
    let mut batch = sample_batch().1.to_vec();
    batch[0] = codec::VERSION + 1;
    assert_eq!(codec::decode_batch(&batch), Err(unknown));
    assert_eq!(codec::decode_command(&[]), Err(DecodeError::Empty));
    assert_eq!(codec::decode_batch(&[]), Err(DecodeError::Empty));
}

#[test]
fn unassigned_operation_number_is_rejected() {
    let mut command = codec::encode_command(&Command::new(Operation::Tick)).to_vec();
    assert_eq!(command.pop(), Some(6), "the operation's number comes last");
    assert!(codec::decode_command(&[&command[..], &[7]].concat()).is_err());
    let set_level = Command::new(Operation::SetLevel(SetLevel { level: 3 }));
    assert_eq!(codec::decode_command(&[&command[..], &[8, 3]].concat()), Ok(set_level));
}

#[test]
fn trailing_bytes_are_rejected() {
    let mut command = codec::encode_command(&sample_command()).to_vec();
    command.push(0);
    assert_eq!(codec::decode_command(&command), Err(DecodeError::TrailingBytes(1)));
    let mut batch = sample_batch().1.to_vec();
    batch.extend([0; 5]);
    assert_eq!(codec::decode_batch(&batch), Err(DecodeError::TrailingBytes(5)));
}

#[test]
fn truncated_input_is_rejected() {
    let command = codec::encode_command(&sample_command());
    for length in 0..command.len() {
        assert!(codec::decode_command(&command[..length]).is_err(), "{length} bytes");
    }
    let batch = sample_batch().1;
    for length in 0..batch.len() {
        assert!(codec::decode_batch(&batch[..length]).is_err(), "{length} bytes");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn huge_length_prefix_is_rejected_without_large_allocation() {
    let before_kib = peak_rss_kib();
    let huge_batch = vec![0; codec::BATCH_BYTES_MAX + 1];
    assert!(matches!(codec::decode_batch(&huge_batch), Err(DecodeError::TooLarge { .. })));
    // A batch that declares 2^32 - 1 commands, then a string and several lists that declare 2^63 items.
    let mut many = codec::encode_batch(LogTime(0), LeaderStamp::default(), &[]).to_vec();
    let count = many.len() - 4;
    many[count..].fill(0xff);
    assert!(codec::decode_batch(&many).is_err());
    let with_huge_length =
        |prefix: &[u8]| [&[codec::VERSION][..], prefix, &[253], &(1u64 << 63).to_le_bytes()].concat();
    assert!(codec::decode::<String>(&with_huge_length(&[])).is_err());
    assert!(codec::decode::<Vec<LockRequest>>(&with_huge_length(&[])).is_err());
    assert!(codec::decode::<Vec<u128>>(&with_huge_length(&[])).is_err());
    assert!(codec::decode::<Renew>(&with_huge_length(&[])).is_err());
    // A length just below the limit, which passes the size check.
    let plausible_length = [&[codec::VERSION, 252][..], &(15u32 << 20).to_le_bytes()].concat();
    assert!(codec::decode::<Vec<u8>>(&plausible_length).is_err());
    assert!(codec::decode::<Vec<LockRequest>>(&plausible_length).is_err());
    assert!(peak_rss_kib() - before_kib < 64 << 10, "{} KiB", peak_rss_kib() - before_kib);
}

#[test]
fn decoder_does_not_panic_on_corrupt_input() {
    let seed: u64 = rand::random();
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let (_, batch) = sample_batch();
    let mut machine = StateMachine::new();
    machine.apply_membership(EntryId { index: 1, ..EntryId::default() }, vec![1; 40]);
    let rows = machine.to_rows();
    for _ in 0..50_000 {
        let mut bytes = vec![0; rng.random_range(0..200)];
        rng.fill(&mut bytes[..]);
        if let Some(first) = bytes.first_mut()
            && rng.random_bool(0.9)
        {
            *first = codec::VERSION;
        }
        let _ = codec::decode_command(&bytes);
        let _ = codec::decode_batch(&bytes);
        let _ = decode_header(&bytes);
        let mut corrupt = batch.to_vec();
        for _ in 0..rng.random_range(1..4) {
            let offset = rng.random_range(0..corrupt.len());
            corrupt[offset] = rng.random();
        }
        let _ = codec::decode_batch(&corrupt);
        let key = vec![rng.random_range(0..10), 1, 2, 3, 4, 5, 6, 7, 8];
        let _ = StateMachine::from_rows(rows.iter().cloned().chain([(key, bytes)]));
    }
}

/// Returns the peak resident set size of this process.
fn peak_rss_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
