//! Entry points for the instruction-count benchmarks in `tests/instructions`: decoding a request into an operation, and
//! encoding an outcome as a response.
//!
//! Compiled only with the `counted` feature, which production builds do not enable.

use bytes::Bytes;
use leasehold_proto::v1;
use leasehold_state_machine::{Limits, Operation, Outcome};
use prost::Message as _;

use crate::{convert, validate};

/// Decodes and validates an `AcquireRequest` that has a request id, as [`crate::Frontend`] does.
///
/// # Panics
///
/// Panics if `bytes` is not a valid request with a request id.
#[must_use]
pub fn decode_acquire(bytes: Bytes, limits: &Limits) -> Operation {
    let mut message = v1::AcquireRequest::decode(bytes).expect("the message was just encoded");
    let namespace = validate::namespace(std::mem::take(&mut message.namespace)).expect("a valid namespace");
    let id = message.request_id.expect("a request with an id");
    let (request, lowest_unanswered) = (validate::request_id(id).expect("a valid id"), message.lowest_unanswered);
    let acquire = validate::acquire_request(message, namespace, request, lowest_unanswered).expect("a valid request");
    validate::check_acquire(&acquire, limits).expect("a request within the limits");
    Operation::Acquire(acquire)
}

/// Encodes the response to an acquire that was granted or denied.
///
/// # Panics
///
/// Panics on any other outcome.
#[must_use]
pub fn encode_response(outcome: Outcome) -> Vec<u8> {
    match outcome {
        Outcome::Granted(granted) => convert::granted_response(granted).encode_to_vec(),
        Outcome::Held(held) => convert::held_response(held).encode_to_vec(),
        other => panic!("expected granted or held, got {other:?}"),
    }
}
