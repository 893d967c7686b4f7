//! Low-level operations on locks, leases and sessions by name, token or id. Guards perform some of these automatically;
//! the others are meant for tools.

use std::time::Duration;

use leasehold_proto::v1::{self, answer::Answer, operation::Operation};

use crate::api::client::Client;
use crate::api::raw::acquire_raw;
use crate::clock::Moment;
use crate::connection::call::ceil_millis;
use crate::error::Error;
use crate::hold::acquire::request::{AcquireSpec, LeaseSpec, Wait};
use crate::hold::inner::{RenewalOutcome, release_outcome};
use crate::ids::{LeaseId, SessionId, Token};
use crate::loss::reason_if_known;
use crate::mode::{LockMode, LockSpec};
use crate::types::{Acquisition, Convert, LeaseClosed, Released, ReleasedLock, Renewed, ValueSet};

const PAGE_SIZE: u32 = 1_000;

impl Client {
    fn namespace(&self) -> &str {
        &self.options().namespace
    }

    fn call_deadline(&self) -> Moment {
        self.inner().call_deadline()
    }

    async fn call(&self, operation: Operation) -> Result<Answer, Error> {
        Ok(self.inner().call(operation, self.call_deadline()).await?.answer)
    }

    /// Releases a lock by its fencing token. It is not an error if the grant has already ended.
    pub async fn release(&self, name: &str, token: Token) -> Result<Released, Error> {
        self.inner().release(self.namespace(), name, token, self.call_deadline()).await
    }

    /// Releases up to 1,024 locks by their fencing tokens, in one log entry. With `all_or_nothing`, none is released if
    /// any is no longer held. Returns one result per lock, in the order of `locks`.
    pub async fn release_all(
        &self,
        locks: &[(String, Token)],
        all_or_nothing: bool,
    ) -> Result<Vec<ReleasedLock>, Error> {
        self.inner().release_all(self.namespace(), locks, all_or_nothing, None, self.call_deadline()).await
    }

    /// Releases each of the locks that is still held, and records an exit status; see
    /// [`MultiGuard::set_exit_status`](crate::MultiGuard::set_exit_status).
    pub async fn release_with_exit_status(
        &self,
        locks: &[(String, Token)],
        exit_status: i32,
    ) -> Result<Vec<ReleasedLock>, Error> {
        self.inner().release_all(self.namespace(), locks, false, Some(exit_status), self.call_deadline()).await
    }

    /// Renews a lease or session for `ttl` from now. Without `ttl`, its current TTL is used.
    pub async fn renew(&self, lease: &LeaseId, ttl: Option<Duration>) -> Result<Renewed, Error> {
        let ttl_ms = ttl.map_or(0, ceil_millis);
        Ok(match self.inner().renew(lease, ttl_ms, self.call_deadline()).await? {
            RenewalOutcome::Alive { ttl, .. } => Renewed::Alive { ttl },
            RenewalOutcome::Ended(reason) => Renewed::Ended { reason: reason_if_known(reason) },
        })
    }

    /// Closes a lease or session, ending all its grants and waits.
    pub async fn close_lease(&self, lease: &LeaseId) -> Result<LeaseClosed, Error> {
        self.inner().close_lease(lease, self.call_deadline()).await
    }

    /// Opens a session that this client does not renew, and returns its remaining time. Repeating the call with the
    /// same arguments succeeds, but does not renew the session.
    pub async fn open_session(
        &self,
        id: SessionId,
        ttl: Duration,
        owner: &str,
        metadata: &str,
    ) -> Result<Duration, Error> {
        let request = v1::OpenSessionRequest {
            namespace: self.namespace().to_owned(),
            session: id.to_string(),
            ttl_ms: ceil_millis(ttl),
            owner: owner.to_owned(),
            metadata: metadata.to_owned(),
        };
        Ok(self.inner().open_session(request, self.call_deadline()).await?.0)
    }

    /// Converts the grant with this token without releasing the lock. The new grant has a new token. Only an upgrade
    /// may have to wait. Fails with [`Error::NotHeld`] if the grant has ended, or ends during the wait.
    pub async fn convert_raw(&self, name: &str, token: Token, to: Convert, wait: Wait) -> Result<Acquisition, Error> {
        let mode = match to {
            Convert::ToExclusive => LockMode::Exclusive,
            Convert::ToShared => LockMode::Shared,
        };
        let locks = vec![LockSpec { name: name.to_owned(), mode }];
        let spec = AcquireSpec::new(self.namespace().to_owned(), locks, LeaseSpec::Convert(token));
        let mut acquisition = acquire_raw(self.inner(), &spec, wait).await?;
        if let Acquisition::Acquired(acquired) = &mut acquisition
            && acquired.lease.as_str().is_empty()
        {
            // The conversion was granted after the client had timed out, and the response that contained its lease was
            // lost.
            let sent = self.inner().clock.now();
            let lock = self.get(name).await?;
            let holder = lock.holders.iter().find(|holder| Token(holder.token) == acquired.token);
            let Some(holder) = holder else { return Err(Error::NotHeld { reason: reason_if_known(lock.last_lost()) }) };
            acquired.lease = LeaseId(holder.lease.clone());
            acquired.ttl = Duration::from_millis(holder.left_ms);
            acquired.deadline = sent.after(self.options().minus_drift(acquired.ttl));
        }
        Ok(acquisition)
    }

