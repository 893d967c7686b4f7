//! Safety checks that keep a node from voting or serving when its data cannot be trusted.
//!
//! # When may a restarted node vote?
//!
//! Raft assumes that a node never loses a vote or an entry that it has acknowledged. Wiping or rolling back a data
//! directory breaks that assumption, so a restarted node goes through these steps:
//!
//! 1. If an earlier run left a stop marker in the data directory (`storage::stop_marker`), the node does not start.
//!    After a log conflict, it instead sets its data aside and starts with an empty directory.
//! 2. An empty directory never votes as the old member. It joins under a new Raft id and votes once the leader has
//!    promoted it (`cluster`).
//! 3. Otherwise the node rejects all vote requests, and does not campaign, until it has queried the other members once
//!    for the votes and entries that it acknowledged to them.
//! 4. If it has everything that they report, it votes normally. Unreachable members do not delay this, but the node
//!    repeats the query until all have responded or it has a leader.
//! 5. If anything is missing, the directory was rolled back. The node does not campaign, and votes only for a later
//!    candidate whose log is at least as up to date as what it acknowledged. This lasts until it has caught up, or
//!    until all members have responded, none has the entries, and there is no leader.
//!
//! In addition, a node never votes for a candidate whose log is known to conflict with the entries that it has applied.
//!
//! # What each module detects
//!
//! - [`rollback`]: this node has lost votes or entries that it acknowledged. Implements steps 3 to 5.
//! - [`log_conflict`]: a leader's log conflicts with entries that this node has applied. The node rejects that leader,
//!   and stops if a majority follows it.
//! - [`divergence`]: nodes have different state hashes after the same log entry. A node stops unless a majority of the
//!   voters confirms its hash.
//! - [`foreign_cluster`]: a node in `--peers` belongs to another cluster. This node grants no new locks, unless its own
//!   cluster includes a majority of `--peers`.
//! - [`retirement`]: a restored cluster has replaced this node's cluster. The node stops permanently.

pub(crate) mod divergence;
pub(crate) mod foreign_cluster;
pub(crate) mod log_conflict;
pub(crate) mod retirement;
pub(crate) mod rollback;
