//! Random logs. A step holds picks that are resolved while the log runs, so that a log still makes sense when shrinking
//! has taken parts of it away.

use leasehold_state_machine::{ChangeAccess, Limits};
use proptest::sample::Index;

pub const LOCK_NAMES: [&str; 4] = ["a", "b", "c", "dd"];
pub const NAMESPACES: [&str; 2] = ["app", "other"];
pub const ACTORS: [&str; 3] = ["x", "y", "z"];
pub const CLIENT_COUNT: u64 = 4;
pub const SESSION_COUNT: u64 = 4;

/// A cluster's whole life.
#[derive(Debug, Clone)]
pub struct LogSpec {
    /// Small capacities of the tables.
    pub tight_bounds: bool,
    /// How many times slower than drawn the time runs.
    pub time_divisor: u64,
    /// The format level that it is founded with.
    pub level: u32,
    /// Begins with open sessions that live long, and with roomy limits: there is much waiting, also in circles.
    pub high_contention: bool,
    /// It takes the place of a lost cluster, and begins with a quiet time of so many ms.
    pub grace_period_ms: Option<u64>,
    /// What was saved says who may do what.
    pub restores_access: bool,
    pub entries: Vec<EntrySpec>,
}

#[derive(Debug, Clone)]
pub struct EntrySpec {
    pub time: TimeSpec,
    pub stamped_by: StampedBy,
    /// Relative to log time before the entry.
    pub not_after: Option<i64>,
    pub steps: Vec<(Sender, Step)>,
    pub follow_up: FollowUp,
}

/// What the entry's stamp says.
#[derive(Debug, Clone)]
pub enum TimeSpec {
    /// So much after log time.
    Advance(i64),
    /// The earliest deadline, or a little before or after it.
    NearDeadline(i64),
}

/// Under which leader the entry lies, and which one stamped it.
#[derive(Debug, Clone, PartialEq)]
pub enum StampedBy {
    Leader,
    NewLeader,
    /// A leader of an earlier term.
    DeposedLeader,
}

/// What is tried after the entry.
#[derive(Debug, Clone, PartialEq)]
pub enum FollowUp {
    Nothing,
    /// Take the changed rows.
    Checkpoint,
    /// Go on with a state machine built from the last checkpoint and the log after it.
    Replay,
    /// Go on with a state machine built from all rows.
    Restore,
    /// Go on with what a snapshot file says.
    Snapshot,
}

/// Who sends a command.
#[derive(Debug, Clone)]
pub enum Sender {
    Anonymous,
    Secret,
    /// Who has a token, known or not.
    Token(u8),
    /// A caller that is known, if there is one.
    ExistingPrincipal(Index),
    /// The same for all requests of a client, as long as nobody comes or goes.
    ClientPrincipal,
}

/// One command.
#[derive(Debug, Clone)]
pub enum Step {
    Acquire(AcquireSpec),
    /// Converts a grant.
    Convert {
        client: u64,
        token: TokenSelector,
        /// To the mode that it has, or to permits.
        invalid_mode: Option<ModeSpec>,
        wait_ms: Option<u64>,
        low_water_mark_distance: u64,
        actor: Option<usize>,
        mutation: Option<Index>,
    },
    /// The very same command as an earlier acquire.
    Resend {
        nth_last: usize,
    },
    /// A later or earlier attempt of an earlier acquire, perhaps with another wait or another body.
    OtherAttempt {
        nth_last: usize,
        attempt_delta: i32,
        wait_ms: Option<Option<u64>>,
        low_water_mark_distance: u64,
        change_body: bool,
    },
    /// A client gives up.
    Cancel {
        nth_last: usize,
        attempt: u32,
        unless_renewed: bool,
    },
    /// The call of an earlier acquire breaks off, and its node cancels.
    AbortCall {
        nth_last: usize,
    },
    CancelUnknown {
        client: u64,
        counter_offset: u64,
        attempt: u32,
    },
    /// An earlier hold again, or a new one.
    Hold {
        /// What differs from the first request of a known hold.
        variation: u8,
        nth_last: Option<usize>,
        new_acquire: AcquireSpec,
        send_number: u32,
        token: Option<TokenSelector>,
    },
    /// The end of an earlier hold, or of one to come.
    EndHold {
        nth_last: Option<usize>,
    },
    Release {
        tokens: Vec<TokenSelector>,
        all_or_nothing: bool,
        mutation: Option<Index>,
    },
    Renew {
        leases: Vec<RenewalSpec>,
        all_or_nothing: bool,
        /// Names how often the leases were renewed: less so many, for one that comes late.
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
        version: i64,
        value: u8,
        mutation: Option<Index>,
    },
    ForceRelease {
        token: TokenSelector,
        mutation: Option<Index>,
    },
    SetLimits {
        namespace: Option<usize>,
        limits: Limits,
        mutation: Option<Index>,
    },
    /// Limits one by one: the number of each, and where its value lies in its range. None: back to the cluster's.
    ChangeLimits {
        namespace: Option<usize>,
        changes: Vec<(Index, Option<Index>)>,
        mutation: Option<Index>,
    },
    SetLevel {
        level: u32,
    },
    /// Raises the counters by so many, or less if that is negative.
    RaiseCounters {
        delta: i64,
    },
    ChangeAccess(ChangeAccess),
    Bootstrap,
    /// A quiet time ends earlier by so much, or later if that were possible.
    ShortenGracePeriod {
        delta_ms: i64,
    },
    /// The end of a quiet time.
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
    pub low_water_mark_distance: u64,
    pub actor: Option<usize>,
    pub lock_delay_ms: u64,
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
    /// An open one, if there is one; of `session` otherwise.
    Session {
        open_session_index: Index,
        session: u64,
        sets_owner: bool,
    },
}

/// Which token is meant.
#[derive(Debug, Clone)]
pub enum TokenSelector {
    /// One that is held; None are: the last one given out.
    Held(Index),
    /// So many before the next one.
    Recent(u64),
    /// One that is held, with the name of another lock.
    WrongLock(Index),
}

/// Which lease is meant.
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
    pub exact: ExactRenewal,
}

/// Whether a renewal sets an exact time.
#[derive(Debug, Clone)]
pub enum ExactRenewal {
    Disabled,
    /// With a token of the lease.
    LeaseToken(Index),
    AnyToken(TokenSelector),
}