    /// Replaces the value on the grant with this token, if the value still has this version.
    pub async fn set_value(
        &self,
        name: &str,
        token: Token,
        version: u64,
        value: impl Into<Vec<u8>>,
    ) -> Result<ValueSet, Error> {
        self.inner().set_value(self.namespace(), name, token, version, value.into()).await
    }

    /// Force-releases a grant and reports `reason` to its holder, or ends the reservation that the grant left. The
    /// token ensures that a later grant is not affected.
    pub async fn force_release(&self, name: &str, token: Token, reason: &str) -> Result<Released, Error> {
        let (namespace, name, reason) = (self.namespace().to_owned(), name.to_owned(), reason.to_owned());
        let request = v1::ForceReleaseRequest { namespace, name, token: token.0, reason };
        match self.call(Operation::ForceRelease(request)).await? {
            Answer::ForceRelease(response) => Ok(release_outcome(response.released, response.reason())),
            other => Err(Error::unexpected_response(&other)),
        }
    }

    /// Returns the holders, reservations and waiters of the lock `name`, and why it was last lost. The read is
    /// linearizable. See also [`LockInfoExt`](crate::LockInfoExt).
    pub async fn get(&self, name: &str) -> Result<v1::LockInfo, Error> {
        self.inner().get_lock(self.namespace(), name).await
    }

    /// Returns whether a token is current for a lock, or how it was lost. The read is linearizable, and valid as of the
    /// response.
    pub async fn check_token(&self, name: &str, token: Token) -> Result<v1::CheckTokenResponse, Error> {
        self.inner().check_token(self.namespace(), name, token).await
    }

    /// Returns one page of the locks whose names begin with `prefix`, ordered by name. For the first page, `page_token`
    /// is empty.
    pub async fn list_page(&self, prefix: &str, page_token: &str) -> Result<v1::ListResponse, Error> {
        self.fetch_page(self.page_request(prefix, page_token)).await
    }

    /// Returns one page of the locks that have waiters and whose names begin with `prefix`, longest wait first. For the
    /// first page, `page_token` is empty.
    pub async fn list_awaited_page(&self, prefix: &str, page_token: &str) -> Result<v1::ListResponse, Error> {
        self.fetch_page(v1::ListRequest { longest_wait_first: true, ..self.page_request(prefix, page_token) }).await
    }

    /// Like [`Client::list_awaited_page`], but for every namespace that this client may read.
    pub async fn list_awaited_page_in_all_namespaces(
        &self,
        prefix: &str,
        page_token: &str,
    ) -> Result<v1::ListResponse, Error> {
        let request = self.page_request(prefix, page_token);
        self.fetch_page(v1::ListRequest { longest_wait_first: true, all_namespaces: true, ..request }).await
    }

    /// Like [`Client::list_page`], but for every namespace that this client may read, ordered by namespace and name.
    pub async fn list_page_in_all_namespaces(&self, prefix: &str, page_token: &str) -> Result<v1::ListResponse, Error> {
        self.fetch_page(v1::ListRequest { all_namespaces: true, ..self.page_request(prefix, page_token) }).await
    }

    fn page_request(&self, prefix: &str, page_token: &str) -> v1::ListRequest {
        let (namespace, prefix, page_token) = (self.namespace().to_owned(), prefix.to_owned(), page_token.to_owned());
        v1::ListRequest { namespace, prefix, page_size: PAGE_SIZE, page_token, ..Default::default() }
    }

    async fn fetch_page(&self, request: v1::ListRequest) -> Result<v1::ListResponse, Error> {
        match self.call(Operation::List(request)).await? {
            Answer::List(page) => Ok(page),
            other => Err(Error::unexpected_response(&other)),
        }
    }

    /// Returns all locks whose names begin with `prefix`, ordered by name. The result is consistent within each page.
    pub async fn list(&self, prefix: &str) -> Result<Vec<v1::LockInfo>, Error> {
        let mut locks = Vec::new();
        let mut page_token = String::new();
        loop {
            let page = self.list_page(prefix, &page_token).await?;
            locks.extend(page.locks);
            if page.next_page_token.is_empty() {
                return Ok(locks);
            }
            page_token = page.next_page_token;
        }
    }

    /// Returns a session and its locks, or why it ended. The read is linearizable.
    pub async fn get_session(&self, id: SessionId) -> Result<v1::GetSessionResponse, Error> {
        self.inner().get_session(&id.into(), self.inner().call_deadline()).await
    }

    /// Returns one page of the open sessions of the namespace, ordered by id. For the first page, `page_token` is
    /// empty.
    pub async fn list_sessions_page(&self, page_token: &str) -> Result<v1::ListSessionsResponse, Error> {
        let (namespace, page_token) = (self.namespace().to_owned(), page_token.to_owned());
        let request = v1::ListSessionsRequest { namespace, page_size: PAGE_SIZE, page_token, stale: false };
        match self.call(Operation::ListSessions(request)).await? {
            Answer::ListSessions(page) => Ok(page),
            other => Err(Error::unexpected_response(&other)),
        }
    }

    /// Returns all open sessions in the namespace, ordered by id. The result is consistent within each page.
    pub async fn list_sessions(&self) -> Result<Vec<v1::SessionInfo>, Error> {
        let mut sessions = Vec::new();
        let mut page_token = String::new();
        loop {
            let page = self.list_sessions_page(&page_token).await?;
            sessions.extend(page.sessions);
            if page.next_page_token.is_empty() {
                return Ok(sessions);
            }
            page_token = page.next_page_token;
        }
    }
}
