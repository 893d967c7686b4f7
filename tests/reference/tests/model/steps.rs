//! Specifications of random logs. Steps contain selectors that are resolved while the log runs, so that a log stays
//! meaningful when shrinking removes parts of it.

use leasehold_state_machine::{ChangeAccess, ChangeSetting, DeleteLatch, LockCall, LockCallId, RedisSender};
use proptest::sample::Index;

use crate::pools::CancelWaitsSpec;
use crate::redis_moves::MoveSpec;
use crate::updates::UpdateSpec;

pub const LOCK_NAMES: [&str; 4] = ["a", "b", "c", "dd"];
pub const NAMESPACES: [&str; 2] = ["app", "other"];
pub const ACTORS: [&str; 3] = ["x", "y", "z"];
pub const CLIENT_COUNT: u64 = 4;
pub const SESSION_COUNT: u64 = 4;

/// A log that starts with the cluster's bootstrap.
#[derive(Debug, Clone)]
pub struct LogSpec {
    /// Whether to use small capacity bounds.
    pub tight_bounds: bool,
    /// Divides the generated time increments.
    pub time_divisor: u64,
    /// The format level at bootstrap.
    pub level: u32,
    /// Starts with long-lived sessions and high limits, which produces long queues and deadlocks.
    pub high_contention: bool,
    /// If set, the cluster starts from a restore with a grace period of this length.
    pub grace_period_ms: Option<u64>,
    /// Whether the restore includes principals.
    pub restores_principals: bool,
    pub entries: Vec<EntrySpec>,
}

#[derive(Debug, Clone)]
pub struct EntrySpec {
    pub time: TimeSpec,
    pub timestamp_source: TimestampSource,
    /// The `not_after` deadline of the entry's commands, as an offset from log time before the entry.
    pub deadline_offset_ms: Option<i64>,
    pub steps: Vec<(Sender, Step)>,
    pub post_check: PostCheck,
}

/// The timestamp of an entry.
#[derive(Debug, Clone)]
pub enum TimeSpec {
    /// An offset from the current log time, in milliseconds.
    Advance(i64),
    /// An offset from the earliest deadline, in milliseconds.
    NearDeadline(i64),
}

/// Which leader assigned the entry's timestamp.
#[derive(Debug, Clone, PartialEq)]
pub enum TimestampSource {
    Leader,
    NewLeader,
    /// A leader of an earlier term.
    DeposedLeader,
}

/// A check to run after the entry.
#[derive(Debug, Clone, PartialEq)]
pub enum PostCheck {
    Skip,
    /// Applies the changed rows to the checkpoint, and checks that it then matches the state machine.
    Checkpoint,
    /// Continues with a state machine rebuilt from the last checkpoint and the subsequent entries.
    Replay,
    /// Continues with a state machine rebuilt from all rows.
    Restore,
    /// Continues with a state machine loaded from a snapshot file.
    Snapshot,
}

#[derive(Debug, Clone)]
pub enum Sender {
    Anonymous,
    ClusterSecret,
    /// An access token, which may or may not be registered.
    Token(u8),
    /// A registered principal, if there is one.
    ExistingPrincipal(Index),
    /// The same principal for all of a client's requests, until principals are added or removed.
    ClientPrincipal,
}

