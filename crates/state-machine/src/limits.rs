//! Limits on client requests and on the cost of applying one entry.
//!
//! All clients wait while an entry is applied, so all the work that a command can cause is bounded here: expiries,
//! grants to waiters, the holders, waiters and requests examined, and deadlock search steps. Work beyond a bound is
//! deferred to a later entry or rejected.
//!
//! All nodes must use the same values. [`Limits`] is part of the replicated state, and a constant used by `apply` can
//! change only with the format level.

use serde::{Deserialize, Serialize};

/// The limits of a namespace. `apply` enforces them; the APIs check them earlier to return better errors.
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
    /// Locks that one lease holds or waits for. A pending upgrade does not count twice.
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
/// Reservations: grants that ended before their minimum hold. Further acquires with a minimum hold are rejected.
pub const RESERVATIONS_MAX: usize = 1_000_000;
/// Tracked locks in the cluster. Further locks work as usual, but are not tracked.
pub const TRACKED_LOCKS_MAX: usize = 1_000;
/// Tracked locks under one prefix.
pub const TRACKED_PER_PREFIX_MAX: usize = 100;
/// Tracked locks in a namespace, beyond which the patterns of its own admins track no more.
pub const TRACKED_LOCKS_PER_NAMESPACE_MAX: usize = 200;
/// Tracked locks in the cluster, beyond which only the patterns of cluster admins track more.
pub const DELEGATED_LOCKS_MAX: usize = 750;
/// Latches. A further one evicts the oldest, because a release must not be rejected.
pub const LATCHES_MAX: usize = 250_000;
pub const LATCH_TTL_MS_MAX: u64 = 300_000;
/// Room for the longest lock name, a prefix and a request id.
pub const LATCH_NAME_BYTES_MAX: usize = 1_024;
/// Holders or waiters listed in a view of a lock, and grants listed in a view of a session. Views also report the total
/// counts.
pub const LISTED_MAX: usize = 1_000;
/// Locks in one `Release`.
pub const RELEASES_MAX: usize = 1_024;
/// Locks, holders and waiters examined by one deadlock search. A cycle beyond this limit goes undetected until one of
/// its waits ends.
pub const DEADLOCK_STEPS_PER_SEARCH_MAX: usize = 100_000;
/// Locks, holders and waiters examined by all deadlock searches of one entry.
pub const DEADLOCK_STEPS_PER_ENTRY_MAX: usize = 4 * DEADLOCK_STEPS_PER_SEARCH_MAX;
/// Steps allowed for each search even if earlier searches have used up the entry's budget, so that small cycles are
/// always found.
pub const DEADLOCK_STEPS_PER_SEARCH_MIN: usize = 400;
/// Due items expired by an entry without commands. The leader keeps writing entries while more are due.
pub const EXPIRIES_PER_ENTRY_MAX: usize = 512;
/// Due items expired by an entry before it runs its commands. The clients of those commands wait for this work.
pub const COMMAND_ENTRY_EXPIRIES_MAX: usize = 32;
/// Due items expired per command, and per lock of an acquire, in an entry with many commands. An acquire leaves up to
/// four items to expire: a grant, a lock delay, its request record and its client's low-water mark. Under sustained
/// load, they must be removed as fast as they are created.
pub const EXPIRIES_PER_COMMAND: usize = 4;
/// Upper bound on the due items expired by an entry with commands. Expiring this many takes about 40 ms.
pub const LARGE_ENTRY_EXPIRIES_MAX: usize = 8_192;
/// Upper bound on the due items expired by an entry with commands, below [`LEVEL_REDUCED_ENTRY_WORK`].
pub const LEGACY_LARGE_ENTRY_EXPIRIES_MAX: usize = 16_384;
/// Holders and waiters of a lock that an acquire checks for expiry. The rest are left to regular expiry.
pub const EXPIRY_CHECKS_PER_LOCK_MAX: usize = 1_024;
/// Work done by one entry in addition to its regular expiries: locks granted to waiters, and due grants and waits ended
/// because a command encounters them. The rest is deferred to later entries. A single command may exceed this. As many
/// locks of waiters again can be adjusted to a changed limit (M147).
pub const SIDE_EFFECTS_PER_ENTRY_MAX: usize = 4_096;
/// Requests that a command examines in order to prune those that the client has a response for. The rest are removed at
/// their deadlines.
pub const PRUNED_REQUESTS_PER_COMMAND_MAX: usize = 1_024;
/// Client instances whose requests are remembered. Further ones are rejected; none is evicted.
pub const INSTANCES_MAX: usize = 1_000_000;
/// Remembered requests, whether queued, granted or ended. Further ones are rejected.
pub const REQUESTS_MAX: usize = 8_000_000;
/// Leases in the cluster, beyond which no session can be opened. Other leases are bounded by `requests_max`.
pub const LEASES_MAX: usize = 8_000_000;
/// Namespaces with limits of their own.
pub const LIMITED_NAMESPACES_MAX: usize = 10_000;
/// Principals, including revoked passwords.
pub const ACCESS_ENTRIES_MAX: usize = 10_000;
/// Namespace patterns of one principal.
pub const ACCESS_PATTERNS_MAX: usize = 64;
/// Total size of the names and namespace patterns of all principals. A restore writes them in one log entry.
pub const ACCESS_BYTES_MAX: usize = 4 << 20;
/// Length of a principal's name, in bytes.
pub const ACCESS_NAME_BYTES_MAX: usize = 128;
/// Locks, and separately leases, whose most recent end is recorded. The oldest record is dropped first. The release of
/// a lease is remembered until this many more leases have been created.
pub const END_RECORDS_MAX: usize = 100_000;
/// Maximum total duration of a call, in ms: `call_max` (RULES.md, M16).
pub const CALL_MS_MAX: u64 = 60_000;
/// Maximum advance of log time per entry, in ms: `max_step` (RULES.md, M45).
pub const LOG_TIME_STEP_MS_MAX: u64 = 1_000;
/// How long low-water marks and ended requests are retained after their last use, in ms of log time: `call_max +
/// max_step`.
///
/// This must never be shortened: an acquire carries the time after which it is rejected, and its id must be retained
/// until then. Lengthening it requires a new format level, and no test detects a missing one. Below that level,
/// `machine/dedup.rs` and the reference model must keep the old value. Also update M16, M18, docs/correctness.md and
/// `RequestId` in lock.proto.
pub const REQUEST_RETENTION_MS: u64 = CALL_MS_MAX + LOG_TIME_STEP_MS_MAX;
/// How long a hold id is retained if it was released before its first request arrived, in ms of log time. That request
/// has no deadline while it sits in a proxy or a kernel buffer. The id of a cancelled wait is retained for as long.
pub const EARLY_RELEASE_RETENTION_MS: u64 = 60 * 60 * 1_000;
/// Once the request table is filled to its capacity divided by this number, hold ids that are released early are
/// retained only for [`REQUEST_RETENTION_MS`], so that they cannot fill the table.
pub const EARLY_RELEASE_CAPACITY_DIVISOR: usize = 8;
/// How long a request of `Lock` lasts while no call is known to serve it, in ms of log time: a grant until its
/// confirmation, and an abandoned request until its repeat (M137, M138).
///
/// It must outlast an election, and a channel's move to another node. Together with the time to detect a dead node, it
/// is how long that node's requests can block a lock. Changing it requires a new format level.
pub const UNSERVED_MS_MAX: u64 = 3_000;
/// Maximum number of holds in one [`crate::Operation::AbandonHolds`].
pub const ABANDONED_HOLDS_MAX: usize = 1_024;
/// Maximum number of requests in one [`crate::Operation::CancelWaits`].
pub const CANCELLED_WAITS_MAX: usize = 1_024;
/// Priorities range from minus this number to this number. A queue position is a sum over the priorities in use.
pub const PRIORITY_MAX: i32 = 1_000;
/// A grant of more permits has no slots.
pub const SLOTS_PER_GRANT_MAX: u32 = 256;
/// Stored limits of semaphores in the cluster. A restore writes them in one log entry.
pub const SEMAPHORES_MAX: usize = 2_000;
/// Stored limits of semaphores in one namespace.
pub const SEMAPHORES_PER_NAMESPACE_MAX: usize = 500;
/// Excluded slots of one semaphore.
pub const EXCLUDED_SLOTS_MAX: usize = 256;
/// The highest format level that this build can apply.
pub const LEVEL_MAX: u32 = 10;
/// The lowest format level. A new cluster starts at the highest level that all its initial members support.
///
/// - Level 1: exclusive locks with their own leases
/// - Level 2: the full lock model
/// - Level 3: [`LEVEL_RESEND_TRACKING`], [`LEVEL_REDUCED_ENTRY_WORK`], [`LEVEL_CHANGE_LIMITS`],
///   [`LEVEL_RELEASED_TOKENS`], [`LEVEL_RENEWAL_COUNTS`], [`LEVEL_RESTORE`], [`LEVEL_ACCESS`] and [`LEVEL_HOLDS`]
/// - Level 4: [`LEVEL_RAISE_COUNTERS`], [`LEVEL_SHORTEN_GRACE_PERIOD`], [`LEVEL_HOLD_SEND_ORDER`],
///   [`LEVEL_GRANT_PRINCIPALS`] and [`LEVEL_SHARED_DETAILS`]
/// - Level 5: [`LEVEL_MIN_HOLD`], [`LEVEL_PERMIT_SLOTS`], [`LEVEL_GRANT_UPDATES`] and [`LEVEL_SETTINGS`]
/// - Level 6: [`LEVEL_EXPIRY_BUDGET`], [`LEVEL_UNMAP_LOCK_DELAYS`], [`LEVEL_CONFIDENTIAL_NAMES`],
///   [`LEVEL_RESERVATION_RECORDS`], [`LEVEL_CONFIRMED_MIN_HOLD`], [`LEVEL_LOWERED_LIMITS`], [`LEVEL_EXIT_STATUS`]
///   and [`LEVEL_PATTERN_STATES`]
/// - Level 7: [`LEVEL_REDIS_MOVES`]
/// - Level 8: [`LEVEL_RAISE_TOKENS`] and [`LEVEL_FINISHED_MOVES`]
/// - Level 9: [`LEVEL_ACCESS_VERSIONS`], [`LEVEL_METRICS_KEY`], [`LEVEL_DAPR_APP_IDS`] and
///   [`LEVEL_REPORTED_SUCCESS`]
/// - Level 10: [`LEVEL_LOCK_CALLS`], [`LEVEL_STORED_LIMITS`], [`LEVEL_SLOT_LISTS`], [`LEVEL_PRIORITIES`] and
///   [`LEVEL_CANCELLED_WAITS`]
pub const LEVEL_MIN: u32 = 1;
/// The lowest format level at which a cluster serves clients. The levels below it exist only to replay old entries, and
/// a cluster raises itself to this one (RULES.md, M73).
pub const LEVEL_SERVING_MIN: u32 = 8;
/// From this level on, the state records whether a request was sent more than once, so a node can abandon one send
/// without affecting the others.
pub const LEVEL_RESEND_TRACKING: u32 = 3;
/// From this level on, the deadlock search is skipped for an actor that blocks no request, and an entry with many
/// commands expires fewer due items.
pub const LEVEL_REDUCED_ENTRY_WORK: u32 = 3;
/// From this level on, limits can be changed individually.
pub const LEVEL_CHANGE_LIMITS: u32 = 3;
/// From this level on, released tokens are recorded for as long as the release may be retried.
pub const LEVEL_RELEASED_TOKENS: u32 = 3;
/// From this level on, the renewals of a lease are counted, so a delayed exact renewal can be ignored.
pub const LEVEL_RENEWAL_COUNTS: u32 = 3;
/// From this level on, a cluster can replace a lost one, starting with a grace period.
pub const LEVEL_RESTORE: u32 = 3;
/// From this level on, clients can have access tokens and roles. Below it, commands are not authorized against any
/// principal.
pub const LEVEL_ACCESS: u32 = 3;
/// From this level on, holds are supported: a single repeated command acquires a lock and renews it.
pub const LEVEL_HOLDS: u32 = 3;
/// From this level on, each new leader raises the token and lease counters to the current time.
pub const LEVEL_RAISE_COUNTERS: u32 = 4;
/// From this level on, an operator can shorten the grace period of a restored cluster.
pub const LEVEL_SHORTEN_GRACE_PERIOD: u32 = 4;
/// From this level on, the requests of a hold count in the order of `send`, its locks may be listed in any order, a
/// grant from the queue lasts no longer than the queue position, and releasing an unknown id reports no success.
pub const LEVEL_HOLD_SEND_ORDER: u32 = 4;
/// From this level on, a grant records the name of the principal that acquired it.
pub const LEVEL_GRANT_PRINCIPALS: u32 = 4;
/// From this level on, the metadata and value of a request for several locks are stored once.
pub const LEVEL_SHARED_DETAILS: u32 = 4;
/// From this level on, an acquire can request a minimum hold.
pub const LEVEL_MIN_HOLD: u32 = 5;
/// From this level on, a grant of one permit has a slot number.
pub const LEVEL_PERMIT_SLOTS: u32 = 5;
/// From this level on, grants can be updated conditionally, with a latch.
pub const LEVEL_GRANT_UPDATES: u32 = 5;
/// From this level on, the cluster stores [`crate::Setting`]s.
pub const LEVEL_SETTINGS: u32 = 5;
/// From this level on, an entry's expiry budget counts each lock of a hold, and ignores `SetWallClock`.
pub const LEVEL_EXPIRY_BUDGET: u32 = 6;
/// From this level on, a lock delay prevents unmapping the Redis database of its namespace.
pub const LEVEL_UNMAP_LOCK_DELAYS: u32 = 6;
/// From this level on, a lock that was tracked without metrics stays out of them when the patterns change.
pub const LEVEL_CONFIDENTIAL_NAMES: u32 = 6;
/// From this level on, the history of a tracked lock records reservations, and a repeated force-release of a
/// reservation reports that it was force-released.
pub const LEVEL_RESERVATION_RECORDS: u32 = 6;
/// From this level on, a hold that is released before its client received the grant leaves no reservation.
pub const LEVEL_CONFIRMED_MIN_HOLD: u32 = 6;
/// From this level on, a lowered limit affects neither a queued hold nor an update that does not lengthen its value.
pub const LEVEL_LOWERED_LIMITS: u32 = 6;
/// From this level on, a release can carry the exit status of a job.
pub const LEVEL_EXIT_STATUS: u32 = 6;
/// From this level on, the admin of a namespace can track its locks, and a restore keeps [`crate::PatternState`].
pub const LEVEL_PATTERN_STATES: u32 = 6;
/// From this level on, a namespace can be closed to Redis clients, and their commands are marked as such.
pub const LEVEL_REDIS_MOVES: u32 = 7;
/// From this level on, tokens also follow the clock between elections.
pub const LEVEL_RAISE_TOKENS: u32 = 8;
/// From this level on, a move can be finished, and every namespace has room for a few records of moves.
pub const LEVEL_FINISHED_MOVES: u32 = 8;
/// From this level on, a release can carry the exit status 0, a closed lease is a failed run, and a hold that is
/// released by its fencing token is lost.
pub const LEVEL_REPORTED_SUCCESS: u32 = 9;
/// From this level on, the state stores the key of the opaque labels in `/metrics`.
pub const LEVEL_METRICS_KEY: u32 = 9;
/// A cluster that is formed at this level or later assumes no Dapr app id.
pub const LEVEL_DAPR_APP_IDS: u32 = 9;
/// From this level on, a change of access names the version that it read, so a delayed one is rejected.
pub const LEVEL_ACCESS_VERSIONS: u32 = 9;
/// From this level on, the state records which `Lock` call serves a hold, so that nodes can clean up after one that
/// others may repeat. A token renews and ends only its own grant, and an unconfirmed grant expires without a trace.
pub const LEVEL_LOCK_CALLS: u32 = 10;
/// From this level on, the cluster can store the limit of a semaphore.
pub const LEVEL_STORED_LIMITS: u32 = 10;
/// From this level on, a grant of several permits has slots.
pub const LEVEL_SLOT_LISTS: u32 = 10;
/// From this level on, a request can have a priority.
pub const LEVEL_PRIORITIES: u32 = 10;
/// From this level on, a wait can be cancelled for good.
pub const LEVEL_CANCELLED_WAITS: u32 = 10;
/// The highest value to which a leader can raise the counters. It leaves 2^43 numbers below 2^53, up to which
/// JavaScript and Lua represent integers exactly. The time-based counters reach it in 2241.
pub const RAISED_COUNTER_MAX: u64 = (1 << 53) - (1 << 43);
