//! A caller: a small state machine that says what to send next. It knows no connection. So the same caller runs on a
//! stream, where one task has all callers of a connection, and on unary calls, with a task of its own.

use std::time::Duration;

use leasehold_client::clock::Moment;
use leasehold_platform::random;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{self, AcquireRequest, CloseLeaseRequest, OpenSessionRequest, ReleaseRequest, RequestId};
use rand::Rng;

use super::stats::Stats;

/// Pause after a failure.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Longest wait of one attempt. By default a namespace allows no longer one.
pub(crate) const WAIT_MS: u64 = 30_000;
/// The owner of the locks, as others see it.
pub(crate) const OWNER: &str = "leasehold bench";

/// The three phases of a run. A phase begins when all callers have ended the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Open sessions, and take the locks that others are to find held.
    Prepare,
    /// Make the load, warm-up included.
    Run,
    /// Release what was prepared.
    Cleanup,
}

/// The next step of a caller.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are sends; a box would be one more allocation for each")]
pub(crate) enum Step {
    /// Send this operation and wait for its answer.
    Send(Operation),
    /// Do nothing until this moment.
    WaitUntil(Moment),
    /// Nothing is left to do in this phase.
    Done,
}

/// What a caller may know.
pub(crate) struct StepContext<'a> {
    pub(crate) phase: Phase,
    /// When the answer arrived.
    pub(crate) now: Moment,
    /// The load is to end: release what is held, and acquire nothing new.
    pub(crate) is_ending: bool,
    pub(crate) stats: &'a mut Stats,
}

pub(crate) trait VirtualClient: Send {
    /// Says what comes next. It is called at the beginning of a phase, with every answer, and when the time of
    /// [`Step::At`] has come. If it is called without an answer while an operation is under way, that failed. Errors
    /// are counted elsewhere, so the caller only sends the operation again.
    fn step(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step;
}

/// The request ids of one caller. Each caller counts as a client instance of its own with one request under way. So the
/// lowest counter without an answer is always that of the request itself.
#[derive(Debug)]
pub(crate) struct RequestIdGenerator {
    client: u64,
    counter: u64,
    attempt: u32,
}

impl RequestIdGenerator {
    pub(crate) fn new() -> Self {
        Self { client: random::rng().random_range(1..=u64::MAX), counter: 0, attempt: 0 }
    }

    /// The next acquire gets a new id.
    pub(crate) fn start_new_request(&mut self) {
        self.counter += 1;
        self.attempt = 0;
    }

    /// Makes an operation that sends the present id once more.
    pub(crate) fn next_attempt(&mut self, acquire: AcquireRequest) -> Operation {
        self.attempt += 1;
        let request_id = Some(RequestId { client: self.client, counter: self.counter });
        // As the clients do. Otherwise nodes would remember every request for a minute.
        let lowest_unanswered = self.counter;
        Operation::Acquire(AcquireRequest { request_id, attempt: self.attempt, lowest_unanswered, ..acquire })
    }
}

/// What keeps a grant alive.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LeaseSource<'a> {
    /// A lease for the grant alone, of so many milliseconds.
    OwnLease(u64),
    Session(&'a str),
}

/// An exclusive acquire. Without `wait_ms` it is a try.
pub(crate) fn acquire(
    namespace: &str,
    names: &[String],
    lease_source: LeaseSource<'_>,
    wait_ms: Option<u64>,
) -> AcquireRequest {
    let lock = |name: &String| v1::LockRequest { name: name.clone(), ..v1::LockRequest::default() };
    let (ttl_ms, session) = match lease_source {
        LeaseSource::OwnLease(ttl_ms) => (ttl_ms, String::new()),
        LeaseSource::Session(session) => (0, session.to_owned()),
    };
    AcquireRequest {
        namespace: namespace.to_owned(),
        locks: names.iter().map(lock).collect(),
        owner: OWNER.to_owned(),
        ttl_ms,
        wait_ms,
        session,
        ..AcquireRequest::default()
    }
}

pub(crate) fn release(namespace: &str, name: &str, token: u64) -> Operation {
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    Operation::Release(ReleaseRequest { namespace, name, token, ..ReleaseRequest::default() })
}

pub(crate) fn open_session(namespace: &str, session: &str, ttl_ms: u64) -> Operation {
    let (namespace, session, owner) = (namespace.to_owned(), session.to_owned(), OWNER.to_owned());
    Operation::OpenSession(OpenSessionRequest { namespace, session, ttl_ms, owner, metadata: String::new() })
}

pub(crate) fn close_lease(lease: &str) -> Operation {
    Operation::CloseLease(CloseLeaseRequest { lease: lease.to_owned() })
}

/// The id of a new session.
pub(crate) fn new_session_id() -> String {
    let mut rng = random::rng();
    format!("{:016x}{:016x}", rng.random_range(1..=u64::MAX), rng.random_range(0..=u64::MAX))
}

/// Counts an answer that no caller expects.
pub(crate) fn record_unexpected_response(context: &mut StepContext<'_>, response: &Answer) -> Step {
    let mut text = format!("unexpected: {response:?}");
    let cut = text.char_indices().nth(60).map_or(text.len(), |(at, _)| at);
    text.truncate(cut);
    context.stats.record_error(&text);
    Step::WaitUntil(context.now.after(RETRY_DELAY))
}
