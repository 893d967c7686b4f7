//! Mode compatibility, implemented independently of the state machine.

use leasehold_state_machine::{Mode, StoredLimit};

pub(super) fn is_compatible(mode: Mode, others: impl IntoIterator<Item = Mode>) -> bool {
    let mut others = others.into_iter();
    match mode {
        Mode::Exclusive => others.next().is_none(),
        Mode::Shared => others.all(|other| other == Mode::Shared),
        Mode::Permits { permits, limit } => {
            let permits_in_use = others.map(|other| match other {
                Mode::Permits { permits, .. } => Some(permits),
                Mode::Exclusive | Mode::Shared => None,
            });
            permits_in_use.sum::<Option<u32>>().is_some_and(|permits_in_use| permits_in_use + permits <= limit)
        }
    }
}

/// Returns `mode` with the number of permits that the lock has, if it has a stored limit.
pub(super) fn effective_mode(mode: Mode, stored: Option<&StoredLimit>) -> Mode {
    match (mode, stored) {
        (Mode::Permits { permits, .. }, Some(StoredLimit { slot_count, excluded })) => {
            Mode::Permits { permits, limit: slot_count - excluded.len() as u32 }
        }
        _ => mode,
    }
}

/// Returns whether `held` permits everything that `used` does.
pub(super) fn is_at_least_as_strong(held: Mode, used: Mode) -> bool {
    match (held, used) {
        // A stored limit replaces the one that the client named.
        (Mode::Permits { permits, .. }, Mode::Permits { permits: used, .. }) => permits == used,
        _ => held == used || held == Mode::Exclusive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mode_compatibility_matches_specification() {
        let permits = |permits| Mode::Permits { permits, limit: 3 };
        assert!(is_compatible(Mode::Exclusive, []));
        assert!(!is_compatible(Mode::Exclusive, [Mode::Shared]));
        assert!(is_compatible(Mode::Shared, [Mode::Shared, Mode::Shared]));
        assert!(!is_compatible(Mode::Shared, [permits(1)]));
        assert!(is_compatible(permits(1), [permits(1), permits(1)]));
        assert!(!is_compatible(permits(2), [permits(1), permits(1)]));
        assert!(!is_compatible(permits(1), [Mode::Exclusive]));
    }
}
