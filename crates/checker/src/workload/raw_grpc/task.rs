//! One task of a raw gRPC client.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_client::CancellationToken;
use leasehold_platform::random;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::client::RawGrpcClient;
use super::send::{ResponseHandling, SendPlan};
use crate::clock::Moment;
use crate::history::{Record, RecordSink};
use crate::workload::WorkloadOptions;
use crate::workload::jobs::Job;

/// Delay between two sends of an acquire. It is short enough that the first response is usually still in flight.
const RESEND_DELAY_MS: Range<u64> = 0..12;
/// How long to wait for a response beyond the request's `wait_ms`.
const RESPONSE_SLACK: Duration = Duration::from_secs(3);
const SESSION_ID_MIN: u128 = 1 << 64;

pub(super) struct ClientTask {
    worker: u32,
    client: Arc<RawGrpcClient>,
    options: WorkloadOptions,
    sink: Arc<dyn RecordSink>,
    random: StdRng,
    /// In-flight sends, including those of earlier acquires that are no longer awaited.
    send_tasks: JoinSet<SendResult>,
    acquire_count: u64,
}

struct SendResult {
    acquire_number: u64,
    response: Option<v1::AcquireResponse>,
}

/// The grants from one acquire, for one or two locks.
struct HeldGrants {
    grants: Vec<v1::Grant>,
    lease: String,
    /// The time until which the client assumes that it holds the locks. `None` if the grant is unconfirmed or the lease
    /// was lost.
    local_deadline: Option<Moment>,
    request: Option<v1::RequestId>,
    attempt: u32,
    /// The other sends of the same acquire.
    duplicate_sends: Vec<AbortHandle>,
}

impl HeldGrants {
    /// Cancels the remaining sends, as gRPC hedging or any program that races two calls does once it has a response.
    fn abort_duplicate_sends(&mut self) {
        self.duplicate_sends.drain(..).for_each(|other| other.abort());
    }
}

