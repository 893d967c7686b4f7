//! Actors, which identify the task that requests a lock.

use std::fmt;
use std::sync::Arc;

use leasehold_platform::random;
use rand::RngExt;

/// A name that you choose for a task in this process. It identifies the task in deadlock detection, and as the holder
/// of a [`ReentrantLock`](crate::ReentrantLock). The client ignores the current thread or task: tasks that use the same
/// actor are the same holder. It is cheap to clone.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Actor(Arc<str>);

impl Actor {
    /// Returns the actor with this name. The name must be 1 to 128 bytes long (the maximum is a per-namespace limit),
    /// and is scoped to a session.
    pub fn new(name: impl Into<String>) -> Self {
        Self(name.into().into())
    }

    /// Returns an actor with a unique random name.
    #[must_use]
    pub fn unique() -> Self {
        Self(format!("task-{:016x}", random::rng().random::<u64>()).into())
    }

    /// Returns the actor's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Actor({})", self.0)
    }
}

impl From<&Self> for Actor {
    fn from(actor: &Self) -> Self {
        actor.clone()
    }
}

impl From<&str> for Actor {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

impl From<String> for Actor {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}
