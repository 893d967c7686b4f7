//! What all handles of one client share: the connection, and the leases that are kept over it.

use std::future::Future;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::{self, operation::Operation};

use crate::clock::Moment;
use crate::error::Error;
use crate::ids::{LeaseId, Token};
use crate::lease::background_releases::BackgroundReleases;
use crate::lease::held_lease::UnderLease;
use crate::lease::keeper::{Keeper, renewal_of};
use crate::lease::retiring::Retiring;
use crate::lease::returning::Returning;
use crate::loss::{Loss, remembered};
use crate::mode::GrantInfo;
use crate::runtime::{sleep, within};
use crate::types::{LeaseClosed, Released, ReleasedLock, ValueSet};
use crate::wire::backoff::Backoff;
use crate::wire::connection::Connection;
use crate::wire::instance::Instance;

/// How long one try of a release or cancel in the background may take.
pub(crate) const ERRAND_MAX: Duration = Duration::from_secs(60);
/// How long it is tried in all. A cluster that is out of reach for a day is taken to be gone for good.
pub(crate) const ERRANDS_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The connection, and what the client keeps over it.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) connection: Arc<Connection>,
    pub(crate) instance: Instance,
    pub(crate) keeper: Arc<Keeper>,
    pub(crate) returning: Returning,
    pub(crate) background_releases: BackgroundReleases,
    pub(crate) retiring: Retiring,
}

/// The handles make their calls over the same connection.
impl Deref for Inner {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

/// The outcome of a renewal.
#[derive(Debug)]
pub(crate) enum Renewal {
    /// The lease lives until this deadline at least, by the client's clock.
    Alive { deadline: Moment, ttl: Duration },
    /// The lease has ended.
    Gone(v1::LossReason),
}

impl Inner {
    pub(crate) fn new(connection: Arc<Connection>) -> Arc<Self> {
        let Connection { options, spawner, endpoints, stop, .. } = &*connection;
        let keeper = Keeper::start(options, endpoints.clone(), spawner, stop);
        let (instance, returning, retiring) = (Instance::new(), Returning::default(), Retiring::default());
        Arc::new(Self {
            connection,
            instance,
            keeper,
            returning,
            background_releases: BackgroundReleases::default(),
            retiring,
        })
    }

    pub(crate) async fn renew(&self, lease: &LeaseId, ttl_ms: u64, deadline: Moment) -> Result<Renewal, Error> {
        let request = v1::RenewRequest { leases: vec![renewal_of(lease, ttl_ms)], all_or_nothing: false };
        let reply = self.call(Operation::Renew(request), deadline).await?;
        let Answer::Renew(answer) = &reply.answer else { return Err(Error::unexpected(&reply.answer)) };
        let [renewed] = answer.leases.as_slice() else { return Err(Error::unexpected(&reply.answer)) };
        if !renewed.alive {
            return Ok(Renewal::Gone(renewed.reason()));
        }
        let ttl = Duration::from_millis(renewed.ttl_ms);
        Ok(Renewal::Alive { deadline: reply.sent.after(self.options.safe_span(ttl)), ttl })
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
        let Answer::Release(answer) = &reply.answer else { return Err(Error::unexpected(&reply.answer)) };
        let (released, reason) = release_found(answer.released, answer.reason());
        Ok(Released { released, reason })
    }

    /// Releases several locks in one log entry. With `all_or_nothing`, none is released if one is no longer held.
    pub(crate) async fn release_all(
        &self,
        namespace: &str,
        locks: &[(String, Token)],
        all_or_nothing: bool,
        deadline: Moment,
    ) -> Result<Vec<ReleasedLock>, Error> {
        let held = |(name, token): &(String, Token)| v1::HeldLock { name: name.clone(), token: token.0 };
        let request = v1::ReleaseRequest {
            namespace: namespace.to_owned(),
            locks: locks.iter().map(held).collect(),
            all_or_nothing,
            ..Default::default()
        };
        let reply = self.call(Operation::Release(request), deadline).await?;
        let Answer::Release(answer) = &reply.answer else { return Err(Error::unexpected(&reply.answer)) };
        if answer.locks.len() != locks.len() {
            return Err(Error::unexpected(&reply.answer));
        }
        let found = |((name, token), answer): (&(String, Token), &v1::ReleasedLock)| {
            let (released, reason) = release_found(answer.released, answer.reason());
            ReleasedLock { name: name.clone(), token: *token, released, reason, still_held: answer.still_held }
        };
        Ok(locks.iter().zip(&answer.locks).map(found).collect())
    }

    /// Releases locks that are no longer used. It repeats this while their lease could keep them from others: a session
    /// lives on without them.
    pub(crate) async fn give_back(&self, namespace: &str, grants: &[GrantInfo], under: &UnderLease) {
        if grants.is_empty() {
            return;
        }
        let release = |deadline| self.release_grants(namespace, grants, deadline);
        if let Err(error) = self.see_to_it(Some(under), release).await {
            tracing::warn!(?grants, %error, "failed to release locks; they stay held until their lease expires");
        }
    }

