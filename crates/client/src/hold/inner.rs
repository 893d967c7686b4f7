//! State shared by all handles of one client: the connection, and the leases that are renewed over it.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::{self, operation::Operation};
use parking_lot::RwLock;

use crate::clock::Moment;
use crate::connection::Connection;
use crate::connection::backoff::Backoff;
use crate::connection::call::ceil_millis;
use crate::connection::request_ids::RequestIdAllocator;
use crate::error::Error;
use crate::hold::held_lease::{HeldLease, ParentLease};
use crate::hold::pending_releases::{PendingReleases, wait_for_releases};
use crate::hold::renewer::{Renewer, renew_request};
use crate::hold::session::SessionList;
use crate::hold::shutdown_gate::ShutdownGate;
use crate::hold::task_locks::TaskLocks;
use crate::ids::{LeaseId, Token};
use crate::loss::{Loss, reason_if_known};
use crate::mode::GrantInfo;
use crate::report::Hook;
use crate::runtime::{sleep, with_timeout};
use crate::types::{LeaseClosed, Released, ReleasedLock, ValueSet};

/// The timeout for one attempt of a background release or cancellation.
pub(crate) const CLEANUP_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a background release or cancellation is retried in total. A cluster that is unreachable for a day is
/// assumed to be gone permanently.
pub(crate) const CLEANUP_TOTAL_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// The connection, and the client state that is layered on it.
#[derive(Debug)]
pub(crate) struct ClientInner {
    connection: Arc<Connection>,
    /// Replaces `connection` once its runtime has ended: see `outlive_runtime`. `None` if the client has ended with it.
    pub(super) replacement: OnceLock<Option<Arc<Connection>>>,
    pub(crate) request_ids: RequestIdAllocator,
    pub(crate) renewer: Arc<Renewer>,
    pub(crate) pending_releases: PendingReleases,
    pub(crate) sessions: SessionList,
    pub(crate) shutdown_gate: ShutdownGate,
    pub(crate) task_locks: TaskLocks,
    hook: RwLock<Option<Arc<Hook>>>,
}

/// Lets handles make calls directly on the shared connection.
impl Deref for ClientInner {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection()
    }
}

#[derive(Debug)]
pub(crate) enum RenewalOutcome {
    /// The lease is alive at least until this deadline, on the client's clock.
    Alive {
        deadline: Moment,
        ttl: Duration,
    },
    Ended(v1::LossReason),
}

impl ClientInner {
    pub(crate) fn new(connection: Arc<Connection>) -> Arc<Self> {
        let inner = Arc::new(Self {
            renewer: Renewer::new(&connection.options),
            connection,
            replacement: OnceLock::new(),
            request_ids: RequestIdAllocator::new(),
            pending_releases: PendingReleases::default(),
            sessions: SessionList::default(),
            shutdown_gate: ShutdownGate::default(),
            task_locks: TaskLocks::default(),
            hook: RwLock::default(),
        });
        inner.start_renewals();
        inner
    }

    pub(crate) fn connection(&self) -> &Arc<Connection> {
        self.replacement.get().and_then(Option::as_ref).unwrap_or(&self.connection)
    }

    pub(crate) fn hook(&self) -> Option<Arc<Hook>> {
        self.hook.read().clone()
    }

    pub(crate) fn set_hook(&self, hook: Arc<Hook>) {
        *self.hook.write() = Some(hook);
    }

    pub(crate) async fn renew(&self, lease: &LeaseId, ttl_ms: u64, deadline: Moment) -> Result<RenewalOutcome, Error> {
        let request = v1::RenewRequest { leases: vec![renew_request(lease, ttl_ms)], all_or_nothing: false };
        let reply = self.call(Operation::Renew(request), deadline).await?;
        let Answer::Renew(response) = &reply.answer else { return Err(Error::unexpected_response(&reply.answer)) };
        let [renewed] = response.leases.as_slice() else { return Err(Error::unexpected_response(&reply.answer)) };
        if !renewed.alive {
            return Ok(RenewalOutcome::Ended(renewed.reason()));
        }
        let ttl = Duration::from_millis(renewed.ttl_ms);
        Ok(RenewalOutcome::Alive { deadline: reply.sent_at.after(self.options.minus_drift(ttl)), ttl })
    }

    /// A renewal with the old TTL may still be in flight. It does no harm, because it cannot shorten the lease.
    ///
    /// Like any renewal, this is retried for as long as the lease lasts. Giving up sooner would waste a grant, whose
    /// minimum hold then excludes the other clients too.
    pub(crate) async fn raise_ttl(&self, lease: &HeldLease, ttl: Duration) -> Result<(), Error> {
        match self.renew(&lease.id, ceil_millis(ttl), lease.deadline()).await? {
            RenewalOutcome::Alive { deadline, .. } => lease.raise_ttl(ttl, deadline),
            RenewalOutcome::Ended(reason) => lease.mark_ended(reason),
        }
        if lease.is_held(&self.clock) {
            return Ok(());
        }
        Err(Error::SessionLost { loss: lease.loss().unwrap_or(Loss::Expired) })
    }

