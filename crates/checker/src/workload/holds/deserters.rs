//! Keeps a `Lock` call waiting on every node, whose caller never comes back.
//!
//! Whichever node fails, it leaves a request behind that only the cluster can remove. On a contended lock, that request
//! would soon be granted and expire. This lock is held throughout, so the request stays in view of the reads, and the
//! check that locks keep moving sees how long it lasts.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_platform::random;
use rand::RngExt;
use tokio::time::sleep;

use super::request::{Reply, Request, Step};
use super::transport::Transport;
use crate::history::{Api, Mode};
use crate::workload::WorkloadOptions;

const WAIT_MS: u64 = 1_000;
/// The time between two reads, and between two renewals.
const INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn run(transport: &Transport, options: &WorkloadOptions) {
    let name = options.scoped(&format!("deserted-{}", transport.worker));
    let request = |api| Request::new(api, name.clone(), Mode::Exclusive, options.ttl_range_ms.1, options.level);
    let hold = async {
        loop {
            hold_until_lost(transport, &request(Api::Hold)).await;
        }
    };
    let wait_on = async |node| {
        loop {
            let request = request(Api::MutexService);
            let wait = Step::Acquire { wait_ms: Some(WAIT_MS) };
            if let (Reply::Held(grant), _) = transport.call(&request, wait, node).await {
                transport.call(&request, Step::Release(Some(&grant)), node).await;
                sleep(INTERVAL).await;
            }
        }
    };
    let read_on = async |node| {
        loop {
            transport.read(&name, node).await;
            sleep(INTERVAL * transport.node_count() as u32).await;
        }
    };
    let nodes = 0..transport.node_count();
    tokio::join!(hold, join_all(nodes.clone().map(&wait_on)), join_all(nodes.map(&read_on)));
}

/// Moves to the next node after each call that does not return the lock.
async fn hold_until_lost(transport: &Transport, request: &Request) {
    let (mut held, mut node) = (None, random::rng().random_range(0..transport.node_count()));
    loop {
        let step = held.as_ref().map_or(Step::Acquire { wait_ms: Some(WAIT_MS) }, Step::Renew);
        match transport.call(request, step, node).await.0 {
            Reply::Held(grant) => {
                held = Some(grant);
                sleep(INTERVAL).await;
            }
            Reply::Lost => return,
            _ => node = (node + 1) % transport.node_count(),
        }
    }
}
