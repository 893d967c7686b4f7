//! The calls of `MutexService`, as their client sees them.

use leasehold_state_machine::Mode;
use leasehold_testkit::clock::Moment;

/// The owner of every request starts with this.
pub(super) const OWNER_PREFIX: &str = "mutex-call-";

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
    /// The `request_id`, or empty.
    pub(super) id: String,
    /// Unique to the request. The log never shows `id`, so this is how the checker finds the hold.
    pub(super) owner: String,
    pub(super) mode: Mode,
    pub(super) ttl_ms: u32,
    pub(super) wait: Wait,
}

impl LockRequest {
    pub(super) fn is_repeatable(&self) -> bool {
        !self.id.is_empty()
    }
}

/// How a call names its request. Empty fields are not sent.
#[derive(Debug, Clone, Default)]
pub(super) struct Target {
    pub(super) request_id: String,
    pub(super) handle: String,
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

impl Reply {
    pub(super) fn is_decided(&self) -> bool {
        !matches!(self, Self::Undecided(_) | Self::Cancelled)
    }
}

#[derive(Debug, Clone)]
pub(super) struct MutexCall {
    pub(super) method: Method,
    pub(super) has_handle: bool,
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

/// One use of a lock: all copies of a `Lock`, and the calls with its id or handle.
#[derive(Debug, Clone)]
pub(super) struct Round {
    pub(super) protocol: Protocol,
    pub(super) request: LockRequest,
    /// In the order in which they were sent. Only a `Lock` overlaps with other calls.
    pub(super) calls: Vec<MutexCall>,
    /// When the client relied on the lock.
    pub(super) worked_at: Vec<Moment>,
}

impl Round {
    pub(super) fn calls_of(&self, method: Method) -> impl Iterator<Item = &MutexCall> {
        self.calls.iter().filter(move |call| call.method == method)
    }

    pub(super) fn ended_calls(&self) -> impl Iterator<Item = (&MutexCall, &CallEnd)> {
        self.calls.iter().filter_map(|call| Some((call, call.end.as_ref()?)))
    }

    /// Returns the fencing token in the first successful response to a `Lock`, and the end of that call.
    pub(super) fn first_grant(&self) -> Option<(u64, &CallEnd)> {
        let grants = self.ended_calls().filter_map(|(call, end)| match (call.method, &end.reply) {
            (Method::Lock, Reply::Ok(success)) => Some((success.fencing_token, end)),
            _ => None,
        });
        grants.min_by_key(|(_, end)| (end.at, end.index))
    }

    /// Returns the fencing token that the client received.
    pub(super) fn token(&self) -> Option<u64> {
        self.first_grant().map(|(token, _)| token)
    }

    /// Returns the end of the first `Unlock` that was acknowledged. Lost also means that the request has ended.
    pub(super) fn first_unlock(&self) -> Option<&CallEnd> {
        let mut ends = self.calls_of(Method::Unlock).filter_map(|call| call.end.as_ref());
        ends.find(|end| matches!(end.reply, Reply::Ok(_) | Reply::Lost))
    }

    /// Returns whether an `Unlock` can have taken effect at `index` or earlier.
    pub(super) fn may_be_unlocked_by(&self, index: u64) -> bool {
        self.calls_of(Method::Unlock).any(|call| call.sent_index < index)
    }
}
