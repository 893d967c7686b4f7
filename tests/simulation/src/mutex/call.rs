//! The calls of `MutexService`, as their client sees them.

use leasehold_state_machine::Mode;
use leasehold_testkit::clock::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Http,
}

impl Protocol {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Grpc => "mutex-grpc",
            Self::Http => "mutex-http",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Lock,
    Renew,
    Unlock,
}

/// How long a `Lock` call waits in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Try,
    /// The gRPC deadline, or `wait_ms`.
    ForMs(u64),
    Unlimited,
}

#[derive(Debug, Clone)]
pub(super) struct LockRequest {
    pub(super) name: String,
    /// Unique to the call. The node chooses the hold's id, so this is how the checker finds the hold in the log.
    pub(super) owner: String,
    pub(super) mode: Mode,
    pub(super) ttl_ms: u32,
    pub(super) wait: Wait,
}

/// The fields of a successful response. Those that a method does not return are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Success {
    pub(super) handle: String,
    pub(super) fencing_token: u64,
    pub(super) renew_after_ms: u32,
    pub(super) valid_for_ms: u32,
}

/// The classes of results that mutex.proto defines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    Ok(Success),
    Busy,
    Lost,
    Rejected(String),
    /// Any other error.
    Undecided(String),
    /// The client stopped waiting for the response.
    Cancelled,
}

#[derive(Debug, Clone)]
pub(super) struct MutexCall {
    pub(super) method: Method,
    pub(super) sent_at: Moment,
    /// The highest index that any node had applied when the request was sent.
    pub(super) sent_index: u64,
    /// `None` if the run ended first.
    pub(super) end: Option<CallEnd>,
}

#[derive(Debug, Clone)]
pub(super) struct CallEnd {
    pub(super) reply: Reply,
    pub(super) at: Moment,
    /// The highest index that any node had applied by then.
    pub(super) index: u64,
    /// When `valid_for_ms` has passed on the slowest clock that a client may have.
    pub(super) valid_until: Moment,
}

impl MutexCall {
    pub(super) fn reply(&self) -> Option<&Reply> {
        self.end.as_ref().map(|end| &end.reply)
    }
}

/// One `Lock` call, and the calls with its handle.
#[derive(Debug, Clone)]
pub(super) struct Round {
    pub(super) protocol: Protocol,
    pub(super) request: LockRequest,
    /// They do not overlap. The first is the `Lock`, unless the client could not connect.
    pub(super) calls: Vec<MutexCall>,
    /// When the client relied on the lock.
    pub(super) worked_at: Vec<Moment>,
}

impl Round {
    /// Returns the fencing token that the client received.
    pub(super) fn token(&self) -> Option<u64> {
        match self.calls.first()?.reply()? {
            Reply::Ok(success) => Some(success.fencing_token),
            _ => None,
        }
    }
}
