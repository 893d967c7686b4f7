//! For the instruction counts of `tests/instructions`: from the bytes of a request to an operation, and from an
//! outcome to the bytes of an answer.
//!
//! Only builds with the feature `counted` have it. It is not in the product.

use bytes::Bytes;
use leasehold_proto::v1;
use leasehold_state_machine::{Limits, Operation, Outcome};
use prost::Message as _;

use crate::{convert, validate};

/// Makes an operation from an `AcquireRequest` with a request id, as [`crate::Frontend`] does.
///
/// # Panics
/// If the bytes are no such request, or if it is refused.
#[must_use]
pub fn decode_acquire(bytes: Bytes, limits: &Limits) -> Operation {
    let mut message = v1::AcquireRequest::decode(bytes).expect("a message that was just encoded");
    let namespace = validate::namespace(std::mem::take(&mut message.namespace)).expect("a valid namespace");
    let id = message.request_id.expect("a request with an id");
    let (request, lowest_unanswered) = (validate::request_id(id).expect("a valid id"), message.lowest_unanswered);
    Operation::Acquire(
        validate::acquire(message, namespace, request, lowest_unanswered, limits).expect("a valid request"),
    )
}

/// Encodes the answer to an acquire that was granted or refused.
///
/// # Panics
/// If there is another outcome.
#[must_use]
pub fn encode_response(outcome: Outcome) -> Vec<u8> {
    match outcome {
        Outcome::Granted(granted) => convert::granted(granted).encode_to_vec(),
        Outcome::Held(held) => convert::held(held).encode_to_vec(),
        other => panic!("granted or held was expected, not {other:?}"),
    }
}
