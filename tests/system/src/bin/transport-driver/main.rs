//! The Rust driver for the client suite. tests/clients/README.md describes its protocol.

mod shutdown;

use std::cell::RefCell;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use leasehold_client::{
    BusyInfo, CancellationToken, Client, ClientOptions, Error, Fake, LockInfo, LockInfoExt, LockSpec, Loss, MultiGuard,
    ReentrantGuard, TryAcquire, Wait, WatchItem, WatchTarget,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::OnceCell;
use tokio::task::{LocalSet, spawn_local};

use crate::shutdown::Shutdown;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Evaluates an expression for either kind of guard.
macro_rules! with_guard {
    ($guard:expr, $name:ident => $body:expr) => {
        match $guard {
            AnyGuard::Plain($name) => $body,
            AnyGuard::Reentrant($name) => $body,
        }
    };
}

/// Acquires with a builder or a reentrant lock, whose methods have the same names.
macro_rules! acquire {
    ($lock:expr, $wait:expr $(, $actor:expr)?) => {
        match $wait {
            Wait::Try => $lock.try_acquire($($actor)?).await?,
            Wait::Forever => TryAcquire::Acquired($lock.acquire($($actor)?).await?),
            Wait::For(wait) => match $lock.acquire_timeout($($actor,)? wait).await? {
                Some(guard) => TryAcquire::Acquired(guard),
                None => TryAcquire::Busy(BusyInfo::default()),
            },
        }
    };
}

enum AnyGuard {
    Plain(MultiGuard),
    Reentrant(ReentrantGuard),
}

#[derive(Default)]
struct Handle {
    name: String,
    cancel: CancellationToken,
    guard: RefCell<Option<AnyGuard>>,
    /// A release consumes the guard, so a second one reports this result again.
    released: OnceCell<&'static str>,
}

/// A client that is created at its first use.
struct LazyClient {
    name: String,
    hook: String,
    fake: Option<Fake>,
    client: OnceCell<Client>,
}

struct Request {
    locks: Vec<LockSpec>,
    ttl: Duration,
    wait: Wait,
    options: HashMap<String, String>,
}

#[derive(Default)]
struct Driver {
    fake: Option<Fake>,
    clients: HashMap<String, Rc<LazyClient>>,
    current: String,
    handles: HashMap<String, Rc<Handle>>,
    shutdown: Rc<Shutdown>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_env_filter("warn").with_ansi(false).with_writer(std::io::stderr).init();
    let mut driver = Driver { fake: std::env::var_os("DRIVER_FAKE").map(|_| Fake::new()), ..Driver::default() };
    driver.execute("client driver none")?;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    println!("driver ready");
    let reading = async {
        while let Some(line) = lines.next_line().await? {
            driver.execute(&line)?;
        }
        driver.shutdown.run_if_enabled().await;
        Ok(())
    };
    LocalSet::new().run_until(reading).await
}

impl Driver {
    fn execute(&mut self, line: &str) -> Result<()> {
        match *line.split_whitespace().collect::<Vec<_>>() {
            ["client", name, hook] => {
                name.clone_into(&mut self.current);
                let (name, hook, fake) = (name.to_owned(), hook.to_owned(), self.fake.clone());
                let client = LazyClient { name: name.clone(), hook, fake, client: OnceCell::new() };
                self.clients.entry(name).or_insert(Rc::new(client));
            }
            ["close"] => {
                let lazy = self.clients[&self.current].clone();
                spawn_local(async move {
                    if let Some(client) = lazy.client.get() {
                        client.shutdown(SHUTDOWN_TIMEOUT).await;
                    }
                    println!("{} closed", lazy.name);
                });
            }
            ["orderly"] => self.shutdown.enable(self.clients[&self.current].clone())?,
            ["exit"] => self.shutdown.exit(),
            [verb @ ("lead" | "exit-hook"), name, lock] => {
                let (shutdown, lock, has_hook) = (self.shutdown.clone(), decode(lock)?, verb == "exit-hook");
                self.start(name, "cancelled", async move |client, handle| {
                    shutdown.lead(&client, &handle.name, lock, has_hook).await
                });
            }
            [verb @ ("spawn" | "delegate"), name, lock, ttl_ms, file] => {
                let (shutdown, lock, file) = (self.shutdown.clone(), decode(lock)?, file.to_owned());
                let (ttl, is_block) = (Duration::from_millis(ttl_ms.parse()?), verb == "delegate");
                self.start(name, "cancelled", async move |client, handle| {
                    let guard = client.locks([lock]).own_lease().ttl(ttl).acquire().await?;
                    println!("{} held {}", handle.name, guard.grants()[0].token);
                    if is_block {
                        shutdown.delegate(&handle.name, guard, file).await;
                    } else {
                        shutdown.spawn(&handle.name, file);
                        handle.guard.replace(Some(AnyGuard::Plain(guard)));
                    }
                    Ok(())
                });
            }
            [verb @ ("acquire" | "run"), name, locks, ttl_ms, wait, ref options @ ..] => {
                let (request, is_work) = (Request::parse(locks, ttl_ms, wait, options)?, verb == "run");
                self.start(name, "cancelled", async move |client, handle| handle.hold(client, request, is_work).await);
            }
            ["get", name, lock] => {
                let lock = decode(lock)?;
                self.start(name, "cancelled", async move |client, handle| {
                    println!("{} result {}", handle.name, describe_lock(&client.get(&lock).await?));
                    Ok(())
                });
            }
            ["list", name, prefix] => {
                let prefix = decode(prefix)?;
                self.start(name, "cancelled", async move |client, handle| {
                    let names: Value = client.list(&prefix).await?.into_iter().map(|lock| lock.name).collect();
                    println!("{} result {names}", handle.name);
                    Ok(())
                });
            }
            [verb @ ("watch" | "watch-prefix"), name, subject] => {
                let target = if verb == "watch" { WatchTarget::Lock } else { WatchTarget::Prefix }(decode(subject)?);
                self.start(name, "ended", async move |client, handle| watch(&client, &handle.name, target).await);
            }
            ["watch-leader", name, lock] => {
                let lock = decode(lock)?;
                self.start(name, "ended", async move |client, handle| watch_leader(&client, &handle.name, lock).await);
            }
            ["lose", name, lock] => {
                let (fake, lock) = (self.fake.as_ref().context("no fake")?, decode(lock)?);
                if !fake.lose(&lock) {
                    fake.make_free(&lock);
                }
                println!("{name} done");
            }
            [verb, name, ref rest @ ..] => self.handles.get(name).context("no such handle")?.execute(verb, rest)?,
            _ => bail!("unknown command {line:?}"),
        }
        Ok(())
    }

    /// Runs a command under a new handle, and reports its error or its cancellation.
    fn start(
        &mut self,
        name: &str,
        cancelled: &'static str,
        command: impl AsyncFnOnce(Client, &Rc<Handle>) -> Result<(), Error> + 'static,
    ) {
        let handle = Rc::new(Handle { name: name.to_owned(), ..Handle::default() });
        self.handles.insert(name.to_owned(), handle.clone());
        let lazy = self.clients[&self.current].clone();
        spawn_local(async move {
            let running = Box::pin(async { command(lazy.get().await?, &handle).await });
            match handle.cancel.run_until_cancelled(running).await {
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    println!("{} {} {}", handle.name, error_kind(&error), error.to_string().replace('\n', " "));
                }
                None => println!("{} {cancelled}", handle.name),
            }
        });
    }
}

