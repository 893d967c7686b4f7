//! The async runtime of a node: openraft's runtime adapter, and the functions that spawn tasks.
//!
//! Raft shares one runtime with the APIs, because a separate one is slower under load.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::{random, simulation};
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::TokioRuntime;
use tokio::task::JoinHandle;

use crate::types::term;
use crate::types::timing::{AdaptiveTiming, RaftInstant};

/// Spawns a task. All server tasks are spawned through this function.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    // tokio's task code is compiled four times for each type of future. Erasing the type saves that in debug builds.
    #[cfg(debug_assertions)]
    let task: futures_util::future::BoxFuture<'static, T> = Box::pin(task);
    tokio::spawn(task)
}

thread_local! {
    static IS_BLOCKING_WORK_INLINE: Cell<bool> = const { Cell::new(false) };
}

/// Makes [`spawn_blocking`] on this thread run its work inline. For tests whose clock must not advance meanwhile.
pub fn set_blocking_work_inline(is_inline: bool) {
    IS_BLOCKING_WORK_INLINE.set(is_inline);
}

/// Runs blocking file I/O outside the async worker threads. A simulation is single-threaded, so it runs `work` inline.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if simulation::is_running() || IS_BLOCKING_WORK_INLINE.get() {
        let done = work();
        return spawn(async move { done });
    }
    #[cfg(debug_assertions)]
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
}

/// The runtime for openraft: tokio, with the random source of the process or simulation, and with timeouts that adapt
/// to the round trip between nodes.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = RaftInstant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = random::PlatformRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match term::current_clock().zip(AdaptiveTiming::with_current(Arc::clone)) {
            Some((clock, timing)) => spawn(term::with_clock(clock, timing.scope(future))),
            None => spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(AdaptiveTiming::with_current(|timing| timing.scale_timeout(duration)).unwrap_or(duration))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline.to_real_deadline())
    }

    /// openraft's tasks use this only for calls to peers: votes, heartbeats and leadership transfers.
    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(
            AdaptiveTiming::with_current(|timing| timing.call_timeout(duration)).unwrap_or(duration),
            future,
        )
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(deadline.to_real_deadline(), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> random::PlatformRng {
        random::rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    /// Only openraft's conformance suite calls this. It polls ready channels once, and expects them to be ready. tokio
    /// reports them as pending after 128 operations without a yield, and whether the suite yields in time depends on
    /// the scheduling of its threads. `future` has its thread to itself, so it starves no task without that budget.
    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(tokio::task::coop::unconstrained(future))
    }

    async fn spawn_blocking<F: FnOnce() -> T + Send + 'static, T: Send + 'static>(work: F) -> io::Result<T> {
        spawn_blocking(work).await.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::testing::runtime::Suite;

    use super::*;

    #[test]
    fn runtime_passes_openraft_conformance_suite() {
        let mut runtime = Runtime::new(1);
        Suite::<Runtime>::test_all_on(&mut runtime);
    }

    #[test]
    fn ready_channel_stays_ready_in_a_future_that_never_yields() {
        let (sender, mut receiver) = tokio::sync::watch::channel(0);
        Runtime::new(1).block_on(async {
            for number in 0..1_000 {
                sender.send_replace(number);
                assert!(receiver.changed().now_or_never().is_some(), "change {number}");
            }
        });
    }
}
