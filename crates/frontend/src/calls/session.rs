//! Opens and reads sessions, which are leases that clients open themselves. `lease` renews and closes them.

use leasehold_proto::v1;
use leasehold_state_machine::{LeaseId, OpenSession, Operation, Outcome, Refusal, Role};

use super::pages::{self, Page};
use super::read::{passed, revision};
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::{convert, validate};

/// Sessions that are read while the tables are locked. Each lists its grants, and apply waits meanwhile.
const CHUNK: usize = 16;
/// The length of a session's id as text.
const ID_DIGITS: usize = 32;

impl Calls {
    /// Opens a session. It may be open already, by an earlier send of the call.
    pub(crate) async fn open_session(
        &self,
        message: v1::OpenSessionRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::OpenSessionResponse, CallError> {
        self.check_health()?;
        let namespace = validate::namespace(message.namespace.clone())?;
        let limits = self.limits(&namespace);
        let open: OpenSession = validate::open_session(message, namespace, &limits)?;
        let session = open.session;
        let open = Operation::OpenSession(open);
        match self.node.submit_for(caller.principal, open, time.deadline()).await?.certain()? {
            Outcome::Opened(opened) => Ok(v1::OpenSessionResponse { ttl_ms: opened.left_ms }),
            Outcome::Refused(Refusal::BodyMismatch) => Err(CallError::SessionMismatch { session }),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "OpenSession" }),
        }
    }

    /// One session.
    pub(crate) async fn get_session(
        &self,
        message: v1::GetSessionRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::GetSessionResponse, CallError> {
        let id = validate::session_id("session", &message.session)?;
        // This node may not know yet that the caller was let in.
        let stale = message.stale && caller.check_known(&self.node.state()).is_ok();
        let clock = if stale { None } else { self.barrier(time).await? };
        let (view, end, revision) = {
            let state = self.node.state();
            let view = state.session(id).map(|view| view.later(passed(&state, clock)));
            match &view {
                Some(view) => caller.check(&state, Role::Read, &view.namespace)?,
                None => caller.check_known(&state)?,
            }
            (view, state.lease_end(id), revision(&state))
        };
        let reason = if view.is_some() { None } else { end };
        Ok(v1::GetSessionResponse {
            session: view.map(convert::session),
            reason: convert::loss_reason(reason).into(),
            revision,
        })
    }

    /// A page of the sessions of a namespace.
    pub(crate) async fn list_sessions(
        &self,
        message: v1::ListSessionsRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::ListSessionsResponse, CallError> {
        let namespace = validate::namespace(message.namespace)?;
        let size = validate::page_size(message.page_size)?;
        let mut after = page_start(&message.page_token)?;
        let clock = self.ready_to_read(message.stale, time, &caller, &namespace).await?;
        let mut page = Page::new(size);
        while let Some(wanted) = page.wanted(CHUNK) {
            // One more than wanted tells whether a page follows.
            let (views, passed) = {
                let state = self.readable(&caller, &namespace)?;
                (state.sessions(&namespace, after, wanted + 1), passed(&state, clock))
            };
            let more = views.len() > wanted;
            after = views.iter().take(wanted).next_back().map(|view| view.session).or(after);
            page.fill(views.into_iter().take(wanted).map(|view| convert::session(view.later(passed))), more);
            tokio::task::consume_budget().await;
        }
        let (mut sessions, more) = page.into_parts();
        let last = sessions.last().filter(|_| more).map(|session: &v1::SessionInfo| session.session.clone());
        self.mask(&caller, sessions.iter_mut().map(|session| &mut session.session));
        let is_masked = sessions.last().is_some_and(|session| session.session.is_empty());
        let next = last.map(|last| pages::token(if is_masked { last.split_at(last.len() / 2).0 } else { &last }));
        Ok(v1::ListSessionsResponse { sessions, next_page_token: next.unwrap_or_default() })
    }
}

/// The session after which a page begins. The token has only the first half of an id that its caller may not see.
/// Ids are random, so no two share a half.
fn page_start(token: &str) -> Result<Option<LeaseId>, CallError> {
    let Some(mut id) = pages::start(token)? else { return Ok(None) };
    if id.len() == ID_DIGITS / 2 {
        id.extend(std::iter::repeat_n('f', ID_DIGITS / 2));
    }
    id.parse().map(Some).map_err(|_| pages::foreign())
}
