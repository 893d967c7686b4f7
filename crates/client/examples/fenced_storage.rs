//! Shows why a lock needs fencing tokens: a paused holder writes to storage too late.
//!
//! Two processes increment a stored counter under a lock. One is stopped (SIGSTOP) after it checks its lock and before
//! it writes. Its lease expires, and the other process acquires the lock. The first process then resumes and writes.
//! Storage that rejects tokens lower than the highest it has seen loses nothing. Storage that accepts every write loses
//! an update.
//!
//! Run it against `leasehold dev` or any cluster:
//! `LEASEHOLD_ENDPOINTS=a:7400,b:7400 cargo run -p leasehold-client --example fenced_storage`
//!
//! It exits with 0 if the fenced storage lost nothing and the other one lost an update.
#![allow(clippy::print_stdout, reason = "an example talks to its reader")]

use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Guard};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The session TTL. Short, so that the paused holder's lock expires quickly.
const TTL: Duration = Duration::from_secs(2);
/// Longer than any step takes on a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [] => tokio::time::timeout(STEP_TIMEOUT * 2, run_with_and_without_fencing()).await?,
        [role, storage, lock] if role == "--holder" => run_paused_holder(storage, lock).await,
        _ => Err("usage: fenced_storage".into()),
    }
}

async fn run_with_and_without_fencing() -> Result<()> {
    let lost_with = run_scenario(Storage::start(true).await?).await?;
    let lost_without = run_scenario(Storage::start(false).await?).await?;
    println!("updates lost: {lost_with} with fencing, {lost_without} without");
    if lost_with == 0 && lost_without > 0 { Ok(()) } else { Err("expected lost updates only without fencing".into()) }
}

/// Runs the scenario in which a paused holder writes late. Returns how many accepted increments are missing from the
/// counter.
async fn run_scenario(storage: Storage) -> Result<u64> {
    println!("Storage {} fencing:", if storage.checks_tokens { "with" } else { "without" });
    let client = connect("the other process").await?;
    // Use a unique name, so that no earlier run can still hold the lock.
    let lock = format!("example/storage-{}-{}", std::process::id(), storage.address);

    let mut holder = HolderProcess::start(&storage.address, &lock)?;
    println!("  the holder: {}", holder.expect_line("holding").await?);
    holder.pause()?;
    println!("  the holder is stopped, between checking the lock and writing");

    // Granted once the paused holder's session expires, because that process cannot renew it.
    let guard = client.lock(&lock).acquire().await?;
    let value = storage.send("read").await?.parse::<u64>()?;
    let response = storage.send(&format!("write {} {}", value + 1, guard.token())).await?;
    println!(
        "  the other process: holding under token {}, read {value}, wrote {}: {response}",
        guard.token(),
        value + 1
    );
    guard.release().await?;

    holder.resume().await?;
    println!("  the holder resumes: {}", holder.expect_line("wrote").await?);
    println!("  its guard, too late: {}", holder.expect_line("guard").await?);
    holder.wait_for_exit().await?;
    client.shutdown(Duration::from_secs(5)).await;
    let lost = storage.lost_updates();
    println!("  accepted increments missing from the counter: {lost}");
    Ok(lost)
}

async fn connect(owner: &str) -> Result<Client> {
    let options = ClientOptions { owner: owner.to_owned(), session_ttl: TTL, ..ClientOptions::from_env()? };
    Ok(Client::connect(options).await?)
}

// ---- The holder: a child process, which the parent stops ----

async fn run_paused_holder(storage: &str, lock: &str) -> Result<()> {
    let client = connect("the holder").await?;
    let guard: Guard = client.lock(lock).acquire().await?;
    let value = send_request(storage, "read").await?.parse::<u64>()?;
    // The holder checks its lock, but the result can be out of date a moment later.
    if !guard.is_held() {
        return Err("the lock was lost before the pause".into());
    }
    println!("holding under token {}, read {value}", guard.token());
    // The process is stopped here. The parent later writes a line to its stdin and resumes it.
    let mut resume_line = String::new();
    BufReader::new(tokio::io::stdin()).read_line(&mut resume_line).await?;
    let response = send_request(storage, &format!("write {} {}", value + 1, guard.token())).await?;
    println!("wrote {} under token {}: {response}", value + 1, guard.token());
    println!("guard reports a loss: {}", guard.lost().await);
    Ok(())
}

