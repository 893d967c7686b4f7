//! This crate's fuzz targets (see `tests/fuzz`), and their seeds, which are built from real data.
//!
//! Compiled only for tests and with `--cfg fuzzing`.

use bytes::Bytes;
use leasehold_proto::v1;
use leasehold_proto::v1::operation::Operation as Request;
use leasehold_state_machine::{
    Batch, BootstrapCluster, CancelAcquire, CloseLease, ClusterId, Command, EntryId, ForceRelease, LEVEL_MAX,
    LeaderStamp, LeaseRequest, Limits, LogTime, Operation, Outcome, Rejection, Release, Renew, SetValue, StateMachine,
};
use prost::Message;

use crate::dapr::fuzzing as dapr;
use crate::error::CallError;
use crate::http::v1::connect::fuzzing as websocket;
use crate::redis::fuzzing as redis;
use crate::{calls, convert, validate};

/// A fuzz target's name, entry point and seeds. The entry point returns whether the input could be parsed.
pub type Target = (&'static str, fn(&[u8]) -> bool, fn() -> Vec<Vec<u8>>);

/// All fuzz targets of this crate.
pub const TARGETS: &[Target] = &[
    ("requests", fuzz_requests, request_seeds),
    ("texts", fuzz_text_parsers, text_seeds),
    ("dapr_bodies", dapr::fuzz_bodies, dapr::body_seeds),
    ("websocket", websocket::fuzz_messages, websocket::seeds),
];

const LEADER_STAMP: LeaderStamp = LeaderStamp { term: 1, node: 1 };
const MS_PER_ENTRY: u64 = 100;

/// Decodes and applies a `Connect` stream message. The state machine must not reject a validated command as malformed,
/// and every outcome must be encodable as a response.
fn fuzz_requests(data: &[u8]) -> bool {
    let Ok(message) = v1::ConnectRequest::decode(data) else { return false };
    let mut machine = StateMachine::new();
    let bootstrap =
        BootstrapCluster { cluster: ClusterId(7), counter_start: 1 << 40, limits: Limits::default(), level: LEVEL_MAX };
    apply_operation(&mut machine, Operation::Bootstrap(bootstrap));
    let mut is_parsed = false;
    for operation in message.operations {
        let Some(request) = operation.operation else { continue };
        match validate_request(&machine, request) {
            Ok(Some(operation)) => {
                let text = format!("{operation:?}");
                let exempt_fields = state_dependent_fields(&operation);
                let outcome = apply_operation(&mut machine, operation);
                let malformed = match &outcome {
                    Outcome::Rejected(Rejection::Invalid { field, .. }) => !exempt_fields.contains(&field.as_str()),
                    _ => false,
                };
                assert!(!malformed, "{text} passed validation but returned {outcome:?}");
                encode_outcome(outcome);
                is_parsed = true;
            }
            Ok(None) => is_parsed = true,
            // Every error must have a message.
            Err(error) => assert!(!crate::error::status::to_stream_error(&error).message.is_empty()),
        }
    }
    is_parsed
}

/// Returns the fields that only the state machine can validate, because they must match the grant being converted or
/// the session's namespace.
fn state_dependent_fields(operation: &Operation) -> &'static [&'static str] {
    let Operation::Acquire(acquire) = operation else { return &[] };
    match acquire.lease {
        LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => &[],
        LeaseRequest::Session { .. } => &["session"],
        LeaseRequest::Convert { .. } => &["locks[0].mode", "actor"],
    }
}

fn apply_operation(machine: &mut StateMachine, operation: Operation) -> Outcome {
    let index = machine.last_applied().map_or(0, |entry| entry.index) + 1;
    let command = Command::new(operation);
    let batch = Batch { time: LogTime(index * MS_PER_ENTRY), stamped_by: LEADER_STAMP, commands: vec![command] };
    let mut effects = machine.apply(EntryId { leader: LEADER_STAMP, index }, &batch);
    let mut events = Vec::new();
    for event in &effects.events {
        convert::push_watch_events(event, |_| true, &mut events);
    }
    let encoded = v1::WatchResponse { events, ..Default::default() }.encode_to_vec();
    assert!(v1::WatchResponse::decode(&*encoded).is_ok());
    effects.outcomes.remove(0)
}