impl LazyClient {
    async fn get(&self) -> Result<Client, Error> {
        self.client.get_or_try_init(|| self.connect()).await.cloned()
    }

    async fn connect(&self) -> Result<Client, Error> {
        let owner = self.name.clone();
        let client = match &self.fake {
            Some(fake) => fake.client(owner),
            None => Client::connect(ClientOptions { owner, ..ClientOptions::from_env()?.without_discovery() }).await?,
        };
        let name = self.name.clone();
        match self.hook.as_str() {
            "log" => {
                client.on_lock(move |report| println!("{name}-reports {} {}", report.outcome.as_str(), report.names[0]))
            }
            "throw" => client.on_lock(|_| resume_unwind(Box::new("the hook panics"))),
            "block" => client.on_lock(|_| std::thread::sleep(Duration::MAX)),
            _ => {}
        }
        Ok(client)
    }
}

impl Handle {
    fn execute(self: &Rc<Self>, verb: &str, arguments: &[&str]) -> Result<()> {
        let (handle, name) = (self.clone(), &self.name);
        match (verb, arguments) {
            ("cancel", []) => self.cancel.cancel(),
            ("check", []) => {
                let is_held =
                    self.guard.borrow().as_ref().is_some_and(|guard| with_guard!(guard, guard => guard.is_held()));
                println!("{name} {}", if is_held { "valid" } else { "invalid" });
            }
            ("token", []) => {
                let token = match self.guard.borrow().as_ref().context("no guard")? {
                    AnyGuard::Plain(guard) => guard.grants()[0].token,
                    AnyGuard::Reentrant(guard) => guard.token(),
                };
                println!("{name} token {token}");
            }
            ("await-loss", []) => self.report_loss(false),
            ("release", []) => drop(spawn_local(async move { handle.release("released").await })),
            ("finish", ["return"]) if self.was_lost() => {
                // Work that stops for a loss returns early, which drops the guard.
                drop(self.guard.take());
                println!("{name} done lost");
            }
            ("finish", ["return"]) => {
                // A guard cannot see that the work has succeeded, so the application reports it.
                if let Some(AnyGuard::Plain(guard)) = self.guard.borrow_mut().as_mut() {
                    guard.set_exit_status(0);
                }
                spawn_local(async move { handle.release("done").await });
            }
            ("finish", ["throw"]) => {
                let guard = self.guard.take();
                let _panic = catch_unwind(AssertUnwindSafe(move || {
                    let _guard = guard;
                    resume_unwind(Box::new("the work panics"))
                }));
                println!("{name} done threw");
            }
            ("background", []) => {
                with_guard!(self.guard.take().context("no guard")?, guard => guard.release_in_background());
                println!("{name} returned");
            }
            _ => bail!("unknown command {verb:?}"),
        }
        Ok(())
    }

