//! A client that changes the stored limit of a pool while requests with priorities hold it, wait for it and are
//! cancelled. It makes one call at a time, and reads the lock between its steps.
//!
//! Each round has its own lock, so a call that takes effect late cannot weaken the checks of later rounds.

mod calls;

use std::time::Duration;

use leasehold_client::{CancellationToken, ClientOptions};
use tokio::time::sleep;

use self::calls::PoolClient;
use crate::clock::Moment;
use crate::history::{PoolHoldState, PoolLimit, Recorder};

/// The TTL of the holds. It outlasts a round without faults, so they need no renewals.
pub const POOL_TTL: Duration = Duration::from_secs(30);
/// Shorter than the cluster's memory of an ended request, beyond which calls are not checked.
const ROUND_MS_MAX: u64 = 40_000;
const CLEANUP_MS_MAX: u64 = 5_000;
/// Limits the load, and lets log time advance between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(30);
/// How long a request that should have been granted stays queued before the next read.
const STALL_DURATION: Duration = Duration::from_secs(1);
/// The delay after a round that the cluster has rejected, as it does below format level 10 and without the admin role.
const REJECTION_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
struct Request {
    owner: &'static str,
    permits: u32,
    priority: i32,
}

const PAIR: Request = Request { owner: "pair", permits: 2, priority: 0 };
const LOW: Request = Request { owner: "low", permits: 1, priority: -1 };
const HIGH: Request = Request { owner: "high", permits: 1, priority: 5 };
const LARGE: Request = Request { owner: "large", permits: 4, priority: 7 };
const OUTDATED: Request = Request { owner: "outdated", permits: 1, priority: 9 };

#[derive(Clone, Copy)]
enum Step {
    /// The number of slots, and those that are excluded.
    SetLimit(u32, &'static [u32]),
    /// Sends a request that should not be granted. No read follows, so that a slow cluster gets further in a round.
    Send(Request),
    /// Sends a request that should have been granted by now.
    Claim(Request),
    Cancel(Request),
    Release(Request),
}

/// The comments describe a round without faults. The checks do not depend on that.
const ROUND: [Step; 18] = [
    Step::SetLimit(3, &[1]),
    // Gets the slots 0 and 2.
    Step::Claim(PAIR),
    Step::Send(LOW),
    // Oversized until the last change of the limit.
    Step::Send(LARGE),
    Step::Send(OUTDATED),
    Step::Send(HIGH),
    Step::Cancel(OUTDATED),
    Step::Cancel(PAIR),
    Step::Send(OUTDATED),
    // `HIGH` passes `LARGE`, and gets slot 3 although `LOW` came first.
    Step::SetLimit(4, &[1]),
    Step::Claim(HIGH),
    Step::SetLimit(0, &[]),
    Step::Release(PAIR),
    // Slot 1 is free, but `HIGH` uses the only permit while its slot drains.
    Step::SetLimit(2, &[0]),
    Step::Release(HIGH),
    Step::Claim(LOW),
    // `LARGE` gets the slots 0, 3, 4 and 5.
    Step::SetLimit(6, &[2]),
    Step::Claim(LARGE),
];

/// Runs rounds on locks whose names start with `scope`, with holds of this TTL. Once `stop` is canceled, it finishes
/// the call in flight and removes its stored limits.
pub async fn run_pool_client(
    options: &ClientOptions,
    scope: &str,
    ttl: Duration,
    recorder: Recorder,
    stop: CancellationToken,
) {
    let (mut client, prefix) = (PoolClient::new(options, ttl, recorder), format!("{scope}stored-pool-"));
    client.connect_to_all_nodes().await;
    for number in (0_u64..).take_while(|_| !stop.is_cancelled()) {
        client.begin_round(format!("{prefix}{number}").into());
        let is_complete = run_round(&mut client, &stop).await.is_some();
        client.set_deadline(Moment::now().plus_ms(CLEANUP_MS_MAX), CancellationToken::new());
        client.end_round().await;
        if !is_complete {
            stop.run_until_cancelled(sleep(REJECTION_DELAY)).await;
        }
    }
    // A round leaves its limit behind if the removal fails, or if a late change follows it.
    client.set_deadline(Moment::now().plus_ms(CLEANUP_MS_MAX), CancellationToken::new());
    client.remove_limits(&prefix).await;
}

/// Returns `None` if a call was rejected, or the round ran out of time.
async fn run_round(client: &mut PoolClient, stop: &CancellationToken) -> Option<()> {
    client.set_deadline(Moment::now().plus_ms(ROUND_MS_MAX), stop.clone());
    for step in ROUND {
        match step {
            Step::SetLimit(slot_count, excluded) => {
                client.set_limit(PoolLimit { slot_count, excluded: excluded.to_vec() }).await?;
            }
            Step::Send(request) => client.hold(request).await.map(drop)?,
            Step::Claim(request) => {
                if client.hold(request).await? == PoolHoldState::Waiting {
                    client.read().await?;
                    stop.run_until_cancelled(sleep(STALL_DURATION)).await;
                }
            }
            Step::Cancel(request) => client.cancel_waiters(request.owner).await?,
            Step::Release(request) => client.release(request.owner).await?,
        }
        if !matches!(step, Step::Send(_)) {
            client.read().await?;
        }
        sleep(STEP_INTERVAL).await;
    }
    Some(())
}
