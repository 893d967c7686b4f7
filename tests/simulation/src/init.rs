//! Two operators who run `cluster init` at once, through different nodes, and repeat it until it succeeds.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_client::{ClientOptions, init_cluster};
use turmoil::Sim;

use super::monitor::Monitor;

pub(super) const HOSTS: [&str; 2] = ["init-1", "init-2"];
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Adds both hosts, and records a violation if they get different clusters.
pub(super) fn add_hosts(sim: &mut Sim<'_>, mut options: ClientOptions, monitor: &Monitor) {
    let first_cluster = Arc::new(OnceLock::new());
    for host in HOSTS {
        let shared = (options.clone(), monitor.clone(), Arc::clone(&first_cluster));
        sim.host(host, move || {
            let (options, monitor, first_cluster) = shared.clone();
            async move {
                let cluster = repeat_init(host, &options, &monitor).await;
                monitor.record_cases("init/completed", 1);
                let first = first_cluster.get_or_init(|| cluster.clone());
                if *first != cluster {
                    monitor.record_violation(format!("init formed two clusters: {first} and {cluster}"));
                }
                Ok(())
            }
        });
        options.endpoints.reverse();
    }
}

/// Returns the id of the cluster. If none forms, the run fails its check of progress.
async fn repeat_init(host: &str, options: &ClientOptions, monitor: &Monitor) -> String {
    loop {
        let response = init_cluster(options, None).await;
        monitor.log(format_args!("{host}: {response:?}"));
        match response {
            Ok(response) => return response.cluster_id,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
