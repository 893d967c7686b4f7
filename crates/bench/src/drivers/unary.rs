//! Drives systems that use unary calls. Each client runs in its own task.

use std::time::Duration;

use futures_util::FutureExt as _;
use leasehold_command_io::exit::Failure;
use tokio::task::JoinSet;

use super::client_state::{ClientState, Reply, Request};
use crate::load::schedule::Schedule;
use crate::load::stats::Stats;
use crate::load::virtual_client::RETRY_DELAY;

/// Time allowed for in-flight operations to finish at the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A client for a system that uses unary calls.
pub(crate) trait UnaryClient: Send + 'static {
    /// Sends one request and returns the reply, or a human-readable error message.
    fn call(&mut self, request: Request, state: &ClientState) -> impl Future<Output = Result<Reply, String>> + Send;
}

/// Runs all clients until the schedule ends.
pub(crate) async fn run_clients<C: UnaryClient>(
    clients: Vec<(C, ClientState)>,
    schedule: &Schedule,
) -> Result<Stats, Failure> {
    let mut tasks = JoinSet::new();
    for (client, state) in clients {
        tasks.spawn(run_client(client, state, schedule.clone()).map(Ok));
    }
    super::merge_stats_in_time(tasks, schedule, DRAIN_TIMEOUT).await
}

async fn run_client(mut client: impl UnaryClient, mut state: ClientState, schedule: Schedule) -> Stats {
    let mut stats = Stats::default();
    stats.set_window(schedule.window);
    let now = schedule.clock.now();
    let mut next = state.first_request(now, schedule.is_ending(now));
    while let Some(request) = next {
        match client.call(request, &state).await {
            Ok(reply) => {
                let now = schedule.clock.now();
                next = state.next_request(&reply, now, schedule.is_ending(now), &mut stats);
            }
            Err(error) => {
                stats.record_error(&error);
                if schedule.is_ending(schedule.clock.now()) {
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
    stats
}
