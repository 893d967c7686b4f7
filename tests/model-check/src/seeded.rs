//! Seeded bugs that verify that the invariant checks can fail. They are injected around the state machine, which has no
//! test switches itself.

/// A bug in a client, a node or the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeededBug {
    /// Clients measure a lease from when they receive the response, not from when they sent the request.
    MeasuresLeaseFromResponse,
    /// Clients rely on a grant that followed a wait before confirming it with a renewal.
    SkipsGrantConfirmation,
    /// When a call is aborted, its node cancels the whole request instead of one attempt.
    CancelsEveryAttempt,
    /// A node reports a grant to a waiting call before its own command has been applied, because it saw the grant
    /// result from another node's copy of the request.
    RespondsBeforeApply,
    /// A release ends the current holder's grant regardless of the token.
    ReleasesByName,
    /// Calls carry no `not_after`.
    OmitsCallDeadline,
    /// Log time never advances.
    FreezesLogTime,
    /// The actor is dropped from client 1's requests.
    DropsActor,
    /// All tasks of a session use the same actor.
    MergesSessionActors,
    /// Clients ignore reported force-releases.
    IgnoresForceRelease,
    /// The lock delay is dropped from acquires.
    DropsLockDelay,
    /// The minimum hold is dropped from acquires.
    DropsMinHold,
    /// A client uses the same request ID for all its acquires.
    ReusesRequestIds,
    /// The state machine is reset to its bootstrap state whenever time advances.
    RollsBackState,
    /// A client keeps acting as the exclusive holder until it receives the response to its downgrade.
    AppliesDowngradeLate,
    /// All `Lock` calls of a request have the same call ID.
    SharesCallId,
    /// A `Lock` call does not mark its later commands as resumed.
    OmitsResumedFlag,
}