/// Validates a request as its handler does. Returns its command, or `None` for a read.
fn validate_request(machine: &StateMachine, request: Request) -> Result<Option<Operation>, CallError> {
    let limits = |namespace: &str| machine.limits(namespace).into_owned();
    let command = match request {
        Request::Acquire(mut message) => {
            let namespace = validate::namespace(std::mem::take(&mut message.namespace))?;
            let request = validate::request_id(message.request_id.unwrap_or(v1::RequestId { client: 1, counter: 1 }))?;
            let (lowest_unanswered, limits) = (message.lowest_unanswered, limits(&namespace));
            let acquire = validate::acquire_request(message, namespace, request, lowest_unanswered)?;
            validate::check_acquire(&acquire, &limits)?;
            Operation::Acquire(acquire)
        }
        Request::Cancel(message) => {
            let id = message.request_id.ok_or_else(|| CallError::invalid("request_id", "is missing"))?;
            let (request, attempt) = (validate::request_id(id)?, validate::attempt(message.attempt));
            Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: false })
        }
        Request::Release(message) => {
            let namespace = validate::namespace(message.namespace.clone())?;
            let locks = validate::release_request(&message)?;
            let all_or_nothing = message.all_or_nothing && locks.len() > 1;
            Operation::Release(Release { namespace, locks, all_or_nothing, exit_status: message.exit_status })
        }
        Request::Renew(message) => {
            let leases = validate::renewals(&message.leases)?;
            let all_or_nothing = message.all_or_nothing && leases.len() > 1;
            Operation::Renew(Renew { leases, all_or_nothing })
        }
        Request::CloseLease(message) => {
            Operation::CloseLease(CloseLease { lease: validate::lease_id("lease", &message.lease)? })
        }
        Request::OpenSession(message) => {
            let namespace = validate::namespace(message.namespace.clone())?;
            let limits = limits(&namespace);
            Operation::OpenSession(validate::open_session_request(message, namespace, &limits)?)
        }
        Request::SetValue(message) => {
            let namespace = validate::namespace(message.namespace)?;
            let limits = limits(&namespace);
            validate::lock_name("name", &message.name)?;
            let token = validate::fencing_token("token", message.token)?;
            validate::check_value(&message.value, &limits)?;
            let (name, version, value) = (message.name, message.version, Bytes::from(message.value));
            Operation::SetValue(SetValue { namespace, name, token, version, value })
        }
        Request::ForceRelease(message) => {
            let namespace = validate::namespace(message.namespace)?;
            let limits = limits(&namespace);
            validate::lock_name("name", &message.name)?;
            let token = validate::fencing_token("token", message.token)?;
            validate::reason(&message.reason, &limits)?;
            Operation::ForceRelease(ForceRelease { namespace, name: message.name, token, reason: message.reason })
        }
        read => return run_read(machine, read).map(|()| None),
    };
    Ok(Some(command))
}

fn run_read(machine: &StateMachine, request: Request) -> Result<(), CallError> {
    match request {
        Request::Get(message) => {
            let namespace = validate::namespace(message.namespace)?;
            validate::lock_name("name", &message.name)?;
            if let Some(view) = machine.get_lock(&namespace, &message.name) {
                let _ = convert::lock_info(machine, view, 1).encode_to_vec();
            }
        }
        Request::List(message) => {
            let namespace = validate::namespace(message.namespace)?;
            validate::prefix(&message.prefix)?;
            let size = validate::page_size(message.page_size)?;
            let after = calls::fuzzing::decode_page_token(&message.page_token)?;
            for view in machine.list_locks(&namespace, &message.prefix, after.as_deref(), size) {
                let _ = convert::lock_info(machine, view, 1).encode_to_vec();
            }
        }
        Request::CheckToken(message) => {
            let namespace = validate::namespace(message.namespace)?;
            validate::lock_name("name", &message.name)?;
            let token = validate::fencing_token("token", message.token)?;
            let _ =
                convert::check_token_response(machine.check_token(&namespace, &message.name, token), 1).encode_to_vec();
        }
        Request::GetSession(message) => {
            let session = machine.get_session(validate::session_id("session", &message.session)?);
            let _ = session.map(|view| convert::session_info(view).encode_to_vec());
        }
        Request::ListSessions(message) => {
            let namespace = validate::namespace(message.namespace)?;
            let size = validate::page_size(message.page_size)?;
            let after = calls::fuzzing::decode_page_token(&message.page_token)?;
            let after = after.map(|id| validate::session_id("page_token", &id)).transpose()?;
            let _ = machine.list_sessions(&namespace, after, size).into_iter().map(convert::session_info).count();
        }
        Request::Watch(message) => drop(validate::watch_request(message)?),
        _ => {}
    }
    Ok(())
}

fn encode_outcome(outcome: Outcome) {
    let bytes = match outcome {
        Outcome::Granted(granted) => convert::granted_response(granted).encode_to_vec(),
        Outcome::Held(held) => convert::held_response(held).encode_to_vec(),
        Outcome::Ended(ended) => convert::ended_response(ended).encode_to_vec(),
        Outcome::Deadlock(deadlock) => convert::deadlock_response(deadlock).encode_to_vec(),
        Outcome::Cancelled(cancelled) => convert::cancel_response(cancelled).encode_to_vec(),
        Outcome::Released(released) => convert::release_response(&released, true).encode_to_vec(),
        Outcome::ForceReleased(released) => convert::force_release_response(released).encode_to_vec(),
        Outcome::ValueSet(set) => convert::set_value_response(set).encode_to_vec(),
        Outcome::Rejected(rejection) => {
            crate::error::status::to_stream_error(&CallError::from(rejection)).encode_to_vec()
        }
        _ => Vec::new(),
    };
    drop(bytes);
}

