//! How long a cluster that holds many locks takes to tolerate a loss again, after one of its nodes has lost its data.
//! The same for Leasehold and for etcd, each by its documented steps.

mod calls;

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use tokio::task::JoinSet;

use crate::chaos::locker::Locker;
use crate::clock::Moment;
use crate::failover::Cluster;
use calls::Load;

/// Locks of one request: Leasehold takes so many, etcd more.
const LOCKS_AT_ONCE: usize = 64;
/// Requests at a time while the locks are taken.
const FILLERS: usize = 16;

/// What was seen.
#[derive(Debug)]
pub struct Healed {
    locks: usize,
    filled: Duration,
    healed: Duration,
    calls: u64,
    failed: u64,
    longest: Duration,
}

impl Healed {
    /// For a person.
    #[must_use]
    pub fn text(&self) -> String {
        let Self { locks, filled: _, healed, calls, failed, longest } = self;
        format!(
            "{locks} locks held: a loss is tolerated again {healed:.1?} after the emptied node was started; {failed} of {calls} calls \
             failed, the longest took {longest:.1?}"
        )
    }

    /// For a program.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        let ms = |span: Duration| span.as_secs_f64() * 1e3;
        json!({
            "locks": self.locks, "filled_ms": ms(self.filled), "healed_ms": ms(self.healed),
            "calls": self.calls, "failed_calls": self.failed, "longest_call_ms": ms(self.longest),
        })
    }
}

/// Takes so many locks, then kills a follower under so many clients, empties its folder and starts it.
pub async fn measure<L: Locker>(cluster: &mut Cluster, locks: usize, clients: usize) -> Result<Healed> {
    let began = Moment::now();
    fill::<L>(cluster, locks).await?;
    let filled = began.elapsed();
    let leader = cluster.settle().await?;
    let load = Load::start::<L>(cluster, clients).await?;
    load.all_have_worked().await?;
    load.forget();
    let victim = cluster.ids().find(|id| *id != leader).context("there are followers")?;
    cluster.kill(victim)?;
    cluster.empty(victim)?;
    let started = Moment::now();
    cluster.readmit(victim).await?;
    let healed = started.elapsed();
    let seen = load.finish().await;
    Ok(Healed { locks, filled, healed, calls: seen.calls, failed: seen.failed, longest: seen.longest })
}

/// Takes locks that stay held.
async fn fill<L: Locker>(cluster: &Cluster, locks: usize) -> Result<()> {
    let mut fillers = JoinSet::new();
    for filler in 0..FILLERS {
        let mut locker = cluster.locker::<L>(filler).await?;
        fillers.spawn(async move {
            for first in (filler * LOCKS_AT_ONCE..locks).step_by(FILLERS * LOCKS_AT_ONCE) {
                let names = first..locks.min(first + LOCKS_AT_ONCE);
                locker.keep(names.map(|number| format!("kept-{number}")).collect()).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(filled) = fillers.join_next().await {
        filled??;
    }
    Ok(())
}
