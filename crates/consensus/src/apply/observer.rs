//! The interface through which a frontend observes applied entries.

use leasehold_state_machine::{Event, StateMachine};

/// Receives the events of every applied entry, in log order. It is called by the applier, so it must be fast and must
/// never block.
pub trait ApplyObserver: Send + Sync + 'static {
    /// Called after an entry has been applied, with the resulting state.
    fn on_applied(&self, events: Vec<Event>, state: &StateMachine);
    /// Returns how many of the waits ended by these events belong to requests on this node. Called before
    /// [`Self::on_applied`].
    fn count_local_waits(&self, _events: &[Event]) -> usize {
        0
    }
    /// Returns whether a client is waiting for events. If not, a follower may learn of commits later.
    fn has_subscribers(&self) -> bool {
        true
    }
    /// Called with the recovered state at startup, and after each snapshot installation. Events have been skipped, so
    /// the observer must look up its pending requests in `state`.
    fn reset(&self, state: &StateMachine);
}
