//! The steps that close a client. A lock is renewed until its guard is gone, so closing only signals the work to stop,
//! and the client disconnects after its last guard.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::clock::Moment;
use crate::hold::inner::ClientInner;
use crate::runtime::with_timeout;

impl ClientInner {
    /// Ends all waits and watches, and reports `Loss::Closed` to all guards and sessions. They are still renewed.
    /// Returns whether a guard had a lock at that time. Its work may stop for the signal, and drop it, at once.
    pub(crate) fn signal_stop(&self) -> bool {
        // The gate comes first: a session that misses the signal below is then never returned to the application.
        self.shutdown_gate.close();
        let has_locks = self.task_locks.close();
        self.watch_stop_token.cancel();
        self.sessions.all().iter().for_each(|session| session.loss_signal.cancel());
        has_locks
    }

    /// Closes the sessions under which no lock can be in use, and returns whether the cluster confirmed that in time.
    /// Closing a session releases all its locks, so one guard keeps it open, and so does an id that others may have.
    pub(crate) async fn close_idle_sessions(&self, deadline: Moment) -> bool {
        let in_use = self.task_locks.unreleased_leases();
        let mut idle = self.sessions.all();
        idle.retain(|session| !in_use.contains(&session.lease().id) && !session.lease().is_shared());
        let closing = idle.iter().map(|session| session.close(self.time_until(deadline)));
        let results = with_timeout(self.time_until(deadline), join_all(closing)).await;
        results.is_some_and(|results| results.iter().all(Result::is_ok))
    }

    /// Stops all tasks of the client. Its remaining leases and sessions expire.
    pub(crate) fn disconnect(&self) {
        self.stop_token.cancel();
    }

    /// Disconnects once all guards are gone, and their releases have ended. Requires `signal_stop`.
    pub(crate) fn disconnect_after_last_guard(self: &Arc<Self>) {
        // This task must stop only its own connection, which `outlive_runtime` may replace.
        let (inner, stop) = (self.clone(), self.stop_token.clone());
        self.spawner.spawn(async move {
            let finishing = async {
                inner.task_locks.wait_until_dropped().await;
                inner.close_idle_sessions(inner.call_deadline()).await;
                inner.spawner.wait_for_tracked_tasks().await;
            };
            stop.run_until_cancelled(finishing).await;
            stop.cancel();
        });
    }
}
