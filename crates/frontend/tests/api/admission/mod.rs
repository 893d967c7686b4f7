//! Every policy against every class of request on every API (M118 to M120).

pub(crate) mod clients;
mod table;
mod throttling;

use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_frontend::{ALL_APIS, DaprOptions, DaprStore, FrontendOptions, KeyPrefix};
use leasehold_state_machine::Setting;

use self::clients::{Class, Client, Reply, Request, STORE};
use crate::server::{Server, with_timeout};

pub(crate) fn all_clients() -> impl Iterator<Item = Client> {
    ALL_APIS.into_iter().flat_map(Client::of).copied()
}

pub(crate) fn options() -> FrontendOptions {
    let stores = vec![DaprStore { key_prefix: KeyPrefix::None, ..DaprStore::with_dev_defaults(STORE) }];
    FrontendOptions { dapr: DaprOptions { stores, ..DaprOptions::default() }, ..FrontendOptions::default() }
}

pub(crate) fn new_request() -> Request {
    static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);
    Request { number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed), attempt: 1, ..Request::default() }
}

async fn limit_rate(server: &Server, per_second: u32) {
    server.set(Setting::RateLimit { principal: "(anonymous)".into(), per_second }).await;
}

/// Sends new requests like `template` until one is not granted, and returns that one with its reply.
async fn acquire_until_not_granted(server: &Server, client: Client, template: Request) -> (Request, Reply) {
    with_timeout(Box::pin(async {
        loop {
            let request = Request { number: new_request().number, ..template };
            let reply = client.send(server, Class::New, request).await;
            if reply.is_err() || request.holder(server).is_none() {
                return (request, reply);
            }
        }
    }))
    .await
}
