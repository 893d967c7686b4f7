//! A client that reads from all nodes concurrently with an access token that is being revoked.

use std::cell::Cell;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::{Client, ClientOptions, Error};
use leasehold_platform::token::AccessToken;
use tokio::time::sleep;

use super::host::grpc_endpoint;
use super::monitor::Monitor;
use super::topology::initial_node_count;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The error reason for an access token that belongs to no principal.
const REASON_TOKEN_UNKNOWN: &str = "TOKEN_UNKNOWN";

pub(super) const HOST_NAME: &str = "outcast";

/// Probes with one token at a time. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct RevocationProbe(Arc<Mutex<Option<AccessToken>>>);

impl RevocationProbe {
    /// Sets the token to probe with. `None` pauses the probe.
    pub(super) fn set_token(&self, token: Option<AccessToken>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }

    fn token(&self) -> Option<AccessToken> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) async fn run(self, options: ClientOptions, monitor: Monitor) -> turmoil::Result {
        loop {
            let token = self.token();
            let token_changed = async {
                while self.token() == token {
                    sleep(POLL_INTERVAL).await;
                }
            };
            let reading = async {
                match &token {
                    Some(token) => Box::pin(read_from_all_nodes(token, &options, &monitor)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = token_changed => {}
                () = reading => {}
            }
        }
    }
}

/// Checks that once one node has rejected the token as unknown, no node accepts it.
async fn read_from_all_nodes(token: &AccessToken, options: &ClientOptions, monitor: &Monitor) {
    let is_rejected = Cell::new(false);
    let read_at = |id| {
        let options = ClientOptions { endpoints: vec![grpc_endpoint(id)], ..options.clone() };
        let (options, is_rejected) = (options.with_token(token.text()), &is_rejected);
        async move {
            let Ok(options) = options else { return };
            let client = loop {
                match Client::connect(options.clone()).await {
                    Ok(client) => break client,
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            };
            loop {
                let was_rejected = is_rejected.get();
                match client.get("lock||0").await {
                    Ok(_) if was_rejected => {
                        let problem =
                            format!("C15: node {id} accepts a token that another node has rejected as revoked");
                        return monitor.record_violation(problem);
                    }
                    Err(Error::Refused { reason, .. }) if reason == REASON_TOKEN_UNKNOWN => is_rejected.set(true),
                    _ => {}
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    };
    join_all((1..=initial_node_count()).map(read_at)).await;
}
