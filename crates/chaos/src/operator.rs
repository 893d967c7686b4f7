//! Force-releases locks, as an operator would. Its connections bypass the proxies.

use std::collections::HashMap;

use leasehold_client::{Client, ClientOptions, Token};
use leasehold_platform::net::Dialer;
use tokio::sync::Mutex;

use super::timeline::Hold;

pub(super) struct Operator {
    options: ClientOptions,
    /// By namespace.
    clients: Mutex<HashMap<String, Client>>,
}

impl Operator {
    pub(super) fn new(endpoints: Vec<String>, dialer: Dialer) -> Self {
        Self { options: ClientOptions { dialer, ..ClientOptions::new(endpoints) }, clients: Mutex::default() }
    }

    /// Returns whether this call is known to have ended the hold.
    pub(super) async fn force_release(&self, hold: &Hold) -> bool {
        let Some(client) = self.client(&hold.namespace).await else { return false };
        let result = client.force_release(&hold.lock, Token(hold.token), "a fault of `leasehold chaos`").await;
        result.is_ok_and(|result| result.released)
    }

    async fn client(&self, namespace: &str) -> Option<Client> {
        let mut clients = self.clients.lock().await;
        if !clients.contains_key(namespace) {
            let options = ClientOptions { namespace: namespace.to_owned(), ..self.options.clone() };
            clients.insert(namespace.to_owned(), Client::connect(options).await.ok()?);
        }
        clients.get(namespace).cloned()
    }
}
