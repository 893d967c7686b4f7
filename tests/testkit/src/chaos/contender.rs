//! A client that contends with others for a few locks and records every request and response.

use std::sync::Arc;
use std::time::Duration;

use leasehold_client::{CancellationToken, Observer};
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::{sleep, timeout};

use super::locker::Locker;
use super::to_millis;
use crate::clock::Moment;

const RETRY_DELAY: Duration = Duration::from_millis(20);
const RENEWALS_PER_TTL: u32 = 6;

/// Parameters of a contender's behavior. For the "one in N" settings, 0 means never.
#[derive(Debug, Clone)]
pub struct ContenderProfile {
    /// Number of contended locks.
    pub lock_count: u32,
    /// TTL of every lease.
    pub ttl: Duration,
    pub wait_timeout: Duration,
    /// On one in this many waits, the client simulates a stall by not renewing its lease.
    pub skip_keep_alive_one_in: u32,
    /// Maximum time for which a lock is normally held.
    pub hold_time_max: Duration,
    /// A longer maximum hold time, and how often it applies (one in N grants).
    pub long_hold: (Duration, u32),
    /// One in this many grants is left to expire instead of being released.
    pub abandon_one_in: u32,
}

/// A worker that repeatedly acquires, holds and releases contended locks.
#[derive(Debug)]
pub struct Contender<L> {
    locker: L,
    worker: u32,
    profile: ContenderProfile,
    observer: Arc<dyn Observer>,
    rng: StdRng,
    request_counter: u64,
}

/// A granted lock, with the identifiers under which it appears in the history.
struct HeldLock<H> {
    handle: H,
    name: String,
    lease: String,
    token: u64,
}

impl<L: Locker> Contender<L> {
    /// Creates a contender whose random choices are determined by `seed` and `worker`.
    #[must_use]
    pub fn new(locker: L, worker: u32, profile: ContenderProfile, seed: u64, observer: Arc<dyn Observer>) -> Self {
        let rng = StdRng::seed_from_u64(seed ^ (u64::from(worker) << 32));
        Self { locker, worker, profile, observer, rng, request_counter: 0 }
    }

    /// Runs until `stop` is cancelled. The current step is aborted, and any held lock is left to expire.
    pub async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.step() => {}
            }
        }
    }

    async fn step(&mut self) {
        let name = format!("contested-{}", self.rng.random_range(0..self.profile.lock_count.max(1)));
        match self.lock(name).await {
            Some(hold) => self.hold_and_release(hold).await,
            None => sleep(RETRY_DELAY).await,
        }
    }

    fn chance_one_in(&mut self, cases: u32) -> bool {
        cases > 0 && self.rng.random_ratio(1, cases)
    }

    async fn lock(&mut self, name: String) -> Option<HeldLock<L::Hold>> {
        let ContenderProfile { ttl, wait_timeout, skip_keep_alive_one_in, .. } = self.profile;
        let keep_alive = !self.chance_one_in(skip_keep_alive_one_in);
        self.request_counter += 1;
        let number = self.observer.sent(&Operation::Acquire(v1::AcquireRequest {
            locks: vec![v1::LockRequest { name: name.clone(), ..Default::default() }],
            ttl_ms: to_millis(ttl),
            wait_ms: Some(to_millis(wait_timeout)),
            request_id: Some(v1::RequestId { client: u64::from(self.worker), counter: self.request_counter }),
            attempt: 1,
            ..Default::default()
        }));
        let locked = self.locker.lock(&name, ttl, wait_timeout, keep_alive).await;
        let lease = format!("{}-{}", self.worker, self.request_counter);
        let (response, handle) = match locked {
            Ok(Some(handle)) => {
                let token = L::token(&handle);
                let grants = vec![v1::Grant { name: name.clone(), token, ..Default::default() }];
                let granted =
                    v1::Granted { lease: lease.clone(), grants, ttl_ms: to_millis(ttl), ..Default::default() };
                (acquire_response(AcquireResult::Granted(granted)), Some(HeldLock { handle, name, lease, token }))
            }
            Ok(None) => (acquire_response(AcquireResult::WaitEnded(v1::WaitEnded::default())), None),
            Err(error) => (unknown_outcome_response(&error), None),
        };
        self.observer.answered(number, &response);
        handle
    }

    async fn hold_and_release(&mut self, hold: HeldLock<L::Hold>) {
        let (granted_at, ttl) = (Moment::now(), self.profile.ttl);
        // The grant may already be stale, so confirm it with a renewal.
        let Some(mut until) = self.renew(&hold, ttl).await else { return };
        let hold_time = if self.chance_one_in(self.profile.long_hold.1) {
            self.profile.long_hold.0
        } else {
            self.profile.hold_time_max
        };
        let hold_time = hold_time.mul_f64(self.rng.random());
        let renew_interval = ttl / RENEWALS_PER_TTL;
        while granted_at.elapsed() + renew_interval < hold_time {
            sleep(renew_interval).await;
            match self.renew(&hold, until.duration_since(Moment::now())).await {
                Some(later) => until = until.max(later),
                None => break,
            }
        }
        sleep(hold_time.saturating_sub(granted_at.elapsed()).min(renew_interval)).await;
        if !self.chance_one_in(self.profile.abandon_one_in) {
            self.unlock(hold).await;
        }
    }

    /// Renews the lease and returns the new local deadline. Returns `None` if the lease is lost or the renewal fails or
    /// times out.
    async fn renew(&mut self, hold: &HeldLock<L::Hold>, time_limit: Duration) -> Option<Moment> {
        let (sent, ttl_ms) = (Moment::now(), to_millis(self.profile.ttl));
        let lease = hold.lease.clone();
        let number = self.observer.sent(&Operation::Renew(v1::RenewRequest {
            leases: vec![v1::RenewLease { lease: lease.clone(), ttl_ms, ..Default::default() }],
            ..Default::default()
        }));
        match timeout(time_limit, self.locker.renew(&hold.handle)).await {
            Ok(Ok(alive)) => {
                let renewed = v1::RenewedLease { lease, alive, ttl_ms, ..Default::default() };
                self.observer.answered(number, &Answer::Renew(v1::RenewResponse { leases: vec![renewed] }));
                alive.then(|| sent.plus_ms(ttl_ms))
            }
            Ok(Err(error)) => {
                self.observer.answered(number, &unknown_outcome_response(&error));
                None
            }
            Err(_) => None,
        }
    }

    async fn unlock(&mut self, handle: HeldLock<L::Hold>) {
        let HeldLock { handle, name, token, .. } = handle;
        let number = self.observer.sent(&Operation::Release(v1::ReleaseRequest { name, token, ..Default::default() }));
        // If the release is lost, the lease expires on its own.
        let response = match timeout(self.profile.ttl, self.locker.unlock(handle)).await {
            Ok(Ok(())) => Answer::Release(v1::ReleaseResponse { released: true, ..Default::default() }),
            Ok(Err(error)) => unknown_outcome_response(&error),
            Err(_) => return,
        };
        self.observer.answered(number, &response);
    }
}

fn acquire_response(result: AcquireResult) -> Answer {
    Answer::Acquire(v1::AcquireResponse { result: Some(result) })
}

/// Converts an error into a response meaning that the operation may or may not have been applied.
fn unknown_outcome_response(error: &anyhow::Error) -> Answer {
    let message = format!("{error:#}");
    Answer::Error(v1::Error { code: tonic::Code::Unknown.into(), message, ..Default::default() })
}
