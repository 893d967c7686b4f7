//! Reads of sessions.

use leasehold_proto::v1;
use leasehold_state_machine::{LeaseId, Role};

use super::ReadCalls;
use super::revisions::current_revision;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, redact_lease_ids, state_lag_ms};
use crate::calls::listing::pages;
use crate::calls::listing::pages::Page;
use crate::error::CallResult;
use crate::{convert, validate};

/// Length of a session id in hexadecimal digits.
const SESSION_ID_DIGITS: usize = 32;

impl ReadCalls {
    pub(crate) async fn get_session(
        &self,
        message: v1::GetSessionRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::GetSessionResponse> {
        let id = validate::session_id("session", &message.session)?;
        // If a stale read would be denied, use the barrier: this node may not have applied the client's access grant
        // yet.
        let stale = message.stale && client.check_authenticated(&self.context.state()).is_ok();
        let clock = if stale { None } else { self.context.read_barrier(time).await? };
        let (view, end_reason, revision) = {
            let state = self.context.state();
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
        let after = decode_page_token(&message.page_token)?;
        let clock = self.context.prepare_read(message.stale, time, &client, &namespace).await?;
        let ids: Vec<LeaseId> =
            self.context.authorized_state(&client, &namespace)?.session_ids(&namespace, after).take(size + 1).collect();
        let read = |id: LeaseId| {
            let state = self.context.authorized_state(&client, &namespace)?;
            // A session that has ended since can be reopened in another namespace.
            let Some(view) = state.get_session(id).filter(|view| view.namespace == namespace) else { return Ok(None) };
            let mut session = convert::session_info(view.advanced_by(state_lag_ms(&state, clock)));
            redact_lease_ids(&state, &client, std::iter::once(&mut session.session));
            Ok(Some(session))
        };
        let mut page = Page::new(size);
        let last = page.fill(&ids, |id| std::future::ready(read(*id))).await?.or(ids.get(size));
        let next = last.map(|last| {
            let id = last.to_string();
            let may_see = self.context.state().may_read_lease(client.principal.as_ref(), *last);
            pages::encode_token(if may_see { &id } else { id.split_at(SESSION_ID_DIGITS / 2).0 })
        });
        Ok(v1::ListSessionsResponse { sessions: page.into_items(), next_page_token: next.unwrap_or_default() })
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
