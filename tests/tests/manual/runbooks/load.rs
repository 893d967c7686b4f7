//! Clients at work while an operator restarts nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, Guard};
use leasehold_platform::net::Dialer;
use leasehold_testkit::clock::Moment;
use tokio::task::JoinSet;

const CLIENTS: usize = 8;
/// Locks that each client holds and renews.
const HELD: usize = 16;
/// Tasks of each client that take locks and give them back.
const WORKERS: usize = 2;
const TTL: Duration = Duration::from_secs(10);
/// Between two cycles: a load that leaves the machine time for its nodes.
const PAUSE: Duration = Duration::from_millis(5);

/// What the tasks of a load have seen.
#[derive(Default)]
struct Seen {
    calls: u64,
    longest: Duration,
}

pub(crate) struct Load {
    held: Vec<Guard>,
    working: JoinSet<Result<Seen>>,
    stop: Arc<AtomicBool>,
}

impl Load {
    /// Starts clients that open their connections so.
    pub(crate) async fn start(endpoints: &[String], dialer: &Dialer) -> Result<Self> {
        let mut load = Self { held: Vec::new(), working: JoinSet::new(), stop: Arc::default() };
        for number in 0..CLIENTS {
            // Clients prefer the first node.
            let mut endpoints = endpoints.to_vec();
            let first = number % endpoints.len().max(1);
            endpoints.rotate_left(first);
            let options = ClientOptions { dialer: dialer.clone(), ..ClientOptions::new(endpoints) };
            let client = Client::connect(options).await?;
            for held in 0..HELD {
                let lock = client.lock(format!("renewed-{number}-{held}")).own_lease().ttl(TTL);
                load.held.push(lock.acquire().await?);
            }
            for worker in 0..WORKERS {
                let name = format!("worked-{number}-{worker}");
                load.working.spawn(work(client.clone(), name, Arc::clone(&load.stop)));
            }
        }
        Ok(load)
    }

    /// Ends the load. Fails if a call failed, or if a lock was lost.
    #[expect(clippy::print_stderr, reason = "the longest wait belongs to the output of the test")]
    pub(crate) async fn finish(mut self, during: &str) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Seen::default();
        while let Some(seen) = self.working.join_next().await {
            let seen = seen?.with_context(|| format!("a call failed during {during}"))?;
            all = Seen { calls: all.calls + seen.calls, longest: all.longest.max(seen.longest) };
        }
        let held = self.held.len();
        for guard in self.held {
            let (name, loss) = (guard.name().to_owned(), guard.loss());
            ensure!(loss.is_none() && guard.release().await?.released, "{name} was lost during {during}: {loss:?}");
        }
        let Seen { calls, longest } = all;
        eprintln!("{during}: {held} locks stayed held, {calls} calls succeeded, the longest took {longest:.1?}");
        Ok(())
    }
}

/// Takes a lock and gives it back, until told to stop.
async fn work(client: Client, name: String, stop: Arc<AtomicBool>) -> Result<Seen> {
    let mut seen = Seen::default();
    while !stop.load(Ordering::Relaxed) {
        let asked = Moment::now();
        let guard = client.lock(&name).own_lease().ttl(TTL).acquire().await?;
        let acquired = Moment::now();
        ensure!(guard.release().await?.released, "{name} was lost at once");
        seen.calls += 2;
        seen.longest = seen.longest.max(acquired.since(asked)).max(acquired.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    Ok(seen)
}
