//! Mistakes that can be planted around the machine, to show that the rules find them. The machine itself has no switch.

/// What a client, a node or the network does wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeededBug {
    /// Clients count a lease from the moment they hear of it, and not from the send.
    MeasuresLeaseFromResponse,
    /// Clients count on a grant that ended a wait before they have renewed it.
    SkipsGrantConfirmation,
    /// The node of a broken call cancels its request, and not its attempt.
    CancelsEveryAttempt,
    /// A node answers a wait by what it hears of another node's send, before its own was applied.
    RespondsBeforeOwnSendIsApplied,
    /// A release ends the present holder, whichever it is.
    ReleasesByName,
    /// Calls carry no `not_after`.
    OmitsCallDeadline,
    /// Log time stands still.
    FreezesLogTime,
    /// The requests of client 1 lose their actor on the way.
    DropsActor,
    /// The tasks of one session are taken for one actor.
    MergesSessionActors,
    /// A client does not mind that a renewal tells of grants that were ended by force.
    IgnoresForceRelease,
    /// Acquires lose their lock-delay on the way.
    DropsLockDelay,
    /// A client uses one request id for all its asks.
    ReusesRequestIds,
    /// The machine goes back to how it was founded whenever time moves.
    RollsBackState,
    /// A client goes on as an exclusive holder until it hears that its downgrade was done.
    AppliesDowngradeLate,
}