/// The parent's handle to the holder process.
struct HolderProcess {
    child: Child,
    pid: Pid,
    stdin: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl HolderProcess {
    fn start(storage: &str, lock: &str) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(["--holder", storage, lock])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).ok_or("the holder has no process id")?;
        let stdin = child.stdin.take().ok_or("the holder has no stdin")?;
        let stdout = child.stdout.take().ok_or("the holder has no stdout")?;
        Ok(Self { child, pid, stdin, lines: BufReader::new(stdout).lines() })
    }

    /// Returns the holder's next line of output, which must start with `prefix`.
    async fn expect_line(&mut self, prefix: &str) -> Result<String> {
        let line = tokio::time::timeout(STEP_TIMEOUT, self.lines.next_line()).await??.ok_or("the holder has exited")?;
        if line.starts_with(prefix) {
            Ok(line)
        } else {
            Err(format!("unexpected output from the holder: {line}").into())
        }
    }

    fn pause(&self) -> Result<()> {
        Ok(kill_process(self.pid, Signal::STOP)?)
    }

    async fn resume(&mut self) -> Result<()> {
        self.stdin.write_all(b"go on\n").await?;
        Ok(kill_process(self.pid, Signal::CONT)?)
    }

    async fn wait_for_exit(mut self) -> Result<()> {
        let status = self.child.wait().await?;
        if status.success() { Ok(()) } else { Err(format!("the holder exited with {status}").into()) }
    }
}

// ---- The storage: it is unaware of locks, but compares tokens ----

/// A counter served over TCP. It responds to `read` with the value, and to `write VALUE TOKEN` with `accepted` or
/// `rejected`.
struct Storage {
    address: String,
    checks_tokens: bool,
    counter: Arc<Mutex<Counter>>,
}

#[derive(Default)]
struct Counter {
    checks_tokens: bool,
    value: u64,
    /// The number of accepted writes. Each adds one to the value that its writer had read.
    accepted_writes: u64,
    highest_token: u64,
}

impl Storage {
    async fn start(checks_tokens: bool) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let counter = Arc::new(Mutex::new(Counter { checks_tokens, ..Counter::default() }));
        tokio::spawn(serve(listener, counter.clone()));
        Ok(Self { address, checks_tokens, counter })
    }

    async fn send(&self, request: &str) -> Result<String> {
        send_request(&self.address, request).await
    }

    fn lost_updates(&self) -> u64 {
        let counter = self.counter.lock().unwrap_or_else(PoisonError::into_inner);
        counter.accepted_writes - counter.value
    }
}

impl Counter {
    fn handle_request(&mut self, request: &str) -> String {
        let words: Vec<&str> = request.split_whitespace().collect();
        match words.as_slice() {
            ["read"] => self.value.to_string(),
            ["write", value, token] => match (value.parse(), token.parse()) {
                (Ok(value), Ok(token)) => self.write(value, token).to_owned(),
                _ => "invalid request".to_owned(),
            },
            _ => "invalid request".to_owned(),
        }
    }

    fn write(&mut self, value: u64, token: u64) -> &'static str {
        // This check is all that fencing needs: every later holder has a higher token.
        if self.checks_tokens && token < self.highest_token {
            return "rejected, the token is too old";
        }
        self.highest_token = self.highest_token.max(token);
        self.value = value;
        self.accepted_writes += 1;
        "accepted"
    }
}

async fn serve(listener: TcpListener, counter: Arc<Mutex<Counter>>) -> Result<()> {
    loop {
        let (mut connection, _) = listener.accept().await?;
        let counter = counter.clone();
        tokio::spawn(async move {
            let (reader, mut writer) = connection.split();
            let mut requests = BufReader::new(reader).lines();
            while let Ok(Some(request)) = requests.next_line().await {
                let response = counter.lock().unwrap_or_else(PoisonError::into_inner).handle_request(&request);
                if writer.write_all(format!("{response}\n").as_bytes()).await.is_err() {
                    return;
                }
            }
        });
    }
}

async fn send_request(storage: &str, request: &str) -> Result<String> {
    let mut connection = TcpStream::connect(storage).await?;
    connection.write_all(format!("{request}\n").as_bytes()).await?;
    let mut response = String::new();
    BufReader::new(connection).read_line(&mut response).await?;
    Ok(response.trim_end().to_owned())
}
