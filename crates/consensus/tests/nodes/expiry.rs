//! Tests of many leases expiring at the same time.

use futures_util::future::join_all;
use leasehold_consensus::Tuning;
use leasehold_consensus::clock::deadline_after;
use leasehold_state_machine::{EXPIRIES_PER_ENTRY_MAX, LeaseRequest, Operation, Outcome};

use crate::cluster::{Cluster, TIMEOUT};

/// The number of leases. It is large enough that expiring them takes several log entries, whether or not those entries
/// carry commands.
const LEASE_COUNT: usize = 4 * EXPIRIES_PER_ENTRY_MAX;
const TTL_MS: u64 = 1_000;

fn is_any_held(cluster: &Cluster, names: &[String]) -> bool {
    let state = cluster.nodes[&1].state();
    let is_held = |name: &String| state.get_lock("default", name).is_some_and(|lock| !lock.holders.is_empty());
    names.iter().any(is_held)
}

async fn acquire_many(cluster: &mut Cluster, prefix: &str) -> Vec<String> {
    let names: Vec<String> = (0..LEASE_COUNT).map(|number| format!("{prefix}-{number}")).collect();
    let acquires: Vec<Operation> = names
        .iter()
        .map(|name| {
            let Operation::Acquire(mut acquire) = cluster.acquire_operation(name) else {
                unreachable!("not an acquire")
            };
            acquire.lowest_unanswered = 1;
            acquire.lease = LeaseRequest::Dedicated { ttl_ms: TTL_MS };
            Operation::Acquire(acquire)
        })
        .collect();
    for outcome in join_all(acquires.into_iter().map(|acquire| cluster.submit(1, acquire))).await {
        assert!(matches!(outcome, Ok(Outcome::Granted(_))), "{outcome:?}");
    }
    names
}

/// An entry with commands expires only a few grants, and the leader writes expiry-only entries only when no commands
/// arrive. All grants must expire in both cases.
#[tokio::test]
async fn mass_expiry_completes_when_busy_and_when_idle() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_for_leader().await;
    cluster.acquire(1, "founded").await;

    let names = acquire_many(&mut cluster, "beside").await;
    let mut calls = 0;
    let busy = async {
        while is_any_held(&cluster, &names) {
            let ticks = (0..16).map(|_| cluster.submit(1, Operation::Tick));
            assert!(join_all(ticks).await.iter().all(|done| matches!(done, Ok(Outcome::Done))));
            calls += 1;
        }
    };
    tokio::time::timeout(TIMEOUT, busy).await.expect("leases should expire under load");
    assert!(calls > 1, "no concurrent calls");

    let names = acquire_many(&mut cluster, "idle").await;
    let idle = async {
        while is_any_held(&cluster, &names) {
            // Reads do not write log entries.
            cluster.nodes[&1].read_barrier(deadline_after(TIMEOUT)).await.unwrap();
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, idle).await.expect("leases should expire when idle");
}
