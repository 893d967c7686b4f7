//! Combines all changes of a command into one effect, or refuses them.

use super::{Change, Keyspace, Slot};
use crate::{Effect, Evaluated, Refused, Reply};

const MIXED: &str = "is used in a different operation than the preceding locks: a script or transaction cannot mix \
     acquiring, extending and releasing locks";

impl Keyspace<'_> {
    /// Ends the command with its reply.
    pub(crate) fn finish(self, reply: Reply) -> Result<Evaluated, Refused> {
        let mut effect = Effect::None;
        for (key, slot) in self.slots.iter().enumerate() {
            add(&mut effect, key, slot)?;
        }
        Ok(self.evaluated(reply, effect))
    }

    /// Ends a script that failed. It has no effect. In Redis, what it did before the error would stay.
    pub(crate) fn fail(self, error: String) -> Evaluated {
        self.evaluated(Reply::Error(error), Effect::None)
    }

    fn evaluated(self, reply: Reply, effect: Effect) -> Evaluated {
        let observed = (0..self.slots.len()).filter(|key| self.slots[*key].observed).collect();
        Evaluated { reply, effect, observed, time_observed: self.time_observed }
    }
}

fn add(effect: &mut Effect, key: usize, slot: &Slot<'_>) -> Result<(), Refused> {
    if matches!(slot.change, Change::Nothing) {
        return Ok(());
    }
    if *effect == Effect::None {
        *effect = begin(slot);
    }
    match (effect, &slot.change) {
        (Effect::Acquire { value: first, ttl_ms: first_ms, .. }, Change::Taken { value, ttl_ms })
            if (value, ttl_ms) != (first, first_ms) =>
        {
            Err(slot.refused("different_values", "is acquired with a different owner or TTL than the preceding locks"))
        }
        (Effect::Acquire { keys, .. }, Change::Taken { .. }) => {
            keys.push(key);
            Ok(())
        }
        (Effect::Extend { ttl_ms: first_ms, .. }, Change::Extended { ttl_ms, .. })
            if for_ever(*ttl_ms) != *first_ms =>
        {
            Err(slot.refused("different_values", "is extended with a different TTL than the preceding locks"))
        }
        (Effect::Extend { keys, unchecked: all, .. }, Change::Extended { unchecked, .. })
        | (Effect::Release { keys, unchecked: all }, Change::Released { unchecked }) => {
            keys.push(key);
            all.extend(unchecked.then_some(key));
            Ok(())
        }
        _ => Err(slot.refused("mixed_effects", MIXED)),
    }
}

fn for_ever(ttl_ms: Option<u64>) -> u64 {
    ttl_ms.unwrap_or(Effect::FOR_EVER_MS)
}

/// An effect of the same kind as a change, without keys.
fn begin(slot: &Slot<'_>) -> Effect {
    match &slot.change {
        Change::Nothing => Effect::None,
        Change::Taken { value, ttl_ms } => Effect::Acquire { keys: vec![], value: value.clone(), ttl_ms: *ttl_ms },
        Change::Extended { ttl_ms, .. } => {
            Effect::Extend { keys: vec![], ttl_ms: for_ever(*ttl_ms), unchecked: vec![] }
        }
        Change::Released { .. } => Effect::Release { keys: vec![], unchecked: vec![] },
    }
}