fn request_seeds() -> Vec<Vec<u8>> {
    const SESSION_ID: &str = "00112233445566778899aabbccddeeff";
    let lock = |name: &str| v1::LockRequest { name: name.into(), ..Default::default() };
    let acquire = v1::AcquireRequest {
        request_id: Some(v1::RequestId { client: 7, counter: 3 }),
        attempt: 1,
        lowest_unanswered: 2,
        locks: vec![lock("a"), v1::LockRequest { mode: v1::Mode::Permits.into(), permits: 1, limit: 3, ..lock("b") }],
        owner: "me".into(),
        metadata: "m".into(),
        ttl_ms: 30_000,
        wait_ms: Some(500),
        lock_delay_ms: 10,
        min_hold_ms: 0,
        value: vec![1, 2],
        ..Default::default()
    };
    let session_acquire = v1::AcquireRequest {
        request_id: Some(v1::RequestId { client: 7, counter: 4 }),
        locks: vec![v1::LockRequest { mode: v1::Mode::Shared.into(), ..lock("c") }],
        session: SESSION_ID.into(),
        actor: "task".into(),
        ..Default::default()
    };
    let (token, name) = (1 << 40, String::from("a"));
    let convert = v1::AcquireRequest {
        request_id: Some(v1::RequestId { client: 7, counter: 5 }),
        locks: vec![lock("c")],
        replaces: token + 2,
        ..Default::default()
    };
    let held = v1::HeldLock { name: name.clone(), token };
    let renew = v1::RenewLease { lease: SESSION_ID.into(), ttl_ms: 900, exact_for_token: token + 2 };
    let after = Some(v1::Revision { index: 3, ordinal: 1 });
    let target = Some(v1::watch_request::Target::Prefix("a".into()));
    let open =
        v1::OpenSessionRequest { session: SESSION_ID.into(), owner: "o".into(), ttl_ms: 500, ..Default::default() };
    let operations = [
        Request::OpenSession(open),
        Request::Acquire(acquire),
        Request::Acquire(session_acquire),
        Request::Acquire(convert),
        Request::Get(v1::GetRequest { name: name.clone(), ..Default::default() }),
        Request::List(v1::ListRequest { prefix: "a".into(), page_token: "161".into(), ..Default::default() }),
        Request::CheckToken(v1::CheckTokenRequest { name: name.clone(), token, ..Default::default() }),
        Request::SetValue(v1::SetValueRequest { name: name.clone(), token, value: vec![9], ..Default::default() }),
        Request::Renew(v1::RenewRequest { leases: vec![renew], all_or_nothing: false }),
        Request::GetSession(v1::GetSessionRequest { session: SESSION_ID.into(), ..Default::default() }),
        Request::ListSessions(v1::ListSessionsRequest::default()),
        Request::Watch(v1::WatchRequest { target, after, ..Default::default() }),
        Request::Release(v1::ReleaseRequest { locks: vec![held], ..Default::default() }),
        Request::ForceRelease(v1::ForceReleaseRequest { name, token, reason: "why".into(), ..Default::default() }),
        Request::Cancel(v1::CancelAcquireRequest {
            request_id: Some(v1::RequestId { client: 7, counter: 3 }),
            attempt: 1,
        }),
        Request::CloseLease(v1::CloseLeaseRequest { lease: SESSION_ID.into() }),
        Request::StopWatch(9),
    ];
    let operation = |(id, operation)| v1::Operation { id, timeout_ms: 5, operation: Some(operation) };
    let operations: Vec<v1::Operation> = (1..).zip(operations).map(operation).collect();
    let message = |operations| v1::ConnectRequest { operations }.encode_to_vec();
    operations.iter().cloned().map(|one| message(vec![one])).chain([message(operations.clone())]).collect()
}

/// Fuzzes the string parsers for ids, page tokens, timeouts, and Dapr and Redis names. The first byte selects the
/// parser.
fn fuzz_text_parsers(data: &[u8]) -> bool {
    let Some((kind, bytes)) = data.split_first() else { return false };
    if kind % 5 == 4 {
        return redis::fuzz_keys_and_values(bytes);
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    match kind % 5 {
        0 => validate::lease_id("lease", text).is_ok_and(|id| {
            assert_eq!(validate::lease_id("lease", &id.to_string()).ok(), Some(id));
            true
        }),
        1 => calls::fuzzing::check_page_token(text),
        2 => calls::fuzzing::check_grpc_timeout(text),
        _ => dapr::fuzz_lock_names(text),
    }
}

fn text_seeds() -> Vec<Vec<u8>> {
    let texts: [(u8, &str); 7] = [
        (0, "00112233445566778899aabbccddeeff"),
        (0, "0000000000000001"),
        (1, "16ac3a9"),
        (2, "250m"),
        (3, "orders\nr1"),
        (4, "worker-7"),
        (4, "hex:00ff"),
    ];
    texts.into_iter().map(|(kind, text)| [&[kind], text.as_bytes()].concat()).collect()
}

#[cfg(test)]
#[path = "../../../tests/fuzz/src/replay.rs"]
mod replay;

#[test]
fn fuzz_corpus_replays_without_panic() {
    let fuzz_dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    replay::replay_corpus(&fuzz_dir, TARGETS);
}
