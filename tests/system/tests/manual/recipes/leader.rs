//! Tests the leader election recipe.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{DevNode, programs};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};
use leasehold_testkit::third_party::tools::{self, Launcher};
use rustix::process::{Pid, Signal, kill_process};

use super::host::{Host, describe_output, wait_for_first_to_print, wait_for_waiters};
use super::page::{LEADER_HEADING, Recipe};

const LOCK_NAME: &str = "report";
const LEADER_MESSAGE: &str = "leading under token ";
/// The storage address used by the TypeScript program.
const STORAGE_ADDRESS: &str = "127.0.0.1:8000";

/// The storage that the replicas write to.
trait FencedStorage {
    /// Returns the fencing token of the last accepted write.
    fn last_token(&self) -> Option<u64>;
    /// Writes with the given fencing token, as a leader would.
    fn write(&self, token: u64) -> Result<()>;
    /// Returns whether an open transaction blocks all other writers.
    fn is_blocked(&self) -> bool {
        false
    }
}

/// Waits until the lock's holder has written with a token greater than `before`, and returns that token.
async fn wait_for_leader_write(dev: &DevNode, storage: &impl FencedStorage, before: u64) -> Result<u64> {
    let check = || async {
        storage.last_token().filter(|token| *token > before && dev.holder_token(LOCK_NAME) == Some(*token))
    };
    let condition = format!("a leader writes with a token above {before}");
    let outcome = eventually(CLUSTER_TIMEOUT, &condition, check).await;
    outcome.with_context(|| format!("the storage's last token is {:?}", storage.last_token()))
}

/// Returns the state of the lock and the output of the replicas, for an error message.
fn describe_election(dev: &DevNode, replicas: &[Host]) -> String {
    let lock = match dev.get_lock(LOCK_NAME) {
        Ok(lock) => format!("the lock is {lock}"),
        Err(error) => format!("cannot read the lock: {error:#}"),
    };
    format!("{lock}\n{}", describe_output(replicas))
}

/// Returns the replica that leads with `token`.
async fn find_leader(replicas: &[Host], token: u64) -> Result<&Host> {
    Ok(&replicas[wait_for_first_to_print(replicas, &format!("{LEADER_MESSAGE}{token}")).await?])
}

/// Pauses the leader and resumes it after another replica has taken over. Then writes with a higher token, as a future
/// leader would, and waits for a leader to write again. Returns that leader's token.
async fn exercise_failover(dev: &DevNode, replicas: &[Host], storage: &impl FencedStorage) -> Result<u64> {
    let first = wait_for_leader_write(dev, storage, 0).await?;
    wait_for_waiters(dev, LOCK_NAME, replicas.len() as u64 - 1).await?;
    let paused = find_leader(replicas, first).await?;
    let pause = || async {
        paused.signal(Signal::STOP).ok()?;
        if storage.is_blocked() { paused.signal(Signal::CONT).ok().and(None) } else { Some(()) }
    };
    eventually(CLUSTER_TIMEOUT, "the leader is paused between two writes", pause).await?;
    let second = wait_for_leader_write(dev, storage, first).await?;
    paused.signal(Signal::CONT)?;
    paused.wait_for_output("no longer the leader: ").await?;
    ensure!(storage.last_token() == Some(second), "the paused leader wrote");
    storage.write(second + 1)?;
    wait_for_leader_write(dev, storage, second).await
}

/// Starts the replicas, using `make_command` to set up the program in each home directory. They start while the node is
/// paused and must survive that outage.
async fn start_replicas(
    dev: &DevNode,
    dir: &Path,
    make_command: impl Fn(&Path) -> Result<Option<Command>>,
) -> Result<Option<Vec<Host>>> {
    let node = Pid::from_raw(dev.pid().cast_signed()).context("a process")?;
    kill_process(node, Signal::STOP)?;
    let mut replicas = Vec::new();
    for name in ["anna", "ben", "carla"] {
        let Some(program) = make_command(&dir.join(name))? else { return Ok(None) };
        replicas.push(Host::start(name, dir, dev, program)?);
    }
    for replica in &replicas {
        replica.wait_for_output("cannot lead yet: ").await?;
    }
    kill_process(node, Signal::CONT)?;
    Ok(Some(replicas))
}

/// The Python program's SQLite database, in the given directory.
struct Database<'a>(&'a Path);

