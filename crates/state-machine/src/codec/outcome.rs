//! The encoding of an outcome that the leader returns to another node.
//!
//! Nodes of older builds reject extension fields. An outcome has them only at a format level that all nodes support.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::DecodeError;
use super::tail::{self, tail};
use crate::{LEVEL_MIN_HOLD, LEVEL_PERMIT_SLOTS, Outcome};

#[derive(Serialize, Deserialize)]
struct EncodedOutcome<'a> {
    outcome: Cow<'a, Outcome>,
    /// The minimum hold of a grant, or its remainder for a denied try-lock.
    #[serde(skip)]
    min_hold_ms: u64,
    /// One element per granted lock, or empty if none has a slot.
    #[serde(skip)]
    slots: Vec<Option<u32>>,
}

tail!(EncodedOutcome<'_> {
    1 => min_hold_ms since LEVEL_MIN_HOLD,
    2 => slots since LEVEL_PERMIT_SLOTS,
});

#[must_use]
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    let (min_hold_ms, slots) = match outcome {
        Outcome::Granted(granted) if granted.grants.iter().any(|lock| lock.slot.is_some()) => {
            (granted.min_hold_ms, granted.grants.iter().map(|lock| lock.slot).collect())
        }
        Outcome::Granted(granted) => (granted.min_hold_ms, Vec::new()),
        Outcome::Held(held) => (held.min_hold_left_ms, Vec::new()),
        _ => (0, Vec::new()),
    };
    tail::encode(&EncodedOutcome { outcome: Cow::Borrowed(outcome), min_hold_ms, slots })
}

pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, DecodeError> {
    let EncodedOutcome { outcome, min_hold_ms, slots } = tail::decode(bytes)?;
    let mut outcome = outcome.into_owned();
    match &mut outcome {
        Outcome::Granted(granted) => {
            granted.min_hold_ms = min_hold_ms;
            if !slots.is_empty() {
                for (lock, slot) in Arc::make_mut(&mut granted.grants).iter_mut().zip(slots) {
                    lock.slot = slot;
                }
            }
        }
        Outcome::Held(held) => held.min_hold_left_ms = min_hold_ms,
        _ => {}
    }
    Ok(outcome)
}
