//! One leader among replicas.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::tools::{self, Runner};
use leasehold_testkit::cluster::{PATIENCE, eventually};
use leasehold_tests::{Dev, programs};
use rustix::process::{Pid, Signal, kill_process};

use super::host::{Host, wait_for_waiters};
use super::page::{LEADER, Recipe};

const LOCK: &str = "report";
const LEADS: &str = "leading under token ";
/// Where the program in TypeScript has its storage.
const STORAGE: &str = "127.0.0.1:8000";

/// What the replicas write to.
trait Storage {
    /// The token of the last write that was not refused.
    fn token(&self) -> Option<u64>;
    /// Writes under a token, as a leader would.
    fn write(&self, token: u64) -> Result<()>;
}

/// Waits until the holder of the lock has written, under a token above `before`. Returns that.
async fn led(dev: &Dev, storage: &impl Storage, before: u64) -> Result<u64> {
    let look = || async { storage.token().filter(|token| *token > before && dev.token(LOCK) == Some(*token)) };
    eventually(PATIENCE, "a leader writes", look).await
}

/// The place of the replica that leads under this token.
fn leader(replicas: &[Host], token: u64) -> Result<usize> {
    let leads = |replica: &Host| replica.said().contains(&format!("{LEADS}{token}"));
    replicas.iter().position(leads).with_context(|| format!("nobody says that it leads under {token}"))
}

/// The leader is paused, and wakes up under another one. Then somebody writes who leads later. Returns the last token.
async fn lead(dev: &Dev, replicas: &[Host], storage: &impl Storage) -> Result<u64> {
    let first = led(dev, storage, 0).await?;
    wait_for_waiters(dev, LOCK, replicas.len() as u64 - 1).await?;
    let paused = &replicas[leader(replicas, first)?];
    paused.signal(Signal::STOP)?;
    let second = led(dev, storage, first).await?;
    paused.signal(Signal::CONT)?;
    paused.says("no longer the leader: ").await?;
    ensure!(storage.token() == Some(second), "who was paused has written");
    storage.write(second + 1)?;
    led(dev, storage, second).await
}

/// The replicas, each with a program that `make` puts into its home. They begin in an outage, and live on.
async fn start(dev: &Dev, folder: &Path, make: impl Fn(&Path) -> Result<Option<Command>>) -> Result<Option<Vec<Host>>> {
    let node = Pid::from_raw(dev.pid().cast_signed()).context("a process")?;
    kill_process(node, Signal::STOP)?;
    let mut replicas = Vec::new();
    for name in ["anna", "ben", "carla"] {
        let Some(program) = make(&folder.join(name))? else { return Ok(None) };
        replicas.push(Host::start(name, folder, dev, program)?);
    }
    for replica in &replicas {
        replica.says("cannot lead yet: ").await?;
    }
    kill_process(node, Signal::CONT)?;
    Ok(Some(replicas))
}

/// The database of the program in Python, in this folder.
struct Database<'a>(&'a Path);

impl Database<'_> {
    /// Runs statements, and returns the token of the table.
    fn run(&self, statements: &str) -> Result<u64> {
        let program = "import sqlite3, sys
database = sqlite3.connect('report.db')
database.executescript(sys.argv[1])
print(*database.execute('SELECT token FROM report').fetchone())";
        let mut python = tools::python(&["sqlite3"])?.context("a Python")?.command();
        let output = python.args(["-c", program, statements]).current_dir(self.0).output()?;
        ensure!(output.status.success(), "{statements}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().parse()?)
    }
}

impl Storage for Database<'_> {
    fn token(&self) -> Option<u64> {
        self.run("").ok()
    }

    fn write(&self, token: u64) -> Result<()> {
        self.run(&format!("UPDATE report SET token = {token}")).map(drop)
    }
}

/// The service behind the program in TypeScript. It tells what it does with each write.
struct Service {
    host: Host,
    address: String,
}

impl Service {
    async fn start(dev: &Dev, folder: &Path, node: &Runner) -> Result<Self> {
        let mut program = node.command();
        program.arg(tools::programs().join("hold/storage.mjs"));
        let host = Host::start("storage", folder, dev, program)?;
        host.says("\n").await?;
        let address = host.said().lines().next().context("an address")?.to_owned();
        Ok(Self { host, address })
    }
}

impl Storage for Service {
    fn token(&self) -> Option<u64> {
        self.host.said().lines().rev().find_map(|line| line.strip_prefix("written under ")?.parse().ok())
    }

    fn write(&self, token: u64) -> Result<()> {
        let mut connection = TcpStream::connect(&self.address)?;
        let request = format!(
            "PUT / HTTP/1.1\r\nHost: a\r\nFencing-Token: {token}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
        connection.write_all(request.as_bytes())?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer)?;
        ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        Ok(())
    }
}

/// The SQL and the programs of the recipe.
fn page() -> Result<[String; 3]> {
    let mut recipe = Recipe::read(LEADER)?;
    Ok([recipe.next("sql")?, recipe.next("python")?, recipe.next("ts")?])
}

/// Takes longer than 5 s: the outage, and the locks of replicas that are paused or killed run out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_replica_in_python_leads_and_late_writes_are_refused() -> Result<()> {
    let [table, program, _] = page()?;
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    let database = Database(folder.path());
    let make = |home: &Path| {
        let program = programs::python(&program, &["sqlite3"], home)?;
        symlink("../report.db", home.join("report.db"))?;
        Ok(program)
    };
    if tools::python(&["sqlite3"])?.is_none() {
        return Ok(());
    }
    database.run(&table)?;
    let Some(replicas) = start(&dev, folder.path(), make).await? else { return Ok(()) };
    let last = lead(&dev, &replicas, &database).await?;
    replicas[leader(&replicas, last)?].signal(Signal::KILL)?;
    led(&dev, &database, last).await.map(drop)
}

/// Takes longer than 5 s: the outage, and the lock of a replica that is paused runs out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_replica_in_typescript_leads_and_late_writes_are_refused() -> Result<()> {
    let [.., program] = page()?;
    let Some(node) = tools::typescript()? else { return Ok(()) };
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    let service = Service::start(&dev, folder.path(), &node).await?;
    let program = program.replace(STORAGE, &service.address);
    let Some(replicas) = start(&dev, folder.path(), |home| programs::typescript(&program, home)).await? else {
        return Ok(());
    };
    lead(&dev, &replicas, &service).await.map(drop)
}