impl ClientTask {
    pub(super) fn new(
        worker: u32,
        task: u32,
        client: Arc<RawGrpcClient>,
        options: &WorkloadOptions,
        sink: Arc<dyn RecordSink>,
    ) -> Self {
        let random = StdRng::seed_from_u64(options.seed ^ (u64::from(worker) << 48) ^ (u64::from(task) << 40));
        Self { worker, client, options: options.clone(), sink, random, send_tasks: JoinSet::new(), acquire_count: 0 }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            // Some steps get a short timeout, which cancels them at an arbitrary await point.
            let time_limit =
                if self.random.random_ratio(1, 6) { self.random_duration(1..400) } else { Duration::from_secs(60) };
            let ended = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                ended = timeout(time_limit, Box::pin(self.step())) => ended.is_ok(),
            };
            if !ended && self.random.random() {
                self.send_tasks.abort_all();
            }
            sleep(self.random_duration(1..30)).await;
        }
        self.send_tasks.shutdown().await;
    }

    fn random_duration(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(range))
    }

    async fn step(&mut self) {
        if let Some(job) = Job::choose(&self.options, &mut self.random) {
            return self.run_job(job).await;
        }
        match self.random.random_range(0..20) {
            0..2 => self.acquire_with_defaults().await,
            2..5 => self.acquire_in_session().await,
            _ => {
                let ttl_ms = self.random.random_range(self.options.ttl_range_ms.0..=self.options.ttl_range_ms.1);
                let request = v1::AcquireRequest { ttl_ms, ..self.random_request() };
                if let Some(held) = self.acquire(request).await {
                    self.hold_grants(held).await;
                }
            }
        }
    }

    /// Returns an acquire request, with a request id, for one or two of the contended locks. Only the first half of the
    /// locks is used: once a request has an unknown outcome, the checker must accept every later denial of its locks.
    fn random_request(&mut self) -> v1::AcquireRequest {
        let names = self.options.lock_count.div_ceil(2);
        let first = self.random.random_range(0..names);
        let second = (first + 1) % names;
        let is_multi_lock = second != first && self.random.random_ratio(1, 8);
        let mode = if self.random.random_ratio(1, 5) { v1::Mode::Shared } else { v1::Mode::Unspecified };
        let lock =
            |number| v1::LockRequest { name: self.options.lock_name(number), mode: mode.into(), ..Default::default() };
        let (request_id, lowest_unanswered) = self.client.next_request_id();
        v1::AcquireRequest {
            locks: [first].into_iter().chain(is_multi_lock.then_some(second)).map(lock).collect(),
            owner: format!("worker-{}", self.worker),
            wait_ms: self.random.random::<bool>().then(|| self.random.random_range(200..3_000)),
            request_id: Some(request_id),
            lowest_unanswered,
            ..Default::default()
        }
    }

    /// Acquires with a minimal request: no id, no attempt, and sometimes no TTL. It uses separate locks,
    /// because the outcome of such a request cannot be traced and its lease may last for the rest of the run.
    async fn acquire_with_defaults(&mut self) {
        let plain = self.random.random_range(0..3);
        let request = v1::AcquireRequest {
            locks: vec![v1::LockRequest { name: self.options.scoped(&format!("plain-{plain}")), ..Default::default() }],
            owner: "somebody".to_owned(),
            ttl_ms: if plain == 0 { 0 } else { self.options.ttl_range_ms.0 },
            wait_ms: self.random.random::<bool>().then_some(500),
            ..Default::default()
        };
        if let Some(held) = self.acquire(request).await {
            self.hold_grants(held).await;
        }
    }

    async fn run_job(&mut self, job: Job) {
        let mut lock = v1::LockRequest { name: self.options.scoped(job.lock), ..Default::default() };
        if let Some(limit) = job.permit_limit {
            (lock.mode, lock.permits, lock.limit) = (v1::Mode::Permits.into(), 1, limit);
        }
        let (ttl_ms, min_hold_ms) = (self.options.ttl_range_ms.0, job.min_hold_ms);
        let request = v1::AcquireRequest { locks: vec![lock], ttl_ms, min_hold_ms, ..self.random_request() };
        if let Some(held) = self.acquire(request).await {
            self.hold_grants(held).await;
        }
    }

    async fn acquire_in_session(&mut self) {
        let session = format!("{:032x}", random::rng().random_range(SESSION_ID_MIN..=u128::MAX));
        let ttl_ms = u64::try_from(self.options.session_ttl.as_millis()).unwrap_or(u64::MAX);
        let owner = format!("worker-{}", self.worker);
        let open = v1::OpenSessionRequest { session: session.clone(), ttl_ms, owner, ..Default::default() };
        let sent = Moment::now();
        let Some(Answer::OpenSession(opened)) = self.call(Operation::OpenSession(open)).await else { return };
        let request = v1::AcquireRequest { session: session.clone(), ..self.random_request() };
        if let Some(held) = self.acquire(request).await {
            self.hold_grants(HeldGrants { local_deadline: Some(sent.plus_ms(opened.ttl_ms)), ..held }).await;
        }
        self.call(Operation::CloseLease(v1::CloseLeaseRequest { lease: session })).await;
    }

    async fn call(&mut self, operation: Operation) -> Option<Answer> {
        let node = self.random.random_range(0..self.client.connections.node_count());
        self.client.call(node, operation).await
    }

    /// Sends an acquire, usually resends it before the response arrives, and returns the first grant received.
    async fn acquire(&mut self, mut request: v1::AcquireRequest) -> Option<HeldGrants> {
        self.acquire_count += 1;
        let (first_sent_at, mut duplicate_sends, mut in_flight, mut granted) =
            (Arc::<OnceLock<Moment>>::default(), Vec::new(), 0, None);
        // Without an id, each send would be a separate request.
        let sends = if request.request_id.is_some() { self.random.random_range(1..=3) } else { 1 };
        let nodes = self.client.connections.node_count();
        let mut node = self.random.random_range(0..nodes);
        for send_index in 0..sends {
            if send_index > 0 {
                let pause = self.random_duration(RESEND_DELAY_MS);
                granted = self.wait_for_grant(&mut in_flight, pause).await;
                if granted.is_some() || in_flight == 0 {
                    break;
                }
                // Either increment the attempt as the .proto file specifies, or resend identical bytes like a proxy
                // that does not parse them.
                if self.random.random_ratio(2, 3) {
                    request.attempt = request.attempt.max(1) + 1;
                }
                node = (node + self.random.random_range(0..nodes)) % nodes;
            }
            let (send, acquire_number) = (self.random_send_plan(node), self.acquire_count);
            let call = Arc::clone(&self.client).acquire(send, request.clone(), Arc::clone(&first_sent_at));
            let observer = self.options.try_lock_observer.clone().filter(|_| request.wait_ms.is_none());
            duplicate_sends.push(self.send_tasks.spawn(async move {
                let response = Box::pin(call).await;
                if let (Some(observer), Some(response)) = (observer, &response) {
                    observer.on_response(node, response);
                }
                SendResult { acquire_number, response }
            }));
            in_flight += 1;
        }
        if granted.is_none() {
            let time_limit = Duration::from_millis(request.wait_ms.unwrap_or(0)) + RESPONSE_SLACK;
            granted = self.wait_for_grant(&mut in_flight, time_limit).await;
        }
        request.request_id.into_iter().for_each(|id| self.client.finish_request(id));
        let Some(granted) = granted else {
            self.abandon_acquire(&request, duplicate_sends).await;
            return None;
        };
        let local_deadline = first_sent_at.get().filter(|_| !granted.confirm).map(|sent| sent.plus_ms(granted.ttl_ms));
        let (request, attempt) = (request.request_id, request.attempt.max(1));
        Some(HeldGrants {
            grants: granted.grants,
            lease: granted.lease,
            local_deadline,
            request,
            attempt,
            duplicate_sends,
        })
    }

    fn random_send_plan(&mut self, node: usize) -> SendPlan {
        let response_handling = match self.random.random_range(0..10) {
            0..6 => ResponseHandling::Wait,
            6 => ResponseHandling::Discard,
            7 => ResponseHandling::TimeoutAfter(self.random_duration(5..100)),
            _ => ResponseHandling::CancelAfter(self.random_duration(1..60)),
        };
        let uses_stream = self.random.random();
        SendPlan { node, uses_stream, dedicated_connection: self.random.random_ratio(1, 8), response_handling }
    }

    /// Waits up to `time_limit` for the first grant of the current acquire. Returns `None` on timeout or once all of
    /// its sends have finished.
    async fn wait_for_grant(&mut self, in_flight: &mut usize, time_limit: Duration) -> Option<v1::Granted> {
        let (acquire, sends) = (self.acquire_count, &mut self.send_tasks);
        let first_grant = async {
            while *in_flight > 0 {
                let Ok(result) = sends.join_next().await? else { continue };
                if result.acquire_number != acquire {
                    continue;
                }
                *in_flight -= 1;
                if let Some(AcquireResult::Granted(granted)) = result.response.and_then(|response| response.result) {
                    return Some(granted);
                }
            }
            None
        };
        timeout(time_limit, first_grant).await.ok().flatten()
    }

    /// Abandons an acquire that was not granted: cancels it explicitly, aborts its sends, or leaves them running.
    async fn abandon_acquire(&mut self, request: &v1::AcquireRequest, sends: Vec<AbortHandle>) {
        match self.random.random_range(0..3) {
            0 if request.request_id.is_some() => {
                let cancel = v1::CancelAcquireRequest { request_id: request.request_id, attempt: request.attempt };
                self.call(Operation::Cancel(cancel)).await;
            }
            1 => {}
            _ => sends.iter().for_each(AbortHandle::abort),
        }
    }

    /// Holds the locks for a while and sometimes renews them. The other sends are aborted immediately, after a renewal,
    /// or never.
    async fn hold_grants(&mut self, mut held: HeldGrants) {
        let abort_choice = self.random.random_range(0..5);
        if abort_choice < 3 {
            held.abort_duplicate_sends();
        }
        if held.local_deadline.is_none() || abort_choice == 3 || self.random.random_ratio(1, 4) {
            self.renew(&mut held).await;
        }
        if abort_choice == 3 {
            held.abort_duplicate_sends();
        }
        for _ in 0..self.random.random_range(1..4) {
            self.record_if_held(&held);
            sleep(self.random_duration(1..60)).await;
        }
        self.record_if_held(&held);
        match self.random.random_range(0..10) {
            0 => {}
            1 if held.request.is_some() => {
                let cancel = v1::CancelAcquireRequest { request_id: held.request, attempt: held.attempt };
                self.call(Operation::Cancel(cancel)).await;
            }
            _ => {
                let locks = held.grants.into_iter().map(|grant| v1::HeldLock { name: grant.name, token: grant.token });
                let release = v1::ReleaseRequest { locks: locks.collect(), ..Default::default() };
                self.call(Operation::Release(release)).await;
            }
        }
    }

    async fn renew(&mut self, held: &mut HeldGrants) {
        let lease = v1::RenewLease { lease: held.lease.clone(), ..Default::default() };
        let sent = Moment::now();
        let renew = v1::RenewRequest { leases: vec![lease], ..Default::default() };
        if let Some(Answer::Renew(renewed)) = self.call(Operation::Renew(renew)).await {
            let renewed = renewed.leases.first().filter(|renewed| renewed.alive);
            held.local_deadline = renewed.map(|renewed| sent.plus_ms(renewed.ttl_ms));
        }
    }

    fn record_if_held(&self, held: &HeldGrants) {
        let moment = Moment::now();
        if held.local_deadline.is_none_or(|local_deadline| moment >= local_deadline) {
            return;
        }
        for grant in &held.grants {
            self.sink.push(Record::assumed_held(self.worker, &grant.name, grant.token, moment));
        }
    }
}