    pub(crate) async fn release(
        &self,
        namespace: &str,
        name: &str,
        token: Token,
        deadline: Moment,
    ) -> Result<Released, Error> {
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let request = v1::ReleaseRequest { namespace, name, token: token.0, ..Default::default() };
        let reply = self.call(Operation::Release(request), deadline).await?;
        let Answer::Release(response) = &reply.answer else { return Err(Error::unexpected_response(&reply.answer)) };
        Ok(release_outcome(response.released, response.reason()))
    }

    /// Releases several locks in one log entry. With `all_or_nothing`, none is released if any is no longer held.
    pub(crate) async fn release_all(
        &self,
        namespace: &str,
        locks: &[(String, Token)],
        all_or_nothing: bool,
        exit_status: Option<i32>,
        deadline: Moment,
    ) -> Result<Vec<ReleasedLock>, Error> {
        let to_held_lock = |(name, token): &(String, Token)| v1::HeldLock { name: name.clone(), token: token.0 };
        let request = v1::ReleaseRequest {
            namespace: namespace.to_owned(),
            locks: locks.iter().map(to_held_lock).collect(),
            all_or_nothing,
            exit_status,
            ..Default::default()
        };
        let reply = self.call(Operation::Release(request), deadline).await?;
        let Answer::Release(response) = &reply.answer else { return Err(Error::unexpected_response(&reply.answer)) };
        if response.locks.len() != locks.len() {
            return Err(Error::unexpected_response(&reply.answer));
        }
        let to_result = |((name, token), response): (&(String, Token), &v1::ReleasedLock)| {
            let Released { released, reason } = release_outcome(response.released, response.reason());
            ReleasedLock { name: name.clone(), token: *token, released, reason, still_held: response.still_held }
        };
        Ok(locks.iter().zip(&response.locks).map(to_result).collect())
    }

    /// Releases locks that are no longer needed. Retries as long as their lease may be alive, because a session
    /// outlives its locks and would keep them held.
    pub(crate) async fn release_with_retries(
        &self,
        namespace: &str,
        grants: &[GrantInfo],
        exit_status: Option<i32>,
        parent_lease: &ParentLease,
    ) {
        if grants.is_empty() {
            return;
        }
        let release = |deadline| self.release_grants(namespace, grants, exit_status, deadline);
        if let Err(error) = self.retry_while_lease_alive(Some(parent_lease), release).await {
            tracing::warn!(?grants, %error, "failed to release locks; they stay held until their lease expires");
        }
    }

    /// Retries a background `call` as long as `parent_lease` may be alive, and returns the last error if it stops
    /// early. After `CLEANUP_TOTAL_TIMEOUT`, it gives up and returns `Ok`.
    pub(crate) async fn retry_while_lease_alive<T, F: Future<Output = Result<T, Error>>>(
        &self,
        parent_lease: Option<&ParentLease>,
        call: impl Fn(Moment) -> F,
    ) -> Result<(), Error> {
        let retry_loop = async {
            let mut backoff = Backoff::new();
            loop {
                let Err(error) = call(self.clock.now().after(CLEANUP_ATTEMPT_TIMEOUT)).await else { return Ok(()) };
                if !self.should_retry(&error) || !parent_lease.is_some_and(|lease| lease.may_be_alive(&self.clock)) {
                    return Err(error);
                }
                sleep(backoff.next_delay()).await;
            }
        };
        with_timeout(CLEANUP_TOTAL_TIMEOUT, retry_loop).await.unwrap_or(Ok(()))
    }

    /// Returns whether a background request should be retried after this error.
    pub(crate) fn should_retry(&self, error: &Error) -> bool {
        error.is_retryable() && !self.stop_token.is_cancelled()
    }

    /// Releases the grants of one acquire, even if some of them are no longer held.
    pub(crate) async fn release_grants(
        &self,
        namespace: &str,
        grants: &[GrantInfo],
        exit_status: Option<i32>,
        deadline: Moment,
    ) -> Result<Vec<ReleasedLock>, Error> {
        if let ([GrantInfo { name, token, .. }], None) = (grants, exit_status) {
            let Released { released, reason } = self.release(namespace, name, *token, deadline).await?;
            let name = name.clone();
            return Ok(vec![ReleasedLock { name, token: *token, released, reason, still_held: false }]);
        }
        let locks: Vec<_> = grants.iter().map(|grant| (grant.name.clone(), grant.token)).collect();
        self.release_all(namespace, &locks, false, exit_status, deadline).await
    }