    async fn hold(self: &Rc<Self>, client: Client, request: Request, is_work: bool) -> Result<(), Error> {
        match Box::pin(request.acquire(&client)).await? {
            TryAcquire::Busy(held) => println!("{} busy {}", self.name, describe_busy(&held)),
            TryAcquire::Acquired(guard) => {
                let (token, slots) = match &guard {
                    AnyGuard::Plain(guard) => (guard.grants()[0].token, guard.slots_of(&guard.grants()[0].name)),
                    AnyGuard::Reentrant(guard) => (guard.token(), &[][..]),
                };
                let slots: Vec<_> = slots.iter().map(u32::to_string).collect();
                self.guard.replace(Some(guard));
                println!("{} held {token} {}", self.name, slots.join(" "));
                self.report_loss(is_work);
            }
        }
        Ok(())
    }

    fn loss(&self) -> Option<Loss> {
        with_guard!(self.guard.borrow().as_ref()?, guard => guard.loss())
    }

    fn was_lost(&self) -> bool {
        self.loss().is_some_and(|loss| loss != Loss::Closed)
    }

    /// Reports the loss of the lock when it occurs, unless the guard is gone by then.
    fn report_loss(self: &Rc<Self>, is_work: bool) {
        let lost = self.guard.borrow().as_ref().map(|guard| with_guard!(guard, guard => guard.cancellation_token()));
        let (handle, Some(lost)) = (self.clone(), lost) else { return };
        spawn_local(async move {
            lost.cancelled().await;
            match handle.loss() {
                Some(Loss::Closed) if is_work => println!("{} stopping", handle.name),
                Some(loss) => println!("{} lost {loss}", handle.name),
                None => {}
            }
        });
    }

    async fn release(&self, event: &str) {
        let releasing = async {
            let was_lost = self.was_lost();
            let released = match self.guard.take() {
                Some(AnyGuard::Plain(guard)) => guard.release().await.map(|all| all.iter().all(|lock| lock.released)),
                Some(AnyGuard::Reentrant(guard)) => {
                    guard.release().await.map(|last| last.is_none_or(|lock| lock.released))
                }
                None => Ok(true),
            };
            match released {
                Ok(true) if !was_lost => "ok",
                Err(_) if !was_lost => "unconfirmed",
                _ => "lost",
            }
        };
        let result = self.released.get_or_init(|| releasing).await;
        println!("{} {event} {result}", self.name);
    }
}

impl Request {
    fn parse(locks: &str, ttl_ms: &str, wait: &str, options: &[&str]) -> Result<Self> {
        let parse_lock = |lock: &str| {
            Ok(match lock.split_once(':') {
                None => LockSpec::exclusive(decode(lock)?),
                Some((name, "shared")) => LockSpec::shared(decode(name)?),
                Some((name, mode)) => {
                    let (permits, limit) = mode.split_once('/').context("unknown mode")?;
                    LockSpec::permits(decode(name)?, permits.parse()?, limit.parse()?)
                }
            })
        };
        let parse_option = |option: &&str| {
            let (name, value) = option.split_once('=').context("an option has no value")?;
            Ok((name.to_owned(), decode(value)?))
        };
        Ok(Self {
            locks: locks.split(',').map(parse_lock).collect::<Result<_>>()?,
            ttl: Duration::from_millis(ttl_ms.parse()?),
            wait: match wait {
                "forever" => Wait::Forever,
                "0" => Wait::Try,
                "longest" => Wait::For(Duration::MAX),
                ms => Wait::For(Duration::from_millis(ms.parse()?)),
            },
            options: options.iter().map(parse_option).collect::<Result<_>>()?,
        })
    }