#[derive(Debug, Clone)]
pub enum Step {
    Acquire(AcquireSpec),
    Convert {
        client: u64,
        token: TokenSelector,
        /// Overrides the target mode, possibly with the current mode or with permits.
        mode_override: Option<ModeSpec>,
        wait_ms: Option<u64>,
        low_water_mark_lag: u64,
        actor: Option<usize>,
        mutation: Option<Index>,
    },
    /// An exact duplicate of an earlier acquire.
    Resend {
        nth_last: usize,
    },
    /// A different attempt of an earlier acquire, possibly with a different wait or body.
    Retry {
        nth_last: usize,
        attempt_delta: i32,
        wait_ms: Option<Option<u64>>,
        low_water_mark_lag: u64,
        change_body: bool,
    },
    /// A cancel sent by the client.
    Cancel {
        nth_last: usize,
        attempt: u32,
        unless_renewed: bool,
    },
    /// An earlier acquire's call is aborted, and its node cancels it.
    AbortCall {
        nth_last: usize,
    },
    CancelUnknown {
        client: u64,
        counter_offset: u64,
        attempt: u32,
    },
    /// Repeats an earlier hold or starts a new one.
    Hold {
        /// Selects which field differs from the hold's first request.
        varied_field: u8,
        nth_last: Option<usize>,
        new_acquire: AcquireSpec,
        send_number: u32,
        token: Option<HoldTokenSelector>,
        call: Option<LockCall>,
    },
    /// Abandons earlier holds, each given by how many holds have started since.
    AbandonHolds(Vec<(usize, Option<LockCallId>)>),
    /// Ends an earlier hold, or one that has not started yet.
    EndHold {
        nth_last: Option<usize>,
        exit_status: Option<i32>,
        token: Option<HoldTokenSelector>,
    },
    Release {
        tokens: Vec<TokenSelector>,
        all_or_nothing: bool,
        exit_status: Option<i32>,
        mutation: Option<Index>,
    },
    Renew {
        leases: Vec<RenewalSpec>,
        all_or_nothing: bool,
        /// If set, sends each lease's renewal count minus this value. A nonzero value simulates a stale renewal.
        renewal_count_lag: Option<u32>,
    },
    CloseLease {
        lease: LeaseSelector,
    },
    OpenSession {
        session: u64,
        namespace: usize,
        ttl_ms: u64,
        owner: u64,
        mutation: Option<Index>,
    },
    SetValue {
        token: TokenSelector,
        version_delta: i64,
        value: u8,
        mutation: Option<Index>,
    },
    ForceRelease {
        token: TokenSelector,
        mutation: Option<Index>,
    },
    /// Changes individual limits. Each change selects a limit and a value in its range, or `None` to inherit the
    /// cluster's value.
    ChangeLimits {
        namespace: Option<usize>,
        changes: Vec<(Index, Option<Index>)>,
        mutation: Option<Index>,
    },
    SetLevel {
        level: u32,
    },
    /// Raises the counters to the next token plus `delta`, which may be negative.
    RaiseCounters {
        delta: i64,
    },
    /// Like `RaiseCounters`, for the tokens alone.
    RaiseTokens {
        delta: i64,
    },
    ChangeAccess(ChangeAccess),
    /// Names the current access version plus `delta`.
    ConditionalChangeAccess {
        change: ChangeAccess,
        delta: i64,
    },
    UpdateGrant(UpdateSpec),
    DeleteLatch(DeleteLatch),
    ChangeSetting(ChangeSetting),
    SetWallClock(u64),
    SetRedisMove(MoveSpec),
    CancelWaits(CancelWaitsSpec),
    FromRedis(RedisSender, Box<Self>),
    Bootstrap,
    /// Moves the end of the grace period by `delta_ms`. Attempts to extend it have no effect.
    ShortenGracePeriod {
        delta_ms: i64,
    },
    EndGracePeriod,
    Tick,
}

#[derive(Debug, Clone)]
pub struct AcquireSpec {
    pub client: u64,
    pub namespace: usize,
    pub locks: Vec<(usize, ModeSpec)>,
    pub lease: LeaseRequestSpec,
    pub wait_ms: Option<u64>,
    pub low_water_mark_lag: u64,
    pub actor: Option<usize>,
    pub lock_delay_ms: u64,
    pub min_hold_ms: u64,
    pub priority: i32,
    pub value: u8,
    pub mutation: Option<Index>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ModeSpec {
    Exclusive,
    Shared,
    Permits(u32, u32),
}

#[derive(Debug, Clone)]
pub enum LeaseRequestSpec {
    Dedicated {
        ttl_ms: u64,
    },
    /// Uses session number `session`, or any open session if that number is out of range.
    Session {
        open_session_index: Index,
        session: u64,
        sets_owner: bool,
    },
}

#[derive(Debug, Clone)]
pub enum TokenSelector {
    /// A held token, or the last one issued if none is held.
    Held(Index),
    /// The token `next_token - n`, so 1 is the last one issued.
    Recent(u64),
    /// The token of a reservation, or a held token if there is none.
    Reserved(Index),
    /// A held token, paired with the name of a different lock.
    WrongLock(Index),
}

#[derive(Debug, Clone)]
pub enum LeaseSelector {
    Live(Index),
    Recent(u64),
    Session(u64),
}

#[derive(Debug, Clone)]
pub struct RenewalSpec {
    pub lease: LeaseSelector,
    pub ttl_ms: Option<u64>,
    pub exact_deadline: ExactDeadline,
}

/// Whether a renewal sets `exact_for_token`, which allows it to shorten the lease, and with which token.
#[derive(Debug, Clone)]
pub enum ExactDeadline {
    Disabled,
    /// Uses one of the lease's own tokens.
    LeaseToken(Index),
    AnyToken(TokenSelector),
}

/// The token that a command of a hold names.
#[derive(Debug, Clone)]
pub enum HoldTokenSelector {
    /// The last token of the hold, if it has any.
    Own,
    Any(TokenSelector),
}
