//! Limits of what clients may ask for, and of what one entry may cost.
//!
//! All callers wait while an entry is applied. So whatever a command can cause has a bound here: expiries, grants to
//! waiters, examined holders, waiters and requests, and steps of deadlock searches. What exceeds a bound comes with a
//! later entry, or is refused.
//!
//! All nodes must agree. [`Limits`] are part of the replicated state. A constant that `apply` uses can only change with
//! the format level.

use serde::{Deserialize, Serialize};

/// Limits of a namespace. `apply` enforces them. Frontends check them earlier, to give better errors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Length of a lock name, in bytes.
    pub name_bytes_max: u32,
    /// Length of an owner, in bytes.
    pub owner_bytes_max: u32,
    /// Length of a holder's metadata, in bytes.
    pub metadata_bytes_max: u32,
    /// Shortest TTL, in ms.
    pub ttl_ms_min: u64,
    /// Longest TTL, in ms.
    pub ttl_ms_max: u64,
    /// Longest wait of one attempt, in ms.
    pub wait_ms_max: u64,
    /// Active leases in the namespace.
    pub leases_max: u64,
    /// Locks held or queued for under one lease. A pending upgrade does not count twice.
    pub locks_per_lease_max: u32,
    /// Locks that one acquire may name.
    pub locks_per_acquire_max: u32,
    /// Waiters in one lock's queue.
    pub waiters_per_lock_max: u32,
    /// Length of an actor's name, in bytes.
    pub actor_bytes_max: u32,
    /// Longest lock delay, in ms.
    pub lock_delay_ms_max: u64,
    /// Length of a grant's value, in bytes.
    pub value_bytes_max: u32,
    /// Length of the reason for a force-release, in bytes.
    pub reason_bytes_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            name_bytes_max: 512,
            owner_bytes_max: 256,
            metadata_bytes_max: 1024,
            ttl_ms_min: 100,
            ttl_ms_max: 24 * 60 * 60 * 1000,
            wait_ms_max: 30_000,
            leases_max: 4_000_000,
            locks_per_lease_max: 1024,
            locks_per_acquire_max: 64,
            waiters_per_lock_max: 100_000,
            actor_bytes_max: 128,
            lock_delay_ms_max: 60_000,
            value_bytes_max: 4096,
            reason_bytes_max: 512,
        }
    }
}

