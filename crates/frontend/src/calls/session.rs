//! Opens and reads sessions, which are leases that clients create explicitly. The `lease` module renews and closes
//! them.

use leasehold_proto::v1;
use leasehold_state_machine::{LeaseId, OpenSession, Operation, Outcome, Rejection, Role};

use super::pages::{self, Page};
use super::read::state_lag_ms;
use super::revisions::current_revision;
use super::{CallHandler, CallTiming};
use crate::auth::ClientContext;
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

/// Number of sessions to read each time the state's read guard is taken. Entries cannot be applied while the guard is
/// held. Each session includes its grants.
const SESSIONS_PER_CHUNK: usize = 16;
/// Length of a session id in hexadecimal digits.
const SESSION_ID_DIGITS: usize = 32;

impl CallHandler {
    /// Opens a session. Also succeeds if an earlier attempt has already opened it.
    pub(crate) async fn open_session(
        &self,
        message: v1::OpenSessionRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::OpenSessionResponse> {
        self.check_health()?;
        let namespace = validate::namespace(message.namespace.clone())?;
        let limits = self.limits(&namespace);
        let open: OpenSession = validate::open_session_request(message, namespace, &limits)?;
        self.count_call(&self.node.state(), &client, Role::Use, &open.namespace, []);
        let session = open.session;
        self.admit_session(session, time).await?;
        let open = Operation::OpenSession(open);
        match self.submit_audited(&client, open, time.deadline()).await?.into_certain()? {
            Outcome::SessionOpened(opened) => Ok(v1::OpenSessionResponse { ttl_ms: opened.left_ms }),
            Outcome::Rejected(Rejection::BodyMismatch) => Err(CallError::SessionMismatch { session }),
            other => Err(CallError::from_outcome(other, "OpenSession")),
        }
    }

    pub(crate) async fn get_session(
        &self,
        message: v1::GetSessionRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::GetSessionResponse> {
        let id = validate::session_id("session", &message.session)?;
        // If a stale read would be denied, use the barrier: this node may not have applied the client's access grant
        // yet.
        let stale = message.stale && client.check_authenticated(&self.node.state()).is_ok();
        let clock = if stale { None } else { self.read_barrier(time).await? };
        let (view, end_reason, revision) = {
            let state = self.node.state();
            let view = state.get_session(id).map(|view| view.advanced_by(state_lag_ms(&state, clock)));
            match &view {
                Some(view) => client.check_role(&state, Role::Read, &view.namespace)?,
                None => client.check_authenticated(&state)?,
            }
            (view, state.lease_end_reason(id), current_revision(&state))
        };
        let reason = convert::loss_reason(end_reason.filter(|_| view.is_none())).into();
        Ok(v1::GetSessionResponse { session: view.map(convert::session_info), reason, revision })
    }

    /// Returns a page of the sessions in a namespace.
    pub(crate) async fn list_sessions(
        &self,
        message: v1::ListSessionsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListSessionsResponse> {
        let namespace = validate::namespace(message.namespace)?;
        let size = validate::page_size(message.page_size)?;
        let mut after = decode_page_token(&message.page_token)?;
        let clock = self.prepare_read(message.stale, time, &client, &namespace).await?;
        let mut page = Page::new(size);
        while let Some(chunk_size) = page.next_chunk_size(SESSIONS_PER_CHUNK) {
            // Fetch one extra session to detect whether more follow.
            let (views, elapsed) = {
                let state = self.authorized_state(&client, &namespace)?;
                (state.list_sessions(&namespace, after, chunk_size + 1), state_lag_ms(&state, clock))
            };
            let more = views.len() > chunk_size;
            after = views.iter().take(chunk_size).next_back().map(|view| view.session).or(after);
            page.fill(
                views.into_iter().take(chunk_size).map(|view| convert::session_info(view.advanced_by(elapsed))),
                more,
            );
            tokio::task::consume_budget().await;
        }
        let (mut sessions, more) = page.into_parts();
        let last = sessions.last().filter(|_| more).map(|session: &v1::SessionInfo| session.session.clone());
        self.redact_lease_ids(&client, sessions.iter_mut().map(|session| &mut session.session));
        let is_redacted = sessions.last().is_some_and(|session| session.session.is_empty());
        let next =
            last.map(|last| pages::encode_token(if is_redacted { last.split_at(last.len() / 2).0 } else { &last }));
        Ok(v1::ListSessionsResponse { sessions, next_page_token: next.unwrap_or_default() })
    }
}

/// Returns the session id after which a page starts. If the client may not see that id, the token contains only its
/// first half. Ids are random, so that half is unique.
fn decode_page_token(token: &str) -> CallResult<Option<LeaseId>> {
    let Some(mut id) = pages::decode_token(token)? else { return Ok(None) };
    if id.len() == SESSION_ID_DIGITS / 2 {
        id.extend(std::iter::repeat_n('f', SESSION_ID_DIGITS / 2));
    }
    id.parse().map(Some).map_err(|_| pages::invalid_token_error())
}
