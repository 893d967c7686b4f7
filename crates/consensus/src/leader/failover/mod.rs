//! Replaces a leader that is dead or cannot serve, and leaves a working one alone (RULES.md, M70, M121 to M124).
//!
//! # The design
//!
//! The times are those of the default settings on a fast network. [`limits`] and [`disk`] define them.
//!
//! 1. Underneath is plain Raft with pre-vote. A follower rejects pre-votes while the leader lease lasts. Nothing below
//!    affects safety: a quorum confirms every read and every response, so a wrong decision costs only time.
//! 2. Every 100 ms, each node measures for how long its disk, its log and each link have made no progress
//!    ([`stalls`]). An [`echo`] of 2.6 kB tests a link.
//! 3. **A dead leader.** A follower whose stream breaks, or that misses heartbeats, dials the leader. A refused
//!    connection proves the exit, and the followers campaign in turns of 40 ms ([`election`]).
//! 4. **A stuck leader.** After 1.1 s without applying a pending entry, or 0.8 s without a quorum, the leader reports
//!    that in its appends, and keeps working ([`tenure`]).
//! 5. A follower voids the leader lease after 0.4 s with nothing to do under such a leader, or after 1.5 s without an
//!    echo from it, unless its own catch-up advances ([`leader_lease`]).
//! 6. It then holds its own pre-vote, because appends cancel openraft's. It counts only voters that it reaches, and
//!    compares the logs when the responses arrive. A majority starts a real election ([`election`]).
//! 7. A node with a hung disk abstains. For 3 s, a voter rejects a candidate that it cannot reach, if it could elect
//!    another ([`election`]).
//! 8. **A leader that still commits** resigns if its disk hangs for 5 s, or a majority cannot reach it for 1.5 s,
//!    provided that the others can serve. Over its disk, it also waits until the sync has run for 16 of theirs
//!    ([`tenure`]). A node exits if its disk hangs for 60 s in which the others could serve, even slowly
//!    ([`decision`]).
//! 9. A node that lost its leadership while it was impaired gets no transfer for 10 s, doubling ([`backoff`]).
//!    Priorities act only by transfer, so they never delay an election.
//! 10. [`super::assessment`] turns the same reports into problems per voter, for `cluster health`, `can-stop`, `remove`
//!     and line 8, and never for a pre-vote.
//!
//! Plain Raft covers the rest. A leader that hangs, loses its power or is cut off sends no heartbeats and refuses no
//! connection, so the leader lease expires, and openraft's election timeout replaces it. An entry commits once any
//! quorum has stored it, so a leader with healthy followers does not wait for its own disk.
//!
//! # Words
//!
//! Raft's own words keep their meaning: a node *campaigns*, a leader *transfers* leadership, and it *steps down* when
//! it stops being the leader for any reason. These are the others:
//!
//! | Word | Meaning |
//! | --- | --- |
//! | leader lease | The time after an append in which a follower rejects pre-votes. It is unrelated to a lock's lease |
//! | stall | The time for which work has been pending without any of it completing. Slow work is no stall |
//! | echo | A request and a response that are both larger than a packet. A node *reaches* the peers that respond |
//! | report | A node's stalls and the peers that it reaches. Responses to heartbeats and echoes carry it |
//! | stuck | A leader that reports that it commits nothing |
//! | void | A leader lease that a follower treats as expired, although appends still arrive |
//! | challenge | The pre-vote that a follower holds under a void leader lease |
//! | abstain | To neither hold nor grant pre-votes |
//! | resign | To start a transfer that goes ahead even if the successor has not caught up |
//! | impaired | A leader that applies no entry, whose sync has run for 1.5 s, or that a majority does not reach |
//!
//! # The code
//!
//! One task runs [`driver`], which does the I/O, and drops an action whose vote is outdated. On each tick, [`monitor`]
//! reads a sample, and three pure steps follow: [`stalls`] measures, [`leader_lease`] decides whether the lease is
//! void, and [`decision`] chooses an action from a [`view`] of the cluster. The driver performs that action, and
//! publishes a [`Stance`](crate::raft::stance::Stance) for the tasks that send appends and handle votes. `tests` has a
//! table for each decision.

/// Checks a condition that the code around it should guarantee. A false one fails a test or a simulation. A release
/// build logs it once and continues, because a wrong failover is safe, and a stopped node may end the quorum.
macro_rules! invariant {
    ($condition:expr, $text:literal) => {
        if !$condition {
            static LOGGED: std::sync::Once = std::sync::Once::new();
            LOGGED.call_once(|| tracing::error!("please report this bug: it is not true that {}", $text));
            assert!(!cfg!(debug_assertions) && !leasehold_platform::simulation::is_running(), $text);
        }
    };
}

mod backoff;
mod decision;
pub(crate) mod disk;
pub(crate) mod driver;
pub(crate) mod echo;
mod election;
mod leader_lease;
pub(crate) mod limits;
pub(crate) mod monitor;
mod stalls;
mod tenure;
#[cfg(test)]
mod tests;
mod view;