/// Length of a namespace name, in bytes.
pub const NAMESPACE_BYTES_MAX: usize = 128;
/// Renewals in one `Renew`.
pub const RENEWALS_MAX: usize = 10_000;
/// Lock delays that are running, or set on held and queued locks. Further acquires with a lock delay are rejected.
pub const LOCK_DELAYS_MAX: usize = 1_000_000;
/// The most holders and the most waiters that a view of a lock lists, and the most grants that one of a session lists.
/// Views also tell how many there are.
pub const LISTED_MAX: usize = 1_000;
/// Locks in one `Release`.
pub const RELEASES_MAX: usize = 1_024;
/// How many locks, holders and waiters one deadlock search examines. A cycle beyond is not found, and ends when one of
/// its waits does.
pub const DEADLOCK_STEPS_PER_SEARCH_MAX: usize = 100_000;
/// The same for all searches of an entry.
pub const DEADLOCK_STEPS_PER_ENTRY_MAX: usize = 4 * DEADLOCK_STEPS_PER_SEARCH_MAX;
/// Each search may examine so many, even if the searches before it in its entry have used up their share. So a small
/// cycle is always found.
pub const DEADLOCK_STEPS_PER_SEARCH_MIN: usize = 400;
/// Due items that an entry without commands ends. The leader writes the next entry while more are due.
pub const EXPIRIES_PER_ENTRY_MAX: usize = 512;
/// Due items that an entry with commands ends before it runs them. The callers of these commands wait for that.
pub const EXPIRIES_WITH_COMMANDS_MAX: usize = 32;
/// An entry with many commands ends more: so many for each command, and for each lock of an acquire. An acquire leaves
/// up to four items: a grant, a lock-delay, its request and the mark of its client. Under a steady load they must go as
/// fast as they come.
pub const EXPIRIES_PER_COMMAND: usize = 4;
/// The most that an entry with commands ends. This takes some 40 ms.
pub const EXPIRIES_WITH_MANY_COMMANDS_MAX: usize = 8_192;
/// The same below [`LEVEL_REDUCED_ENTRY_WORK`].
pub const LEGACY_EXPIRIES_WITH_MANY_COMMANDS_MAX: usize = 16_384;
/// How many holders and waiters of a lock an acquire examines to end those that are due. The others wait for their
/// expiry.
pub const EXPIRY_CHECKS_PER_LOCK_MAX: usize = 1_024;
/// How much an entry does beside its expiries: locks that it grants to waiters, and grants and waits that it ends
/// because a command touches them. The rest comes with later entries. One command may exceed this.
pub const SIDE_EFFECTS_PER_ENTRY_MAX: usize = 4_096;
/// How many requests a command examines to forget those that its client has an answer for. The others are forgotten at
/// their deadlines.
pub const PRUNED_REQUESTS_PER_COMMAND_MAX: usize = 1_024;
/// Client instances whose requests are remembered. Further ones are rejected; none is evicted.
pub const INSTANCES_MAX: usize = 1_000_000;
/// Remembered requests, whether queued, granted or ended. Further ones are rejected.
pub const REQUESTS_MAX: usize = 8_000_000;
/// Leases in the cluster, beyond which no session can be opened. Other leases are bounded by [`REQUESTS_MAX`].
pub const LEASES_MAX: usize = 8_000_000;
/// Namespaces with limits of their own.
pub const LIMITED_NAMESPACES_MAX: usize = 10_000;
/// Principals, including revoked passwords.
pub const ACCESS_ENTRIES_MAX: usize = 10_000;
/// Namespace patterns of one principal.
pub const ACCESS_PATTERNS_MAX: usize = 64;
/// Total size of the names and namespace patterns of all principals. A restore writes them in one log entry.
pub const ACCESS_BYTES_MAX: usize = 4 << 20;
/// Length of a caller's name, in bytes.
pub const ACCESS_NAME_BYTES_MAX: usize = 128;
/// For how many locks, and for how many leases, the last end is remembered. The oldest is forgotten first. That a lease
/// was given back is remembered until so many more leases were made.
pub const END_RECORDS_MAX: usize = 100_000;
/// The longest that a call may take in all, in ms: `call_max` (RULES.md, M16).
pub const CALL_MS_MAX: u64 = 60_000;
/// The most that one entry may move log time, in ms: `max_step` (RULES.md, M45).
pub const LOG_TIME_STEP_MS_MAX: u64 = 1_000;
/// How long marks and ended requests are remembered after their last use, in ms of log time: `call_max + max_step`.
///
/// It must never be shorter: an acquire carries the time after which it is rejected, and its id must be known until
/// then. A longer time needs a format level, and no test detects a missing one. Below that level, `machine/dedup.rs`
/// and the reference model must keep the old time. Also update M16, M18, docs/correctness.md and `RequestId` in
/// lock.proto.
pub const REQUEST_RETENTION_MS: u64 = CALL_MS_MAX + LOG_TIME_STEP_MS_MAX;
/// How long a hold id is remembered that was released before its first request arrived, in ms of log time. That
/// request has no deadline while it is in a proxy or a kernel's buffer.
pub const EARLY_RELEASE_RETENTION_MS: u64 = 60 * 60 * 1_000;
/// Once one in so many places for requests is in use, such ids are remembered for [`REQUEST_RETENTION_MS`] only. So they cannot
/// fill the table.
pub const EARLY_RELEASE_CAPACITY_DIVISOR: usize = 8;
/// The highest format level that this build can apply.
pub const LEVEL_MAX: u32 = 4;
/// The lowest format level. A new cluster begins with the highest that all its founding members support.
///
/// 1. exclusive locks under leases of their own
/// 2. the whole lock model
/// 3. [`LEVEL_RESEND_TRACKING`], [`LEVEL_REDUCED_ENTRY_WORK`], [`LEVEL_CHANGE_LIMITS`], [`LEVEL_RELEASED_TOKENS`], [`LEVEL_RENEWAL_COUNTS`],
///    [`LEVEL_RESTORE`], [`LEVEL_ACCESS`] and [`LEVEL_HOLDS`]
/// 4. [`LEVEL_RAISE_COUNTERS`], [`LEVEL_SHORTEN_GRACE_PERIOD`], [`LEVEL_HOLD_ORDER`], [`LEVEL_GRANT_PRINCIPALS`] and
///    [`LEVEL_SHARED_DETAILS`]
pub const LEVEL_MIN: u32 = 1;
/// From this level on the tables note whether a request was sent several times. So a node can abandon one send without
/// harm to the others.
pub const LEVEL_RESEND_TRACKING: u32 = 3;
/// From this level on, deadlocks are not searched through an actor for which nothing waits, and an entry with many
/// commands ends fewer due items.
pub const LEVEL_REDUCED_ENTRY_WORK: u32 = 3;
/// From this level on, limits can be changed one by one.
pub const LEVEL_CHANGE_LIMITS: u32 = 3;
/// From this level on the tables know which grants were released, for as long as a release may be repeated.
pub const LEVEL_RELEASED_TOKENS: u32 = 3;
/// From this level on the tables count the renewals of a lease. So an exact renewal can do nothing if it comes late.
pub const LEVEL_RENEWAL_COUNTS: u32 = 3;
/// From this level on, a cluster can take the place of a lost one, and begin with a quiet time.
pub const LEVEL_RESTORE: u32 = 3;
/// From this level on, callers can have tokens and roles. Below it, nobody asks who calls.
pub const LEVEL_ACCESS: u32 = 3;
/// From this level on, one repeated command can take a lock and keep it.
pub const LEVEL_HOLDS: u32 = 3;
/// From this level on, each new leader raises the counters of tokens and leases to the present time.
pub const LEVEL_RAISE_COUNTERS: u32 = 4;
/// From this level on, an operator can shorten the quiet time of a cluster that took the place of a lost one.
pub const LEVEL_SHORTEN_GRACE_PERIOD: u32 = 4;
/// From this level on, the requests of a hold count in the order of `send`, its locks may be listed in any order, a
/// grant from the queue lasts no longer than the queue position, and releasing an unknown id reports no success.
pub const LEVEL_HOLD_ORDER: u32 = 4;
/// From this level on, a grant records the name of the principal that acquired it.
pub const LEVEL_GRANT_PRINCIPALS: u32 = 4;
/// From this level on, the metadata and value of a request for several locks are stored once.
pub const LEVEL_SHARED_DETAILS: u32 = 4;
/// The highest number that a leader can raise the counters to. It leaves 2^43 numbers below 2^53, which is as far as
/// JavaScript and Lua count exactly. Time reaches it in 2241.
pub const RAISED_COUNTER_MAX: u64 = (1 << 53) - (1 << 43);
