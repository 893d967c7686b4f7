//! What must hold, by name.

/// A broken rule.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Violation {
    /// Which.
    pub invariant: Invariant,
    /// What is wrong.
    pub message: String,
}

/// What must hold in every state, or of every step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// The holders of a lock are compatible.
    HoldersAreCompatible,
    /// What a client may count on is so.
    AssumedGrantsAreHeld,
    /// No two clients count on what is not compatible.
    AssumedGrantsAreCompatible,
    /// What a client was told as granted, or waits for, is not taken back by a node on its own.
    AbandonSparesOtherCalls,
    /// Every token is greater than all before it.
    TokensIncrease,
    /// Nobody waits where nothing is in the way.
    UnblockedWaitersAreGranted,
    /// Nobody is granted a lock past somebody who waits for it and is in the way.
    QueueOrderIsPreserved,
    /// No grant ends a wait whose deadline has passed, and none hangs on a session whose deadline has.
    ExpiredWaitersAreNotGranted,
    /// Holders and waiters hang on leases that are alive, nothing that is due is left, and no session comes back.
    NothingOutlivesItsLease,
    /// An attempt whose sender was told "no" holds and awaits nothing later.
    RejectionIsFinal,
    /// One effect per request id.
    OneEffectPerRequest,
    /// A deadlock is answered only where waits close a cycle.
    NoFalseDeadlocks,
    /// No cycle of waits stands.
    NoUndetectedDeadlocks,
    /// With nothing but time, everything is freed and forgotten.
    EverythingEventuallyExpires,
    /// A lock that was lost by expiry or force is not granted before its lock-delay is over.
    LockDelaysAreEnforced,
    /// What an honest client sends is never called malformed, misused or answered before.
    ValidCommandsAreAccepted,
    /// The machine does not panic, and its rows make it again.
    StateMachineDoesNotPanic,
}

impl Invariant {
    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::HoldersAreCompatible => "holders are compatible",
            Self::AssumedGrantsAreHeld => "beliefs are true",
            Self::AssumedGrantsAreCompatible => "beliefs are compatible",
            Self::AbandonSparesOtherCalls => "nothing is taken back",
            Self::TokensIncrease => "tokens grow",
            Self::UnblockedWaitersAreGranted => "nobody waits in vain",
            Self::QueueOrderIsPreserved => "nobody is overtaken",
            Self::ExpiredWaitersAreNotGranted => "only the living are granted",
            Self::NothingOutlivesItsLease => "nothing outlives its lease",
            Self::RejectionIsFinal => "no is final",
            Self::OneEffectPerRequest => "one effect per request",
            Self::NoFalseDeadlocks => "deadlocks are real",
            Self::NoUndetectedDeadlocks => "no cycle stands",
            Self::EverythingEventuallyExpires => "time frees everything",
            Self::LockDelaysAreEnforced => "delays are kept",
            Self::ValidCommandsAreAccepted => "honest commands are served",
            Self::StateMachineDoesNotPanic => "the machine stands",
        }
    }
}
