//! The part of a frontend that is told what this node applies.

use leasehold_state_machine::{Event, StateMachine};

/// Is told everything that this node applies, in log order. The applier calls it, so it must be quick and must never
/// block.
pub trait ApplyObserver: Send + Sync + 'static {
    /// An entry was applied. `state` is the state right after it.
    fn on_applied(&self, events: Vec<Event>, state: &StateMachine);
    /// How many of the waits that these events end have a call on this node. Called before [`Self::applied`].
    fn count_local_waits(&self, _events: &[Event]) -> usize {
        0
    }
    /// Gives the state that the next events follow. This happens once at the start, with the recovered state, and after
    /// each snapshot that is installed. Some events were skipped, so every registered request has to be looked up in
    /// `state`.
    fn reset(&self, state: &StateMachine);
}
