//! The host of the client that changes stored limits, sets priorities and cancels waits.

use leasehold_client::CancellationToken;
use leasehold_testkit::workload::{POOL_TTL, run_pool_client};
use rand::SeedableRng;

use super::environment::SimEnv;
use crate::random::SeededRng;

const HOST_NAME: &str = "pools";

impl SimEnv<'_> {
    /// This client is anonymous. Its calls are rejected while access tokens are required, and below format level 10.
    pub(super) fn add_pool_client(&mut self) {
        let options = self.client_options(&mut SeededRng::seed_from_u64(self.options.seed.rotate_left(41)));
        let (recorder, stop) = (self.recorder.clone(), self.stop.clone());
        self.sim.host(HOST_NAME, move || {
            let (options, recorder, stop) = (options.clone(), recorder.clone(), stop.clone());
            async move {
                // It ends without its cleanup, which would write during the scenarios that follow.
                let run = run_pool_client(&options, "", POOL_TTL, recorder, CancellationToken::new());
                stop.run_until_cancelled(Box::pin(run)).await;
                Ok(())
            }
        });
        self.api_hosts.push(HOST_NAME);
    }
}
