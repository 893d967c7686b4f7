//! The Rust driver for the transport suite. tests/clients/transport/README.md describes its protocol.
#![expect(clippy::print_stdout, reason = "the events go to standard output")]

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use leasehold_client::{Client, ClientOptions, Error, Guard, Wait, WatchItem, WatchTarget};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::OnceCell;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Driver {
    client: OnceCell<Client>,
    guards: Mutex<HashMap<String, Guard>>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let driver = Arc::new(Driver::default());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    println!("driver ready");
    while let Some(line) = lines.next_line().await? {
        Arc::clone(&driver).execute(&line)?;
    }
    Ok(())
}

async fn watch(client: Client, lock: String) {
    let mut events = client.watch(WatchTarget::Lock(lock.clone()));
    while let Some(Ok(item)) = events.next().await {
        match item {
            WatchItem::Started { .. } => {
                let mut leaders = client.election(lock.clone()).observe();
                tokio::spawn(async move {
                    while let Some(Ok(leader)) = leaders.next().await {
                        println!("leaders leader {}", leader.token);
                    }
                });
            }
            WatchItem::Gap { .. } => println!("events gap"),
            WatchItem::Event(_) => println!("events change"),
            WatchItem::Progress(_) => {}
        }
    }
}

impl Driver {
    fn execute(self: Arc<Self>, line: &str) -> Result<()> {
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["acquire", handle, lock, ttl_ms, wait] => {
                let wait = match wait {
                    "forever" => Wait::Forever,
                    "0" => Wait::Try,
                    "longest" => Wait::For(Duration::MAX),
                    ms => Wait::For(Duration::from_millis(ms.parse()?)),
                };
                let ttl = Duration::from_millis(ttl_ms.parse()?);
                tokio::spawn(self.hold(handle.to_owned(), lock.to_owned(), ttl, wait));
            }
            ["check", handle] => {
                let is_held = self.guards().get(handle).is_some_and(Guard::is_held);
                println!("{handle} {}", if is_held { "valid" } else { "invalid" });
            }
            ["release", handle] => {
                let (guard, handle) = (self.guards().remove(handle), handle.to_owned());
                tokio::spawn(async move {
                    if let Some(guard) = guard {
                        let _result = guard.release().await;
                    }
                    println!("{handle} released");
                });
            }
            ["background", handle] => {
                let guard = self.guards().remove(handle);
                if let Some(guard) = guard {
                    guard.release_in_background();
                }
                println!("{handle} returned");
            }
            ["watch", lock] => {
                tokio::spawn(watch(self.client.get().context("no client")?.clone(), lock.to_owned()));
            }
            ["close"] => {
                tokio::spawn(async move {
                    if let Some(client) = self.client.get() {
                        client.shutdown(SHUTDOWN_TIMEOUT).await;
                    }
                    println!("driver closed");
                });
            }
            _ => bail!("unknown command {line:?}"),
        }
        Ok(())
    }

    /// Acquires a lock and reports the result, and later the loss of the lock if that occurs.
    async fn hold(self: Arc<Self>, handle: String, lock: String, ttl: Duration, wait: Wait) {
        let guard = match Box::pin(self.acquire(lock, ttl, wait)).await {
            Ok(Some(guard)) => guard,
            Ok(None) => return println!("{handle} busy the lock is held"),
            Err(error) => {
                let event = match error {
                    Error::Unavailable { .. } | Error::FateUnknown { .. } => "unavailable",
                    Error::Refused { .. } | Error::InvalidArgument { .. } => "rejected",
                    _ => "error",
                };
                return println!("{handle} {event} {}", error.to_string().replace('\n', " "));
            }
        };
        let (token, lost) = (guard.token(), guard.cancellation_token());
        self.guards().insert(handle.clone(), guard);
        println!("{handle} held {token}");
        lost.cancelled().await;
        let loss = self.guards().get(&handle).and_then(Guard::loss);
        if let Some(loss) = loss {
            println!("{handle} lost {loss}");
        }
    }

    async fn acquire(&self, lock: String, ttl: Duration, wait: Wait) -> Result<Option<Guard>, Error> {
        let connect = async || Client::connect(ClientOptions::from_env()?.without_discovery()).await;
        let lock = self.client.get_or_try_init(connect).await?.lock(lock).own_lease().ttl(ttl);
        match wait {
            Wait::Try => Ok(lock.try_acquire().await?.acquired()),
            Wait::For(wait) => lock.acquire_timeout(wait).await,
            Wait::Forever => lock.acquire().await.map(Some),
        }
    }

    fn guards(&self) -> MutexGuard<'_, HashMap<String, Guard>> {
        self.guards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
