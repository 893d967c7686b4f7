//! The encoding of an outcome that the leader returns to another node.
//!
//! Nodes of older builds reject extension fields. An outcome has them only at a format level that all nodes support.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::DecodeError;
use super::tail::{self, tail};
use crate::{GrantedLock, LEVEL_MIN_HOLD, LEVEL_PERMIT_SLOTS, LEVEL_SLOT_LISTS, Outcome};

#[derive(Serialize, Deserialize)]
struct EncodedOutcome<'a> {
    outcome: Cow<'a, Outcome>,
    /// The minimum hold of a grant, or its remainder for a denied try-lock.
    #[serde(skip)]
    min_hold_ms: u64,
    /// One element per granted lock, or empty if none has exactly one slot.
    #[serde(skip)]
    single_slots: Vec<Option<u32>>,
    /// By the index of the granted lock, for those that have several slots.
    #[serde(skip)]
    slot_lists: Vec<(usize, Vec<u32>)>,
}

tail!(EncodedOutcome<'_> {
    1 => min_hold_ms since LEVEL_MIN_HOLD,
    2 => single_slots since LEVEL_PERMIT_SLOTS,
    3 => slot_lists since LEVEL_SLOT_LISTS,
});

#[must_use]
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    let (min_hold_ms, grants) = match outcome {
        Outcome::Granted(granted) => (granted.min_hold_ms, &*granted.grants),
        Outcome::Held(held) => (held.min_hold_left_ms, &[][..]),
        _ => (0, &[][..]),
    };
    let (mut single_slots, mut slot_lists) = (Vec::new(), Vec::new());
    for (index, lock) in grants.iter().enumerate() {
        match lock.slots[..] {
            [] => {}
            [slot] => {
                single_slots.resize(grants.len(), None);
                single_slots[index] = Some(slot);
            }
            _ => slot_lists.push((index, lock.slots.clone())),
        }
    }
    tail::encode(&EncodedOutcome { outcome: Cow::Borrowed(outcome), min_hold_ms, single_slots, slot_lists })
}

pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, DecodeError> {
    let EncodedOutcome { outcome, min_hold_ms, single_slots, slot_lists } = tail::decode(bytes)?;
    let mut outcome = outcome.into_owned();
    match &mut outcome {
        Outcome::Granted(granted) => {
            granted.min_hold_ms = min_hold_ms;
            if !single_slots.is_empty() || !slot_lists.is_empty() {
                add_slots(Arc::make_mut(&mut granted.grants), single_slots, slot_lists);
            }
        }
        Outcome::Held(held) => held.min_hold_left_ms = min_hold_ms,
        _ => {}
    }
    Ok(outcome)
}

#[cold]
fn add_slots(grants: &mut [GrantedLock], single_slots: Vec<Option<u32>>, slot_lists: Vec<(usize, Vec<u32>)>) {
    for (lock, slot) in grants.iter_mut().zip(single_slots) {
        lock.slots.extend(slot);
    }
    for (index, slots) in slot_lists {
        if let Some(lock) = grants.get_mut(index) {
            lock.slots = slots;
        }
    }
}
