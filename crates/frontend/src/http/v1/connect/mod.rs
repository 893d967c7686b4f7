//! `/v1/connect`: a WebSocket that carries `hold` and `release` for any number of holds (docs/http.md).
//!
//! This file has the handshake, [`message`] the format, and [`task`] serves an open connection. Holds do not belong to a
//! connection, so nothing is cleaned up when it breaks.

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

use super::caller::HttpCaller;
use super::error::HttpError;
use crate::accept::connections::Peer;
use crate::auth::Caller;
use crate::calls::{Call, Calls};
use crate::metrics::Door;

pub(super) const NAME: &str = "connect";
const PROTOCOL: &str = "leasehold.v1";
/// Browsers cannot set headers on a WebSocket, so they offer the token as a subprotocol with this prefix.
const TOKEN_PROTOCOL: &str = "leasehold.bearer.";
/// From RFC 6455, section 1.3.
const ACCEPT_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Ties an upgraded connection to its listener, which hyper no longer does.
#[derive(Clone)]
pub(crate) struct Shutdown {
    pub(crate) stop: CancellationToken,
    /// The listener waits until this is dropped.
    pub(crate) _open: watch::Receiver<()>,
}

/// Prepares a request with an `Upgrade` header, before anything authenticates it.
pub(crate) fn prepare<B>(request: &mut Request<B>, shutdown: Shutdown) {
    let token = items(request.headers(), &SEC_WEBSOCKET_PROTOCOL).find_map(|item| item.strip_prefix(TOKEN_PROTOCOL));
    if let Some(Ok(authorization)) = token.map(|token| HeaderValue::try_from(format!("Bearer {token}"))) {
        request.headers_mut().insert(AUTHORIZATION, authorization);
    }
    request.extensions_mut().insert(shutdown);
}

/// Accepts the upgrade of an authenticated client, and starts its task.
pub(super) fn accept(calls: &Arc<Calls>, peer: Peer, mut request: Request) -> Result<Response, HttpError> {
    let caller = Caller { door: Door::WebSocket, ..HttpCaller::of(peer, request.headers(), calls).who };
    let call = Call::begin(Door::WebSocket, NAME);
    let accepted = upgrade(calls, caller, &mut request);
    match &accepted {
        Ok(_) => call.end("ok"),
        Err(error) => error.count(call, &caller),
    }
    accepted
}

fn upgrade(calls: &Arc<Calls>, caller: Caller, request: &mut Request) -> Result<Response, HttpError> {
    let extensions = request.extensions_mut();
    let upgrading = extensions.remove::<OnUpgrade>().zip(extensions.remove::<Shutdown>());
    let headers = request.headers();
    let has = |name, wanted: &str| items(headers, &name).any(|item| item.eq_ignore_ascii_case(wanted));
    let is_websocket = request.method() == Method::GET && has(UPGRADE, "websocket") && has(SEC_WEBSOCKET_VERSION, "13");
    let (true, Some(key), Some((upgrading, shutdown))) = (is_websocket, headers.get(SEC_WEBSOCKET_KEY), upgrading)
    else {
        return Err(HttpError::NotWebSocket);
    };
    caller.check_known(&calls.node().state())?;
    let share = calls.quotas.streams.take(calls.standing(caller.principal))?;
    let calls = Arc::clone(calls);
    runtime::spawn(async move {
        let _share = share;
        // The upgrade fails if the client has already disconnected.
        if let Ok(upgraded) = upgrading.await {
            task::serve(TokioIo::new(upgraded), calls, caller, &shutdown.stop.child_token()).await;
        }
        drop(shutdown);
    });
    let accept = BASE64_STANDARD.encode(Sha1::new().chain_update(key).chain_update(ACCEPT_SUFFIX).finalize());
    let upgraded = [(CONNECTION, "Upgrade"), (UPGRADE, "websocket"), (SEC_WEBSOCKET_ACCEPT, &accept)];
    let protocol = has(SEC_WEBSOCKET_PROTOCOL, PROTOCOL).then_some([(SEC_WEBSOCKET_PROTOCOL, PROTOCOL)]);
    Ok((StatusCode::SWITCHING_PROTOCOLS, upgraded, protocol, ()).into_response())
}

/// The comma-separated items of all headers with this name.
fn items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}
