//! Somebody who reads with a token that is being taken away, at all nodes at once.

use std::cell::Cell;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::{Client, ClientOptions, Error};
use leasehold_platform::token::AccessToken;
use tokio::time::sleep;

use super::host::endpoint;
use super::stage::Stage;
use super::world::NODES;

/// Before it asks again.
const AGAIN: Duration = Duration::from_millis(10);
/// The reason of a node that says that nobody has a token.
const UNKNOWN: &str = "TOKEN_UNKNOWN";

/// Name of the host.
pub(super) const NAME: &str = "outcast";

/// Goes on with one token after the other. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Outcast(Arc<Mutex<Option<AccessToken>>>);

impl Outcast {
    /// From now on it has this token, or none.
    pub(super) fn take(&self, token: Option<AccessToken>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = token;
    }

    fn token(&self) -> Option<AccessToken> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) async fn run(self, options: ClientOptions, stage: Stage) -> turmoil::Result {
        loop {
            let token = self.token();
            let has_another = async {
                while self.token() == token {
                    sleep(AGAIN).await;
                }
            };
            let reading = async {
                match &token {
                    Some(token) => Box::pin(read_everywhere(token, &options, &stage)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = has_another => {}
                () = reading => {}
            }
        }
    }
}

/// Once one node has said that nobody has the token, no other one may serve it.
async fn read_everywhere(token: &AccessToken, options: &ClientOptions, stage: &Stage) {
    let is_told = Cell::new(false);
    let read_at = |id| {
        let options = ClientOptions { endpoints: vec![endpoint(id)], ..options.clone() }.without_discovery();
        let (options, is_told) = (options.with_token(token.text()), &is_told);
        async move {
            let Ok(options) = options else { return };
            let client = loop {
                match Client::connect(options.clone()).await {
                    Ok(client) => break client,
                    Err(_) => sleep(AGAIN).await,
                }
            };
            loop {
                let was_told = is_told.get();
                match client.get("lock-0").await {
                    Ok(_) if was_told => {
                        stage.violation(format!("C15: node {id} serves a token that another node knows to be revoked"));
                        return;
                    }
                    Err(Error::Refused { reason, .. }) if reason == UNKNOWN => is_told.set(true),
                    _ => {}
                }
                sleep(AGAIN).await;
            }
        }
    };
    join_all((1..=NODES).map(read_at)).await;
}
