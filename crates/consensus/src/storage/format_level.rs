//! Checks the format level of entries and stored state before this node uses them (RULES.md, M73).
//!
//! Nothing above the cluster's current level is proposed, so a node that supports that level can apply every entry. If
//! an entry or a snapshot nevertheless needs a higher level than this node supports, the node stops before applying it,
//! because its state would otherwise diverge.

use std::path::Path;

use leasehold_state_machine::{Batch, LEVEL_MAX, LEVEL_MIN, Operation, StateMachine};
use parking_lot::Mutex;

/// An entry, a snapshot or a checkpoint needs a format level that this node does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{subject} needs format level {needed}, but this node supports level {level_max}, so it cannot replicate from the \
     cluster: restart it on the same data directory with a Leasehold release that supports level {needed} (this build \
     supports up to level {LEVEL_MAX})"
)]
pub(crate) struct UnsupportedLevel {
    pub(crate) subject: String,
    pub(crate) needed: u32,
    pub(crate) level_max: u32,
}

/// Enforces the highest format level that this node supports.
#[derive(Debug)]
pub(crate) struct LevelGuard {
    level_max: u32,
    /// The first rejection, kept as the stop reason because openraft only passes errors on as text.
    first_rejection: Mutex<Option<UnsupportedLevel>>,
}

impl LevelGuard {
    pub(crate) fn new(level_max: u32) -> Self {
        Self { level_max, first_rejection: Mutex::default() }
    }

    pub(crate) fn level_max(&self) -> u32 {
        self.level_max
    }

    /// Fails if applying `batch` to `state` needs an unsupported level.
    pub(crate) fn check_batch(&self, index: u64, batch: &Batch, state: &StateMachine) -> Result<(), UnsupportedLevel> {
        let is_bootstrapped = state.cluster().is_some();
        let needed = batch.commands.iter().map(|command| required_level(&command.operation, is_bootstrapped)).max();
        self.check(needed.unwrap_or(LEVEL_MIN), || format!("log entry {index}"))
    }

    /// Fails if a stored state has an unsupported level. Must be called before the state is loaded.
    pub(crate) fn check_state(&self, subject: &str, path: &Path, level: u32) -> Result<(), UnsupportedLevel> {
        self.check(level, || format!("{subject} {}", path.display()))
    }

    pub(crate) fn first_rejection(&self) -> Option<UnsupportedLevel> {
        self.first_rejection.lock().clone()
    }

    fn check(&self, needed: u32, subject: impl FnOnce() -> String) -> Result<(), UnsupportedLevel> {
        if needed <= self.level_max {
            return Ok(());
        }
        let rejection = UnsupportedLevel { subject: subject(), needed, level_max: self.level_max };
        self.first_rejection.lock().get_or_insert_with(|| rejection.clone());
        Err(rejection)
    }
}

/// Returns the level that a node must support to apply the operation.
fn required_level(operation: &Operation, is_bootstrapped: bool) -> u32 {
    match operation {
        // The new level is required immediately, because the next entry may already use it.
        Operation::SetLevel(set) => set.level,
        // Only the first bootstrap takes effect.
        Operation::Bootstrap(bootstrap) if !is_bootstrapped => bootstrap.level,
        Operation::Restore(restore) if !is_bootstrapped => restore.bootstrap.level.max(operation.required_level()),
        other => other.required_level(),
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{Command, LeaderStamp, LogTime, OpenSession, SetLevel};

    use super::*;

    fn batch(operation: Operation) -> Batch {
        let command = Command::new(operation);
        Batch { time: LogTime(1), stamped_by: LeaderStamp::default(), commands: vec![command] }
    }

    fn open_session() -> Operation {
        Operation::OpenSession(OpenSession {
            session: leasehold_state_machine::LeaseId(1 << 100),
            namespace: "default".into(),
            ttl_ms: 1_000,
            owner: "me".into(),
            metadata: String::new(),
        })
    }

    #[test]
    fn entry_above_supported_level_is_rejected_and_recorded() {
        let guard = LevelGuard::new(1);
        let state = StateMachine::new();
        assert_eq!(guard.check_batch(6, &batch(Operation::Tick), &state), Ok(()));
        assert_eq!(guard.first_rejection(), None);
        for operation in [open_session(), Operation::SetLevel(SetLevel { level: 2 })] {
            let error = guard.check_batch(7, &batch(operation), &state).unwrap_err();
            assert_eq!((error.needed, error.level_max), (2, 1));
        }
        let text = guard.first_rejection().unwrap().to_string();
        assert!(text.starts_with("log entry 7 needs format level 2, but this node supports level 1"), "{text}");
        let newer_guard = LevelGuard::new(2);
        assert_eq!(newer_guard.check_batch(7, &batch(open_session()), &state), Ok(()));
    }
}
