//! Clients that contend for locks over `/v1/connect`, with several holds on each connection.
//!
//! [`connection`] chooses the transport, [`worker`] runs the holds, [`loss_poll`] awaits their ends, and [`checker`]
//! checks the responses (C16).

mod checker;
mod connection;
mod loss_poll;
mod worker;

use std::iter::repeat_n;

use futures_util::future::join_all;
use leasehold_client::CancellationToken;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

pub(super) use self::checker::HoldChecker;
pub use self::checker::WebSocketEvent;
use self::connection::Connector;
use self::worker::{BRIEF_HOLDS, HoldWorker, LONG_HOLDS};
use crate::random::SeededRng;

pub(super) const HOSTS: [&str; 2] = ["websocket-0", "websocket-1"];
const WORKERS_PER_HOST: usize = 4;

/// Adds the client hosts, which run until `stop`.
pub(super) fn add_hosts(sim: &mut Sim<'_>, mut random: SeededRng, checker: &HoldChecker, stop: &CancellationToken) {
    for host in HOSTS {
        let (seed, checker, stop) = (random.random(), checker.clone(), stop.clone());
        sim.host(host, move || run_host(SeededRng::seed_from_u64(seed), checker.clone(), stop.clone()));
    }
}

async fn run_host(mut random: SeededRng, checker: HoldChecker, stop: CancellationToken) -> turmoil::Result {
    let connector = Connector::new(SeededRng::from_rng(&mut random));
    // The other workers drop their connection too often for a loss poll to last.
    let own_connector = Connector::new(SeededRng::from_rng(&mut random));
    let workers = repeat_n((&connector, &BRIEF_HOLDS), WORKERS_PER_HOST).chain([(&own_connector, &LONG_HOLDS)]).map(
        |(connector, profile)| HoldWorker::new(connector, &checker, profile, SeededRng::from_rng(&mut random)).run(),
    );
    stop.run_until_cancelled(join_all(workers)).await;
    Ok(())
}
