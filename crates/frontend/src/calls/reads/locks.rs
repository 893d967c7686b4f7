//! Reads of locks and fencing tokens. They are linearizable unless the request sets `stale` (M62).

use leasehold_consensus::ReadPacer;
use leasehold_proto::v1;
use leasehold_state_machine::{LISTED_MAX, LockName, LockView, LogTime, Role, StateMachine};
use prost::Message;

use super::ReadCalls;
use super::lock_page::LockPage;
use super::loss_ages::ReadPosition;
use super::revisions::current_revision;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, redact_lock, state_lag_ms};
use crate::calls::listing::ListScope;
use crate::error::CallResult;
use crate::{convert, validate};

impl ReadCalls {
    /// Returns the state of one lock.
    pub(crate) async fn get(
        &self,
        message: v1::GetRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::GetResponse> {
        let namespace = validate::namespace(message.namespace)?;
        validate::lock_name("name", &message.name)?;
        let clock = self.context.prepare_read(message.stale, time, &client, &namespace).await?;
        let (mut lock, read) = {
            let state = self.context.authorized_state(&client, &namespace)?;
            // The Rust client pings its stream with this read.
            if !(message.stale && message.name == "-") {
                // The console polls the lock that it shows, which would make an idle lock the busiest.
                let lock = (!client.is_web_page).then_some(&*message.name);
                self.statistics.count_call(&state, &client, Role::Read, &namespace, lock);
            }
            let view = state.get_lock_truncated(&namespace, &message.name, LISTED_MAX);
            let view = view.unwrap_or_else(|| convert::free_lock_view(namespace, message.name));
            (lock_info_at(&state, view, clock, &client), ReadPosition::new(&state, clock))
        };
        self.correct_loss_age(lock.loss.as_mut(), read).await?;
        ReadPacer::default().record_bytes(lock.encoded_len()).await;
        Ok(v1::GetResponse { lock: Some(lock) })
    }

    /// Returns a page of the locks in one namespace, or in all namespaces that the client may read.
    pub(crate) async fn list(
        &self,
        message: v1::ListRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListResponse> {
        if message.longest_wait_first {
            return self.list_contended(message, time, client).await;
        }
        let v1::ListRequest { prefix, all_namespaces, .. } = message;
        let namespace = validate::namespace(message.namespace)?;
        validate::prefix(&prefix)?;
        let size = validate::page_size(message.page_size)?;
        let scope = ListScope { client, namespace_filter: (!all_namespaces).then_some(&namespace) };
        let after = scope.decode_page_token(&message.page_token)?;
        let clock = self.context.prepare_read(message.stale, time, &client, &namespace).await?;
        let (page, next) = {
            let state = self.context.state();
            scope.authorize(&state)?;
            self.statistics.count_call(&state, &client, Role::Read, scope.namespace_filter.unwrap_or_default(), []);
            let (found, searched_through) = scope.search(&state, &prefix, after, size);
            let view = |lock: &LockName| state.listed_lock(&lock.namespace, &lock.name);
            let (page, last) = LockPage::read(&state, clock, &client, &found, size, view);
            let next = last.or(searched_through.as_ref()).map(|last| scope.encode_page_token(last));
            (page, next)
        };
        Ok(v1::ListResponse {
            locks: self.finish_page(page).await?,
            next_page_token: next.unwrap_or_default(),
            longest_wait_first: false,
            all_namespaces,
        })
    }

    /// Checks whether a fencing token is current for a lock.
    pub(crate) async fn check_token(
        &self,
        message: v1::CheckTokenRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::CheckTokenResponse> {
        let namespace = validate::namespace(message.namespace)?;
        validate::lock_name("name", &message.name)?;
        let token = validate::fencing_token("token", message.token)?;
        let clock = self.context.prepare_read(message.stale, time, &client, &namespace).await?;
        let (mut response, read) = {
            let state = self.context.authorized_state(&client, &namespace)?;
            self.statistics.count_call(&state, &client, Role::Read, &namespace, [&*message.name]);
            let view = state.check_token(&namespace, &message.name, token).advanced_by(state_lag_ms(&state, clock));
            (convert::check_token_response(view, current_revision(&state)), ReadPosition::new(&state, clock))
        };
        self.correct_loss_age(response.loss.as_mut(), read).await?;
        Ok(response)
    }
}

/// Converts a view that was just taken from `state` for `client`, with its durations as of the leader's `clock`.
pub(super) fn lock_info_at(
    state: &StateMachine,
    view: LockView,
    clock: Option<LogTime>,
    client: &ClientContext,
) -> v1::LockInfo {
    let mut lock = convert::lock_info(state, view.advanced_by(state_lag_ms(state, clock)), current_revision(state));
    redact_lock(state, client, &mut lock);
    lock
}
