//! Combines all pending changes into one effect, or rejects them.

use super::{Change, KeyRole, KeySlot, Keyspace};
use crate::{Effect, Evaluation, Reply, effect::CommandResult};

const MIXED_EFFECTS_MESSAGE: &str = "is used in a different operation than the preceding locks: a script or transaction cannot mix \
     acquiring, extending and releasing locks";

impl Keyspace<'_> {
    /// Completes the evaluation with `reply` and the combined effect.
    pub(crate) fn finish(self, mut reply: Reply) -> CommandResult<Evaluation> {
        self.slots.iter().try_for_each(check_ttl_is_kept)?;
        self.bind_tokens(&mut reply)?;
        if let Some(effect) = self.single_key_effect()? {
            return Ok(self.into_evaluation(reply, effect));
        }
        let mut effect = Effect::None;
        for (key, slot) in self.slots.iter().enumerate() {
            merge_change(&mut effect, key, slot)?;
        }
        Ok(self.into_evaluation(reply, effect))
    }

    /// Completes a failed script or transaction with no effect. Redis would keep the changes made before the error.
    pub(crate) fn finish_with_error(self, error: String) -> Evaluation {
        self.into_evaluation(Reply::Error(error), Effect::None)
    }

    /// Like [`Self::finish_with_error`], for the runtime error of a script.
    pub(crate) fn finish_with_script_failure(self, error: String) -> Evaluation {
        Evaluation { has_script_failed: true, ..self.finish_with_error(error) }
    }

    fn into_evaluation(self, reply: Reply, effect: Effect) -> Evaluation {
        // Counters and signal lists have no state that could be stale.
        let is_observed = |slot: &KeySlot<'_>| slot.is_observed && slot.role == KeyRole::Lock;
        let observed_keys = (0..self.slots.len()).filter(|key| is_observed(&self.slots[*key])).collect();
        Evaluation { reply, effect, observed_keys, depends_on_ttl: self.depends_on_ttl, has_script_failed: false }
    }
}

/// Only the final TTL counts, because redislock obtains a held lock again with `MSET` and then `PEXPIRE`.
fn check_ttl_is_kept(slot: &KeySlot<'_>) -> CommandResult<()> {
    if slot.needs_ttl && matches!(slot.change, Change::Extended { ttl_ms: None, .. }) {
        return Err(slot.ttl_removal_rejection());
    }
    Ok(())
}

fn merge_change(effect: &mut Effect, key: usize, slot: &KeySlot<'_>) -> CommandResult<()> {
    if matches!(slot.change, Change::Unchanged) {
        return Ok(());
    }
    if *effect == Effect::None {
        *effect = empty_effect_for(slot);
    }
    let mismatch = |text| Err(slot.rejection("different_values", text));
    match (effect, &slot.change) {
        (Effect::Acquire { value: first, ttl_ms: first_ms, .. }, Change::Acquired { value, ttl_ms })
            if (value, ttl_ms) != (first, first_ms) =>
        {
            return mismatch("is acquired with a different owner or TTL than the preceding locks");
        }
        (Effect::Acquire { keys, .. }, Change::Acquired { .. }) => keys.push(key),
        (Effect::Extend { ttl_ms: first_ms, .. }, Change::Extended { ttl_ms, .. })
            if ttl_or_infinite(*ttl_ms) != *first_ms =>
        {
            return mismatch("is extended with a different TTL than the preceding locks");
        }
        (Effect::Extend { keys, unchecked_keys, .. }, Change::Extended { skips_owner_check, .. })
        | (Effect::Release { keys, unchecked_keys }, Change::Released { skips_owner_check }) => {
            keys.push(key);
            unchecked_keys.extend(skips_owner_check.then_some(key));
        }
        _ => return Err(slot.rejection("mixed_effects", MIXED_EFFECTS_MESSAGE)),
    }
    Ok(())
}

fn ttl_or_infinite(ttl_ms: Option<u64>) -> u64 {
    ttl_ms.unwrap_or(Effect::INFINITE_TTL_MS)
}

/// Returns an effect of the same kind as the slot's change, with no keys yet.
fn empty_effect_for(slot: &KeySlot<'_>) -> Effect {
    match &slot.change {
        Change::Unchanged => Effect::None,
        Change::Acquired { value, ttl_ms } => {
            Effect::Acquire { keys: vec![], value: value.clone(), ttl_ms: *ttl_ms, hold_count: None }
        }
        Change::Extended { ttl_ms, .. } => {
            Effect::Extend { keys: vec![], ttl_ms: ttl_or_infinite(*ttl_ms), unchecked_keys: vec![] }
        }
        Change::Released { .. } => Effect::Release { keys: vec![], unchecked_keys: vec![] },
    }
}
