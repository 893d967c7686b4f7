//! Benchmarks for request decoding and response encoding on the node that receives a call.

use std::hint::black_box;

use bytes::Bytes;
use leasehold_frontend::bench_support;
use leasehold_proto::v1;
use leasehold_state_machine::{Limits, Operation, Outcome};
use prost::Message as _;

use super::log::{LogDriver, try_lock_op};
use super::measure as count;

const ROUNDS: u64 = 32;
const CLIENTS: u64 = 128;
const TTL_MS: u64 = 30_000;

/// Returns the encoded request that is equivalent to `try_lock_op`.
fn encoded_request(client_id: u64) -> Bytes {
    let Operation::Acquire(acquire) = try_lock_op(client_id, 1, TTL_MS) else { panic!("expected an acquire") };
    let locks = acquire.locks.into_iter().map(|lock| v1::LockRequest { name: lock.name, ..Default::default() });
    let message = v1::AcquireRequest {
        namespace: acquire.namespace,
        locks: locks.collect(),
        owner: acquire.owner,
        ttl_ms: TTL_MS,
        request_id: Some(v1::RequestId { client: acquire.request.client, counter: acquire.request.counter }),
        attempt: acquire.attempt,
        lowest_unanswered: acquire.lowest_unanswered,
        ..Default::default()
    };
    Bytes::from(message.encode_to_vec())
}

/// Decodes and validates acquire requests.
pub(super) fn acquire() -> u64 {
    let (requests, limits): (Vec<Bytes>, _) = ((0..CLIENTS).map(encoded_request).collect(), Limits::default());
    let operation = bench_support::decode_acquire(requests[0].clone(), &limits);
    assert_eq!(operation, try_lock_op(0, 1, TTL_MS));
    for _ in 0..ROUNDS {
        count(|| {
            requests.iter().for_each(|bytes| drop(black_box(bench_support::decode_acquire(bytes.clone(), &limits))))
        });
    }
    ROUNDS * CLIENTS
}

fn encode_responses(outcomes: &[Outcome]) -> u64 {
    assert_eq!(outcomes.len() as u64, CLIENTS);
    for _ in 0..ROUNDS {
        let outcomes = outcomes.to_vec();
        count(|| outcomes.into_iter().for_each(|outcome| drop(black_box(bench_support::encode_response(outcome)))));
    }
    ROUNDS * CLIENTS
}

/// Converts grants into responses and encodes them.
pub(super) fn encode_grants() -> u64 {
    encode_responses(
        &LogDriver::new().apply((0..CLIENTS).map(|client_id| try_lock_op(client_id, 1, TTL_MS)).collect()).outcomes,
    )
}

/// Converts denials, which name the holder, into responses and encodes them.
pub(super) fn encode_denials() -> u64 {
    let mut log = LogDriver::new();
    log.apply((0..CLIENTS).map(|client_id| try_lock_op(client_id, 1, TTL_MS)).collect());
    // A different round gives a different request id.
    encode_responses(&log.apply((0..CLIENTS).map(|client_id| try_lock_op(client_id, 2, TTL_MS)).collect()).outcomes)
}