impl Database<'_> {
    /// Executes SQL statements and returns the highest token that the fence has seen, or 0.
    fn execute(&self, statements: &str) -> Result<u64> {
        let program = "import sqlite3, sys
database = sqlite3.connect('report.db')
database.executescript(sys.argv[1])
print(*database.execute('SELECT coalesce(max(token), 0) FROM leasehold_fences').fetchone())";
        let mut python = tools::find_python(&["sqlite3"])?.context("a Python")?.command();
        let output = python.args(["-c", program, statements]).current_dir(self.0).output()?;
        ensure!(output.status.success(), "{statements}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().parse()?)
    }
}

impl FencedStorage for Database<'_> {
    fn last_token(&self) -> Option<u64> {
        self.execute("").ok()
    }

    fn write(&self, token: u64) -> Result<()> {
        self.execute(&format!("INSERT INTO leasehold_fence VALUES ('{LOCK_NAME}', {token})")).map(drop)
    }

    fn is_blocked(&self) -> bool {
        self.execute("PRAGMA busy_timeout = 0; BEGIN EXCLUSIVE; ROLLBACK").is_err()
    }
}

/// The storage service for the TypeScript program. It prints the outcome of each write.
struct StorageService {
    host: Host,
    address: String,
}

impl StorageService {
    async fn start(dev: &DevNode, dir: &Path, node: &Launcher) -> Result<Self> {
        let mut program = node.command();
        program.arg(tools::programs_dir().join("hold/storage.mjs"));
        let host = Host::start("storage", dir, dev, program)?;
        host.wait_for_output("\n").await?;
        let address = host.output().lines().next().context("no address")?.to_owned();
        Ok(Self { host, address })
    }
}

impl FencedStorage for StorageService {
    fn last_token(&self) -> Option<u64> {
        self.host.output().lines().rev().find_map(|line| line.strip_prefix("written under ")?.parse().ok())
    }

    fn write(&self, token: u64) -> Result<()> {
        let mut connection = TcpStream::connect(&self.address)?;
        let request = format!(
            "PUT / HTTP/1.1\r\nHost: a\r\nFencing-Token: {token}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
        connection.write_all(request.as_bytes())?;
        let mut response = String::new();
        connection.read_to_string(&mut response)?;
        ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
        Ok(())
    }
}

/// Returns the recipe's SQL, Python and TypeScript blocks.
fn recipe_blocks() -> Result<[String; 3]> {
    let mut recipe = Recipe::read(LEADER_HEADING)?;
    let mut reference = Recipe::read_from("reference/clients.md", LEADER_HEADING)?;
    Ok([recipe.next_block("sql")?, recipe.next_block("python")?, reference.next_block("ts")?])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_recipe_elects_one_leader_and_rejects_stale_writes() -> Result<()> {
    let [table, program, _] = recipe_blocks()?;
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let database = Database(dir.path());
    let make_command = |home: &Path| {
        let program = programs::python_command(&program, &["sqlite3"], home)?;
        symlink("../report.db", home.join("report.db"))?;
        Ok(program)
    };
    if tools::find_python(&["sqlite3"])?.is_none() {
        return Ok(());
    }
    database.execute(&(table + include_str!("../../../../../deploy/fence/sqlite.sql")))?;
    let Some(replicas) = start_replicas(&dev, dir.path(), make_command).await? else { return Ok(()) };
    let failovers = async {
        let last = exercise_failover(&dev, &replicas, &database).await?;
        find_leader(&replicas, last).await?.signal(Signal::KILL)?;
        wait_for_leader_write(&dev, &database, last).await
    };
    failovers.await.with_context(|| describe_election(&dev, &replicas))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typescript_recipe_elects_one_leader_and_rejects_stale_writes() -> Result<()> {
    let [.., program] = recipe_blocks()?;
    let Some(node) = tools::find_typescript()? else { return Ok(()) };
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let service = StorageService::start(&dev, dir.path(), &node).await?;
    let program = program.replace(STORAGE_ADDRESS, &service.address);
    let Some(replicas) = start_replicas(&dev, dir.path(), |home| programs::typescript_command(&program, home)).await?
    else {
        return Ok(());
    };
    exercise_failover(&dev, &replicas, &service).await.with_context(|| describe_election(&dev, &replicas))?;
    Ok(())
}
