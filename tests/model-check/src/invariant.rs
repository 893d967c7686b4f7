//! The invariants that the model check verifies.

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Violation {
    pub invariant: Invariant,
    pub message: String,
}

/// A property that must hold in every state or for every transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    HoldersAreCompatible,
    /// A client really holds every grant that it relies on.
    AssumedGrantsAreHeld,
    /// No two clients rely on conflicting grants.
    AssumedGrantsAreCompatible,
    /// Abandoning a call never cancels a grant that was reported to the client, or a wait that another call shares.
    AbandonIsIsolated,
    /// No cleanup shortens or ends a grant that any `Lock` call has returned.
    ReturnedGrantsSurviveCleanup,
    /// No late copy of a `Lock` acquires or queues after its `Unlock`.
    UnlockIsFinal,
    /// Every token is greater than all earlier ones.
    TokensIncrease,
    /// No request stays queued unless something blocks it.
    UnblockedWaitersAreGranted,
    /// Each queue is ordered by priority, and no request is granted ahead of a conflicting waiter that precedes it.
    QueueOrderIsPreserved,
    /// No waiter is granted after its wait or its session has expired.
    ExpiredWaitersAreNotGranted,
    /// Holders and waiters have live leases, everything past its deadline has expired, and no ended session is
    /// reopened.
    NothingOutlivesItsLease,
    /// An attempt that was reported as unsuccessful never holds or waits for a lock later, nor does any attempt of a
    /// request whose wait the operator has cancelled.
    RejectionIsFinal,
    /// A request ID takes effect at most once.
    OneEffectPerRequest,
    /// A deadlock is reported only if the request would close a cycle.
    NoFalseDeadlocks,
    /// The wait-for graph has no cycle.
    NoUndetectedDeadlocks,
    /// Without further messages, all locks are eventually freed and all request records removed.
    EverythingEventuallyExpires,
    /// After an expiry or a force-release, a lock is not granted until its lock delay has passed.
    LockDelaysAreEnforced,
    /// No conflicting grant is made until a grant's minimum hold has passed, unless it was force-released or cancelled.
    MinHoldsAreEnforced,
    /// A lock is reserved only during the minimum hold of a grant that has ended.
    ReservationsAreJustified,
    /// Permits get the lowest slots that are not held, reserved or excluded, and keep them. Other grants get none.
    SlotsAreUnique,
    /// A command from a correct client is never rejected as invalid, as a misuse, or as below the low-water mark.
    ValidCommandsAreAccepted,
    /// The state machine does not panic and can be restored from its rows.
    StateMachineDoesNotPanic,
}

impl Invariant {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::HoldersAreCompatible => "holders are compatible",
            Self::AssumedGrantsAreHeld => "beliefs are true",
            Self::AssumedGrantsAreCompatible => "beliefs are compatible",
            Self::AbandonIsIsolated => "nothing is taken back",
            Self::ReturnedGrantsSurviveCleanup => "returned grants survive cleanup",
            Self::UnlockIsFinal => "unlock is final",
            Self::TokensIncrease => "tokens grow",
            Self::UnblockedWaitersAreGranted => "unblocked waiters are granted",
            Self::QueueOrderIsPreserved => "the queue keeps its order",
            Self::ExpiredWaitersAreNotGranted => "only the living are granted",
            Self::NothingOutlivesItsLease => "nothing outlives its lease",
            Self::RejectionIsFinal => "no is final",
            Self::OneEffectPerRequest => "one effect per request",
            Self::NoFalseDeadlocks => "deadlocks are real",
            Self::NoUndetectedDeadlocks => "no cycle stands",
            Self::EverythingEventuallyExpires => "time frees everything",
            Self::LockDelaysAreEnforced => "delays are kept",
            Self::MinHoldsAreEnforced => "minimum holds are enforced",
            Self::ReservationsAreJustified => "reservations are justified",
            Self::SlotsAreUnique => "slots are unique",
            Self::ValidCommandsAreAccepted => "honest commands are served",
            Self::StateMachineDoesNotPanic => "the machine stands",
        }
    }
}