    /// Closes a lease or session, which ends its grants as failures.
    ///
    /// A job often drops its guard and the last handle of its session together, or is followed by a shutdown. The
    /// close must not overtake that guard's release, so it first waits for the pending releases. It keeps
    /// half of its time for itself, because freeing the locks matters more than their history.
    pub(crate) async fn close_lease(&self, lease: &LeaseId, deadline: Moment) -> Result<LeaseClosed, Error> {
        let releases = self.pending_releases.all();
        if !releases.is_empty() {
            with_timeout(self.time_until(deadline) / 2, wait_for_releases(&releases)).await;
        }
        let request = v1::CloseLeaseRequest { lease: lease.0.clone() };
        match self.call(Operation::CloseLease(request), deadline).await?.answer {
            Answer::CloseLease(close) => Ok(LeaseClosed { closed: close.closed, grants_ended: close.grants_ended }),
            other => Err(Error::unexpected_response(&other)),
        }
    }

    /// Opens a session. Returns its remaining TTL and its local deadline.
    pub(crate) async fn open_session(
        &self,
        request: v1::OpenSessionRequest,
        deadline: Moment,
    ) -> Result<(Duration, Moment), Error> {
        let reply = self.call(Operation::OpenSession(request), deadline).await?;
        match reply.answer {
            Answer::OpenSession(response) => {
                let ttl = Duration::from_millis(response.ttl_ms);
                Ok((ttl, reply.sent_at.after(self.options.minus_drift(ttl))))
            }
            other => Err(Error::unexpected_response(&other)),
        }
    }

    pub(crate) async fn get_session(
        &self,
        session: &LeaseId,
        deadline: Moment,
    ) -> Result<v1::GetSessionResponse, Error> {
        let request = v1::GetSessionRequest { session: session.0.clone(), stale: false };
        match self.call(Operation::GetSession(request), deadline).await?.answer {
            Answer::GetSession(response) => Ok(response),
            other => Err(Error::unexpected_response(&other)),
        }
    }

    pub(crate) async fn get_lock(&self, namespace: &str, name: &str) -> Result<v1::LockInfo, Error> {
        let request = v1::GetRequest { namespace: namespace.to_owned(), name: name.to_owned(), stale: false };
        match self.call(Operation::Get(request), self.call_deadline()).await?.answer {
            Answer::Get(v1::GetResponse { lock: Some(lock) }) => Ok(lock),
            other => Err(Error::unexpected_response(&other)),
        }
    }

    pub(crate) async fn check_token(
        &self,
        namespace: &str,
        name: &str,
        token: Token,
    ) -> Result<v1::CheckTokenResponse, Error> {
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let request = v1::CheckTokenRequest { namespace, name, token: token.0, stale: false };
        match self.call(Operation::CheckToken(request), self.call_deadline()).await?.answer {
            Answer::CheckToken(response) => Ok(response),
            other => Err(Error::unexpected_response(&other)),
        }
    }

    /// Returns how a grant was lost, or `None` if it is still held. Retries indefinitely, which is safe because the
    /// local deadline still expires the lease on time.
    pub(crate) async fn check_for_loss(&self, namespace: &str, name: &str, token: Token) -> Option<Loss> {
        let checked = Self::retry_until_ok(|| self.check_token(namespace, name, token)).await;
        if checked.current {
            return None;
        }
        let lost = checked.loss.filter(|loss| loss.token == token.0).unwrap_or_default();
        Some(Loss::from_reason(lost.reason(), &lost.note))
    }

    /// Retries `call` with backoff until it succeeds.
    pub(crate) async fn retry_until_ok<T, F: Future<Output = Result<T, Error>>>(call: impl Fn() -> F) -> T {
        let mut backoff = Backoff::new();
        loop {
            match call().await {
                Ok(response) => return response,
                Err(error) => tracing::debug!(%error, "retrying a read"),
            }
            sleep(backoff.next_delay()).await;
        }
    }

    pub(crate) async fn set_value(
        &self,
        namespace: &str,
        name: &str,
        token: Token,
        version: u64,
        value: Vec<u8>,
    ) -> Result<ValueSet, Error> {
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let request = v1::SetValueRequest { namespace, name, token: token.0, version, value };
        match self.call(Operation::SetValue(request), self.call_deadline()).await?.answer {
            Answer::SetValue(response) => Ok(response.into()),
            other => Err(Error::unexpected_response(&other)),
        }
    }
}

pub(crate) fn release_outcome(released: bool, reason: v1::LossReason) -> Released {
    Released { released, reason: if released { None } else { reason_if_known(reason) } }
}