    /// Repeats `ask` in the background while the lease under it may live. Returns the error after which it gave up.
    pub(crate) async fn see_to_it<T, F>(
        &self,
        under: Option<&UnderLease>,
        ask: impl Fn(Moment) -> F,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let trying = async {
            let mut backoff = Backoff::new();
            loop {
                let Err(error) = ask(self.clock.now().after(ERRAND_MAX)).await else { return Ok(()) };
                if !self.may_try_again(&error) || !under.is_some_and(|under| under.may_live(&self.clock)) {
                    return Err(error);
                }
                sleep(backoff.step()).await;
            }
        };
        within(ERRANDS_MAX, trying).await.unwrap_or(Ok(()))
    }

    /// Returns whether a request in the background is worth another try after this error.
    pub(crate) fn may_try_again(&self, error: &Error) -> bool {
        error.is_retryable() && !self.stop.is_cancelled()
    }

    /// Releases the grants of one acquire, also if some of them are no longer held.
    pub(crate) async fn release_grants(
        &self,
        namespace: &str,
        grants: &[GrantInfo],
        deadline: Moment,
    ) -> Result<Vec<ReleasedLock>, Error> {
        if let [GrantInfo { name, token, .. }] = grants {
            let Released { released, reason } = self.release(namespace, name, *token, deadline).await?;
            let name = name.clone();
            return Ok(vec![ReleasedLock { name, token: *token, released, reason, still_held: false }]);
        }
        let locks: Vec<_> = grants.iter().map(|grant| (grant.name.clone(), grant.token)).collect();
        self.release_all(namespace, &locks, false, deadline).await
    }

    pub(crate) async fn close_lease(&self, lease: &LeaseId, deadline: Moment) -> Result<LeaseClosed, Error> {
        let request = v1::CloseLeaseRequest { lease: lease.0.clone() };
        let reply = self.call(Operation::CloseLease(request), deadline).await?;
        match reply.answer {
            Answer::CloseLease(answer) => Ok(LeaseClosed { closed: answer.closed, grants_ended: answer.grants_ended }),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Opens a session. Returns what is left of it, and until when the client can count on it.
    pub(crate) async fn open_session(
        &self,
        request: v1::OpenSessionRequest,
        deadline: Moment,
    ) -> Result<(Duration, Moment), Error> {
        let reply = self.call(Operation::OpenSession(request), deadline).await?;
        match reply.answer {
            Answer::OpenSession(answer) => {
                let ttl = Duration::from_millis(answer.ttl_ms);
                Ok((ttl, reply.sent.after(self.options.safe_span(ttl))))
            }
            other => Err(Error::unexpected(&other)),
        }
    }

    pub(crate) async fn get_session(&self, session: &LeaseId) -> Result<v1::GetSessionResponse, Error> {
        let request = v1::GetSessionRequest { session: session.0.clone(), stale: false };
        let reply = self.call(Operation::GetSession(request), self.call_deadline()).await?;
        match reply.answer {
            Answer::GetSession(answer) => Ok(answer),
            other => Err(Error::unexpected(&other)),
        }
    }

    pub(crate) async fn get(&self, namespace: &str, name: &str) -> Result<v1::LockInfo, Error> {
        let request = v1::GetRequest { namespace: namespace.to_owned(), name: name.to_owned(), stale: false };
        let reply = self.call(Operation::Get(request), self.call_deadline()).await?;
        match reply.answer {
            Answer::Get(v1::GetResponse { lock: Some(lock) }) => Ok(lock),
            other => Err(Error::unexpected(&other)),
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
        let reply = self.call(Operation::CheckToken(request), self.call_deadline()).await?;
        match reply.answer {
            Answer::CheckToken(answer) => Ok(answer),
            other => Err(Error::unexpected(&other)),
        }
    }

    /// Returns how a grant was lost, if it was. It asks until there is an answer: meanwhile, the holder's own clock
    /// ends the lease in time.
    pub(crate) async fn look_for_loss(&self, namespace: &str, name: &str, token: Token) -> Option<Loss> {
        let checked = Self::persist(|| self.check_token(namespace, name, token)).await;
        if checked.current {
            return None;
        }
        let lost = checked.loss.filter(|loss| loss.token == token.0).unwrap_or_default();
        Some(Loss::of_grant(lost.reason(), &lost.note))
    }

    /// Asks until there is an answer.
    pub(crate) async fn persist<T, F>(ask: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = Backoff::new();
        loop {
            match ask().await {
                Ok(answer) => return answer,
                Err(error) => tracing::debug!(%error, "retrying a read"),
            }
            sleep(backoff.step()).await;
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
        let reply = self.call(Operation::SetValue(request), self.call_deadline()).await?;
        match reply.answer {
            Answer::SetValue(answer) => Ok(answer.into()),
            other => Err(Error::unexpected(&other)),
        }
    }
}

fn release_found(released: bool, reason: v1::LossReason) -> (bool, Option<v1::LossReason>) {
    (released, if released { None } else { remembered(reason) })
}