    async fn acquire(self, client: &Client) -> Result<TryAcquire<AnyGuard>, Error> {
        let Self { locks, ttl, wait, options } = self;
        if let Some(task) = options.get("task") {
            let (lock, actor) = (client.reentrant(&locks[0].name), client.actor(task));
            return Ok(acquire!(lock, wait, &actor).map(AnyGuard::Reentrant));
        }
        let text = |name| options.get(name).cloned().unwrap_or_default();
        let duration = |name| Duration::from_millis(text(name).parse().unwrap_or_default());
        let builder = client.locks(locks).value(text("value")).metadata(text("metadata"));
        let builder = builder.min_hold(duration("min_hold")).lock_delay(duration("lock_delay"));
        let builder = builder.priority(text("priority").parse().unwrap_or_default());
        let outcome = match options.get("actor") {
            Some(actor) => acquire!(builder.actor(client.actor(actor)), wait),
            None if ttl.is_zero() => acquire!(builder, wait),
            None => acquire!(builder.own_lease().ttl(ttl).max_hold(duration("max_hold")), wait),
        };
        Ok(outcome.map(AnyGuard::Plain))
    }
}

async fn watch(client: &Client, handle: &str, target: WatchTarget) -> Result<(), Error> {
    let mut events = client.watch(target);
    while let Some(item) = events.next().await {
        match item? {
            WatchItem::Started { .. } => println!("{handle} started"),
            WatchItem::Gap { .. } => println!("{handle} gap"),
            WatchItem::Event(event) => {
                let kind = event.r#type().as_str_name().trim_start_matches("EVENT_TYPE_").to_lowercase();
                println!("{handle} event {kind} {} {}", event.name, event.token);
            }
            WatchItem::Progress(_) => {}
        }
    }
    Ok(())
}

async fn watch_leader(client: &Client, handle: &str, lock: String) -> Result<(), Error> {
    let (mut leaders, mut has_started) = (client.election(lock).watch_leader(), false);
    while let Some(leader) = leaders.next().await.transpose()? {
        if !std::mem::replace(&mut has_started, true) {
            println!("{handle} started");
        }
        match leader {
            Some(leader) => println!("{handle} leader {} {}", leader.token, String::from_utf8_lossy(&leader.value)),
            None => println!("{handle} leader none"),
        }
    }
    Ok(())
}

fn error_kind(error: &Error) -> &'static str {
    match error {
        Error::Unavailable { .. } | Error::FateUnknown { .. } => "unavailable",
        Error::Refused { .. } | Error::InvalidArgument { .. } => "rejected",
        Error::Deadlock(_) => "deadlock",
        Error::Closed | Error::SessionLost { loss: Loss::Closed } => "closed",
        Error::NotHeld { .. } | Error::SessionLost { .. } => "lost",
        _ => "error",
    }
}

/// The client returns data instead of a message. A timed-out wait has none.
fn describe_busy(held: &BusyInfo) -> String {
    match held.holders.first() {
        Some(holder) => format!("held by {}", holder.owner),
        None if held.name.is_empty() => "timed out".to_owned(),
        None if held.waiters > 0 || !held.delay_left.is_zero() => "queued for or delayed".to_owned(),
        None => "reserved".to_owned(),
    }
}

fn describe_lock(lock: &LockInfo) -> Value {
    let holders = lock.holders.iter().map(|holder| {
        json!({
            "owner": holder.owner,
            "token": holder.token.to_string(),
            "mode": holder.mode().as_str_name().trim_start_matches("MODE_").to_lowercase(),
            "slot": holder.slot,
            "slots": holder.slots,
            "value": String::from_utf8_lossy(&holder.value),
            "metadata": holder.metadata,
        })
    });
    let reservations = lock
        .reservations
        .iter()
        .map(|one| json!({"token": one.token.to_string(), "slot": one.slot, "slots": one.slots}));
    let (holders, reservations): (Value, Value) = (holders.collect(), reservations.collect());
    json!({"holders": holders, "reservations": reservations, "waiters": lock.waiter_count, "is_free": lock.is_free()})
}

/// The harness percent-encodes only ASCII characters.
fn decode(text: &str) -> Result<String> {
    let mut parts = text.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (hex, rest) = part.split_at_checked(2).context("truncated percent-encoding")?;
        decoded.push(u8::from_str_radix(hex, 16)?.into());
        decoded.push_str(rest);
    }
    Ok(decoded)
}
