//! A virtual client: a small state machine that decides what to send next. It is independent of the transport, so the
//! same client can run on a stream, where one task drives all clients of a connection, or on unary calls, where it has
//! its own task.

use std::time::Duration;

use leasehold_client::clock::Moment;
use leasehold_platform::random;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{self, AcquireRequest, CloseLeaseRequest, OpenSessionRequest, ReleaseRequest, RequestId};
use rand::RngExt;

use super::stats::Stats;

/// Delay before retrying after a failure.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Maximum time that one acquire attempt waits in the queue. Equals the default limit of a namespace.
pub(crate) const ACQUIRE_WAIT_MS: u64 = 30_000;
/// The owner name that other clients see on the benchmark's locks.
pub(crate) const OWNER: &str = "leasehold bench";

/// The phases of a run. A phase starts when all clients have finished the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Open sessions and acquire the locks that stay held during the run.
    Prepare,
    /// Generate load, including the warm-up.
    Run,
    /// Release everything that was set up in `Prepare`.
    Cleanup,
}

/// A client's next action.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are sends; a box would be one more allocation for each")]
pub(crate) enum Step {
    /// Send this operation and wait for the response.
    Send(Operation),
    /// Stay idle until this time.
    WaitUntil(Moment),
    /// The client has finished this phase.
    Done,
}

/// The inputs to one step of a client.
pub(crate) struct StepContext<'a> {
    pub(crate) phase: Phase,
    /// The time of this step. If there is a response, this is when it arrived.
    pub(crate) now: Moment,
    /// Whether the run is ending. If so, the client releases its locks and acquires no new ones.
    pub(crate) is_ending: bool,
    pub(crate) stats: &'a mut Stats,
}

pub(crate) trait VirtualClient: Send {
    /// Returns the client's next action. Called at the start of a phase, for every response, and when a
    /// [`Step::WaitUntil`] timer fires.
    ///
    /// A call without a response while an operation is in flight means that the operation failed. Errors are counted
    /// elsewhere, so the client only needs to resend it.
    fn step(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step;
}

/// Generates request ids for one virtual client. Each virtual client has its own client id.
#[derive(Debug)]
pub(crate) struct RequestIdGenerator {
    client_id: u64,
    counter: u64,
    attempt: u32,
}

impl RequestIdGenerator {
    pub(crate) fn new() -> Self {
        Self { client_id: random::rng().random_range(1..=u64::MAX), counter: 0, attempt: 0 }
    }

    /// Advances to a new id for the next acquire.
    pub(crate) fn start_new_request(&mut self) {
        self.counter += 1;
        self.attempt = 0;
    }

    /// Builds the next attempt of the current request.
    pub(crate) fn next_attempt(&mut self, acquire: AcquireRequest) -> Operation {
        self.attempt += 1;
        let request_id = Some(RequestId { client: self.client_id, counter: self.counter });
        // Only one request is in flight, so all requests with lower counters have completed. Without this field, nodes
        // would retain every request for a minute. The client libraries set it too.
        let lowest_unanswered = self.counter;
        Operation::Acquire(AcquireRequest { request_id, attempt: self.attempt, lowest_unanswered, ..acquire })
    }
}

/// The lease that a grant is attached to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LeaseSource<'a> {
    /// A dedicated lease with this TTL, in milliseconds.
    OwnLease(u64),
    Session(&'a str),
}

/// Builds an exclusive acquire. It is a try-lock if `wait_ms` is `None`.
pub(crate) fn acquire_request(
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
    let (namespace, owner) = (namespace.to_owned(), OWNER.to_owned());
    let locks = names.iter().map(lock).collect();
    AcquireRequest { namespace, locks, owner, ttl_ms, wait_ms, session, ..AcquireRequest::default() }
}

pub(crate) fn release_op(namespace: &str, name: &str, token: u64) -> Operation {
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    Operation::Release(ReleaseRequest { namespace, name, token, ..ReleaseRequest::default() })
}

pub(crate) fn open_session_op(namespace: &str, session: &str, ttl_ms: u64) -> Operation {
    let (namespace, session, owner) = (namespace.to_owned(), session.to_owned(), OWNER.to_owned());
    Operation::OpenSession(OpenSessionRequest { namespace, session, ttl_ms, owner, metadata: String::new() })
}

pub(crate) fn close_lease_op(lease: &str) -> Operation {
    Operation::CloseLease(CloseLeaseRequest { lease: lease.to_owned() })
}

pub(crate) fn new_session_id() -> String {
    let mut rng = random::rng();
    format!("{:016x}{:016x}", rng.random_range(1..=u64::MAX), rng.random_range(0..=u64::MAX))
}

/// Records an unexpected response as an error and schedules a retry.
pub(crate) fn record_unexpected_response(context: &mut StepContext<'_>, response: &Answer) -> Step {
    let text: String = format!("unexpected: {response:?}").chars().take(60).collect();
    context.stats.record_error(&text);
    Step::WaitUntil(context.now.after(RETRY_DELAY))
}
