//! Keeps the locks renewed after the client's runtime has ended.
//!
//! A runtime that shuts down drops all tasks of the client, but the process can live on for long: when `main` returns,
//! the runtime waits for its blocking threads, which may be working under a lock. The end of the runtime therefore
//! closes the client, as `Client::close` does. If a guard remains, a thread with a runtime and a connection of its own
//! takes over the renewals and releases, and ends after the last guard.

use std::sync::{Arc, Weak, mpsc};

use tokio::runtime::Builder;

use crate::connection::Connection;
use crate::hold::inner::ClientInner;
use crate::hold::renewer::{Renewer, run_renewer};
use crate::options::ClientOptions;

impl ClientInner {
    /// Spawns the task that renews the leases over the current connection.
    pub(super) fn start_renewals(self: &Arc<Self>) {
        let task = RenewerTask { renewer: self.renewer.clone(), client: Arc::downgrade(self) };
        let (endpoints, spawner, stop) = (self.endpoints.clone(), self.spawner.clone(), self.stop_token.clone());
        self.spawner.spawn(async move {
            run_renewer(&task.renewer, endpoints, spawner, stop).await;
            drop(task);
        });
    }

    /// Handles the end of the client's runtime, and returns whether the locks are still renewed.
    ///
    /// The runtime drops its tasks in any order and on several threads, so the renewer task or any guard can be the
    /// first to call this. The others wait until the connection has been replaced.
    pub(super) fn outlive_runtime(self: &Arc<Self>) -> bool {
        let mut is_first_call = false;
        let replacement = self.replacement.get_or_init(|| {
            is_first_call = true;
            self.replace_connection()
        });
        if is_first_call {
            self.signal_stop();
        }
        if is_first_call && replacement.is_some() {
            self.start_renewals();
            self.disconnect_after_last_guard();
        }
        replacement.as_ref().is_some_and(|connection| !connection.stop_token.is_cancelled())
    }

    /// Returns a connection on a new thread, if any lock needs it.
    fn replace_connection(&self) -> Option<Arc<Connection>> {
        let has_locks = !self.stop_token.is_cancelled() && !self.task_locks.unreleased_leases().is_empty();
        self.disconnect();
        // Another clock belongs to a fake or a simulation, whose time and network end with the runtime.
        if !has_locks || !self.clock.is_system() {
            return None;
        }
        let started = connect_on_new_thread(self.options.clone());
        started
            .inspect_err(|error| tracing::warn!(%error, "cannot renew the locks without a runtime; they will expire"))
            .ok()
    }
}

/// Starts a connection on a thread that runs until the connection is stopped. Does not wait for a node.
fn connect_on_new_thread(options: ClientOptions) -> std::io::Result<Arc<Connection>> {
    let (started_tx, started_rx) = mpsc::channel();
    std::thread::Builder::new().name("leasehold-renewer".to_owned()).spawn(
        move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(async {
                let connection = Connection::start(options);
                let stop = connection.stop_token.clone();
                drop(started_tx.send(Ok(connection)));
                stop.cancelled().await;
            }),
            Err(error) => drop(started_tx.send(Err(error))),
        },
    )?;
    started_rx.recv().map_err(std::io::Error::other)?
}

/// Owned by the renewer task, and dropped when the client disconnects or its runtime ends. Unless another task takes
/// over, it marks every lease as lost, because nothing else would signal that the locks are about to expire.
struct RenewerTask {
    renewer: Arc<Renewer>,
    /// Weak, so that the task does not keep the client running.
    client: Weak<ClientInner>,
}

impl Drop for RenewerTask {
    fn drop(&mut self) {
        if !self.client.upgrade().is_some_and(|client| client.outlive_runtime()) {
            self.renewer.close();
        }
    }
}
