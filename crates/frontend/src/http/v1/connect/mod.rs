//! `/v1/connect`: a WebSocket that carries the calls of any number of holds (leases that a client
//! acquires and renews by repeating one call; see docs/reference/http.md).
//!
//! This file implements the handshake, [`message`] defines the format, and [`task`] serves an open connection. It
//! drives a [`crate::multiplexer`], for which [`adapter`] translates. Holds are not tied to a connection, so nothing is
//! cleaned up when it closes.

mod adapter;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod message;
mod task;

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::{
    AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION,
    UPGRADE,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use leasehold_consensus::runtime;
use sha1::{Digest, Sha1};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::client::HttpClient;
use super::error::HttpError;
use crate::accept::connections::Peer;
use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::calls::context::CallTimer;
use crate::metrics::Api;

pub(super) const ENDPOINT_NAME: &str = "connect";
const SUBPROTOCOL: &str = "leasehold.v1";
/// Browsers cannot set headers on a WebSocket, so they offer the token as a subprotocol with this prefix.
const TOKEN_SUBPROTOCOL_PREFIX: &str = "leasehold.bearer.";
/// From RFC 6455, section 1.3.
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Keeps an upgraded connection part of its listener's graceful shutdown, because hyper stops tracking it after the
/// upgrade.
#[derive(Clone)]
pub(crate) struct ShutdownHandle {
    pub(crate) stop: CancellationToken,
    /// The listener's shutdown waits until this is dropped.
    pub(crate) _drain_guard: watch::Receiver<()>,
}

/// Copies a token from the subprotocols to the `Authorization` header and attaches the shutdown handle. Must run before
/// the request is authenticated.
pub(crate) fn prepare_upgrade<B>(request: &mut Request<B>, shutdown: ShutdownHandle) {
    let token = header_items(request.headers(), &SEC_WEBSOCKET_PROTOCOL)
        .find_map(|item| item.strip_prefix(TOKEN_SUBPROTOCOL_PREFIX));
    if let Some(Ok(authorization)) = token.map(|token| HeaderValue::try_from(format!("Bearer {token}"))) {
        request.headers_mut().insert(AUTHORIZATION, authorization);
    }
    request.extensions_mut().insert(shutdown);
}

/// Authenticates the client, accepts the upgrade and spawns the connection's task.
pub(super) fn accept(calls: &Arc<Calls>, peer: Peer, mut request: Request) -> Result<Response, HttpError> {
    let client =
        ClientContext { api: Api::WebSocket, ..HttpClient::authenticate(peer, request.headers(), calls).identity };
    let call = CallTimer::start(Api::WebSocket, ENDPOINT_NAME);
    let accepted = upgrade(calls, client, &mut request);
    match &accepted {
        Ok(_) => call.finish_with_label("ok"),
        Err(error) => error.record_failure(call, &client),
    }
    accepted
}

fn upgrade(calls: &Arc<Calls>, client: ClientContext, request: &mut Request) -> Result<Response, HttpError> {
    let extensions = request.extensions_mut();
    let on_upgrade = extensions.remove::<OnUpgrade>().zip(extensions.remove::<ShutdownHandle>());
    let headers = request.headers();
    let has_item = |name, expected: &str| header_items(headers, &name).any(|item| item.eq_ignore_ascii_case(expected));
    let is_websocket =
        request.method() == Method::GET && has_item(UPGRADE, "websocket") && has_item(SEC_WEBSOCKET_VERSION, "13");
    let (true, Some(key), Some((on_upgrade, shutdown))) = (is_websocket, headers.get(SEC_WEBSOCKET_KEY), on_upgrade)
    else {
        return Err(HttpError::NotWebSocket);
    };
    task::check_client(calls, &client)?;
    let share = calls.context.quotas().stream_shares.try_acquire(calls.context.quota_class(client.principal))?;
    let calls = Arc::clone(calls);
    runtime::spawn(async move {
        let _share = share;
        // The upgrade fails if the client has already disconnected.
        if let Ok(upgraded) = on_upgrade.await {
            task::serve(TokioIo::new(upgraded), calls, client, &shutdown.stop.child_token()).await;
        }
        drop(shutdown);
    });
    let accept = BASE64_STANDARD.encode(Sha1::new().chain_update(key).chain_update(WEBSOCKET_GUID).finalize());
    let upgraded = [(CONNECTION, "Upgrade"), (UPGRADE, "websocket"), (SEC_WEBSOCKET_ACCEPT, &accept)];
    let protocol = has_item(SEC_WEBSOCKET_PROTOCOL, SUBPROTOCOL).then_some([(SEC_WEBSOCKET_PROTOCOL, SUBPROTOCOL)]);
    Ok((StatusCode::SWITCHING_PROTOCOLS, upgraded, protocol, ()).into_response())
}

/// Returns the comma-separated items of all headers with this name.
fn header_items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}
