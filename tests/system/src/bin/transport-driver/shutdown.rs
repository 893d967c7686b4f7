//! The orderly shutdown of the driver, and the leaders and workers that it waits for.

use std::cell::{OnceCell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use leasehold_client::{Client, Error, Loss, MultiGuard};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_local;

use crate::{LazyClient, SHUTDOWN_TIMEOUT};

const LEADER_TTL: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ends the driver as a service would end.
#[derive(Default)]
pub(crate) struct Shutdown {
    /// Set by the command `orderly`.
    client: OnceCell<Rc<LazyClient>>,
    /// Each leader and worker has a receiver until it ends.
    work: watch::Sender<()>,
    /// The handle and the lock of each `exit-hook`.
    hooks: RefCell<Vec<(String, String)>>,
    /// Locked from the start of the shutdown until the process ends.
    running: Mutex<()>,
}

impl Shutdown {
    pub(crate) fn enable(self: &Rc<Self>, client: Rc<LazyClient>) -> Result<()> {
        self.client.get_or_init(|| client);
        let (shutdown, mut sigterm) = (self.clone(), signal(SignalKind::terminate())?);
        spawn_local(async move {
            sigterm.recv().await;
            shutdown.run_if_enabled().await;
        });
        println!("orderly done");
        Ok(())
    }

    pub(crate) fn exit(self: &Rc<Self>) {
        if self.client.get().is_none() {
            std::process::exit(0);
        }
        let shutdown = self.clone();
        spawn_local(async move { shutdown.run_if_enabled().await });
    }

    pub(crate) async fn run_if_enabled(&self) {
        let Some(lazy) = self.client.get() else { return };
        let _running = self.running.lock().await;
        if let Some(client) = lazy.client.get() {
            client.shutdown(SHUTDOWN_TIMEOUT).await;
            println!("orderly waiting");
            self.work.closed().await;
            for (handle, lock) in self.hooks.take() {
                println!("{handle} hook-ended {:?}", client.lock(lock).acquire().await.err());
            }
        }
        // A return from `main` would wait for the thread that reads the input.
        std::process::exit(0);
    }

    pub(crate) async fn lead(&self, client: &Client, handle: &str, lock: String, has_hook: bool) -> Result<(), Error> {
        let _working = self.work.subscribe();
        if has_hook {
            self.hooks.borrow_mut().push((handle.to_owned(), lock.clone()));
        }
        let mut guard = match client.locks([lock]).own_lease().ttl(LEADER_TTL).acquire().await {
            Err(Error::Closed) if has_hook => return Ok(()),
            result => result?,
        };
        let token = guard.grants()[0].token;
        println!("{handle} held {token}");
        if guard.lost().await == Loss::Closed {
            guard.set_exit_status(0);
        }
        println!("{handle} stopped {token}");
        Ok(())
    }

    pub(crate) fn spawn(&self, handle: &str, file: String) {
        if file != "-" {
            std::thread::spawn(self.worker(handle, file));
        }
    }

    /// Only the shutdown of a runtime interrupts a scope in Rust, so the block gets a runtime that the stop ends.
    pub(crate) async fn delegate(&self, handle: &str, guard: MultiGuard, file: String) {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().expect("cannot start a runtime");
        let (stop, worker) = (guard.cancellation_token(), runtime.spawn_blocking(self.worker(handle, file)));
        runtime.spawn(async move {
            let _guard = guard;
            worker.await
        });
        stop.cancelled().await;
        runtime.shutdown_background();
    }

    fn worker(&self, handle: &str, file: String) -> impl FnOnce() + Send + use<> {
        let (working, handle) = (self.work.subscribe(), handle.to_owned());
        move || {
            while !Path::new(&file).exists() {
                std::thread::sleep(POLL_INTERVAL);
            }
            println!("{handle} worked");
            drop(working);
        }
    }
}
