//! A single node: its process, data directory, ports and output.

use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::ports::free_port;
use crate::clock::Moment;
use crate::disk::Disk;
use crate::dump::NodeLog;
use crate::failpoints::{FAILPOINTS_ENV_VAR, FailpointClient};

/// How long a graceful shutdown may take.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
const LOG_TAIL_LINES: usize = 40;

/// One node of a [`Cluster`](super::Cluster).
#[derive(Debug)]
pub struct Node {
    id: u64,
    binary: PathBuf,
    data_dir: PathBuf,
    log_path: PathBuf,
    config_path: Option<PathBuf>,
    peers: String,
    client_port: u16,
    peer_port: u16,
    http_port: u16,
    redis_port: Option<u16>,
    child: Option<Child>,
    is_paused: bool,
    /// See [`Node::add_startup_failpoint`].
    startup_failpoints: Vec<(String, String)>,
    extra_args: Vec<String>,
    /// The dedicated disk that holds the data directory, if any. Dropped after the process is killed.
    disk: Option<Disk>,
}

impl Node {
    pub(super) fn new(
        binary: &Path,
        dir: &Path,
        id: u64,
        peer_port: u16,
        peers: &str,
        config_path: Option<PathBuf>,
    ) -> Result<Self> {
        Ok(Self {
            id,
            binary: binary.to_owned(),
            data_dir: dir.join(format!("node-{id}")),
            log_path: dir.join(format!("node-{id}.log")),
            config_path,
            peers: peers.to_owned(),
            client_port: free_port()?,
            peer_port,
            http_port: free_port()?,
            redis_port: None,
            child: None,
            is_paused: false,
            startup_failpoints: Vec::new(),
            extra_args: Vec::new(),
            disk: None,
        })
    }

    /// Creates another node with the same binary, settings and parent directory.
    pub(super) fn new_peer(&self, id: u64) -> Result<Self> {
        let dir = self.log_path.parent().context("its log is in a folder")?;
        Self::new(&self.binary, dir, id, free_port()?, &self.peers, self.config_path.clone())
    }

    /// Assigns a new peer port, effective from the next start.
    pub(super) fn change_peer_port(&mut self) -> Result<()> {
        self.peer_port = free_port()?;
        Ok(())
    }

    /// Assigns a new client port, effective from the next start.
    pub(super) fn change_client_port(&mut self) -> Result<()> {
        self.client_port = free_port()?;
        Ok(())
    }

    /// Sets the peer list, effective from the next start.
    pub(super) fn set_peers(&mut self, peers: &str) {
        peers.clone_into(&mut self.peers);
    }

    /// Sets the server binary, effective from the next start.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Sets extra command-line arguments, effective from the next start.
    pub fn set_extra_args(&mut self, args: &[&str]) {
        self.extra_args = args.iter().map(ToString::to_string).collect();
    }

    /// Places the data directory on `disk`. Must be called before the first start.
    pub(super) fn attach_disk(&mut self, disk: Disk) {
        self.data_dir = disk.path().join("data");
        self.disk = Some(disk);
    }

    /// Returns the disk that holds the data directory.
    ///
    /// # Panics
    ///
    /// Panics if the cluster was started without disks.
    pub fn disk_mut(&mut self) -> &mut Disk {
        self.disk.as_mut().expect("ClusterOptions.disk_bytes must be set")
    }

    /// Returns a client for the node's failpoints. The cluster must use the binary built with failpoints.
    #[must_use]
    pub fn failpoints(&self) -> FailpointClient {
        FailpointClient::new(self.http_address())
    }

    /// Enables a failpoint at startup, effective from the next start. See [`FailpointClient::set`].
    pub fn add_startup_failpoint(&mut self, name: &str, action: &str) {
        self.startup_failpoints.push((name.to_owned(), action.to_owned()));
    }

    pub fn clear_startup_failpoints(&mut self) {
        self.startup_failpoints.clear();
    }

    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    #[must_use]
    pub fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    #[must_use]
    pub fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.peer_port)
    }

    #[must_use]
    pub fn http_address(&self) -> String {
        format!("127.0.0.1:{}", self.http_port)
    }

    /// Enables the Redis API, effective from the next start.
    pub(super) fn enable_redis(&mut self) -> Result<()> {
        self.redis_port = Some(free_port()?);
        Ok(())
    }

    /// Returns the address of the Redis listener.
    ///
    /// # Panics
    ///
    /// Panics if the cluster was started without the Redis API.
    #[must_use]
    pub fn redis_address(&self) -> String {
        format!("127.0.0.1:{}", self.redis_port.expect("ClusterOptions.redis must be set"))
    }

    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the process id, or `None` if the node is not running.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns whether the process is running and not paused by SIGSTOP.
    #[must_use]
    pub fn is_responsive(&self) -> bool {
        self.child.is_some() && !self.is_paused
    }

    pub fn start(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "node {} runs already", self.id);
        let output = OpenOptions::new().create(true).append(true).open(&self.log_path)?;
        let mut command = Command::new(&self.binary);
        command.arg("serve").args(["--node-id", &self.id.to_string()]);
        if let Some(config) = &self.config_path {
            command.arg("--config").arg(config);
        }
        command.arg("--data-dir").arg(&self.data_dir);
        command.args(["--listen", &self.client_address(), "--peer-listen", &self.peer_address()]);
        command.args(["--http-listen", &self.http_address(), "--peers", &self.peers, "--bootstrap"]);
        command.args(&self.extra_args);
        if self.redis_port.is_some() {
            command.args(["--redis-listen", &self.redis_address()]);
        }
        if !self.startup_failpoints.is_empty() {
            let startup_failpoints: Vec<String> =
                self.startup_failpoints.iter().map(|(name, action)| format!("{name}={action}")).collect();
            command.env(FAILPOINTS_ENV_VAR, startup_failpoints.join(";"));
        }
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        self.child = Some(command.spawn().with_context(|| format!("{} does not start", self.binary.display()))?);
        self.is_paused = false;
        Ok(())
    }

    /// Sends SIGKILL without waiting for the process to exit.
    pub(super) fn send_sigkill(&mut self) -> Result<()> {
        self.child.as_mut().map_or(Ok(()), Child::kill).context("it cannot be killed")
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        self.is_paused = false;
        Ok(())
    }

    /// Sends SIGTERM and waits for a graceful shutdown. On timeout, kills the process and returns an error.
    pub fn terminate(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        send_signal(&child, Signal::TERM)?;
        let start = Moment::now();
        while child.try_wait()?.is_none() {
            if start.elapsed() > SHUTDOWN_TIMEOUT {
                child.kill()?;
                child.wait()?;
                bail!("node {} did not end within {SHUTDOWN_TIMEOUT:?} of SIGTERM\n{}", self.id, self.log_tail());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// Sends SIGSTOP and waits until all threads have stopped. On a busy machine, they keep running until the thread
    /// that handles the signal is scheduled.
    pub fn pause(&mut self) -> Result<()> {
        let child = self.child.as_ref().with_context(|| format!("node {} does not run", self.id))?;
        send_signal(child, Signal::STOP)?;
        // `NOWAIT` leaves an exit status for `Child` to collect.
        let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(child)), changes)?;
        self.is_paused = true;
        Ok(())
    }

    /// Sends SIGCONT if the process is paused.
    pub fn resume(&mut self) {
        if let Some(child) = self.child.as_ref().filter(|_| self.is_paused) {
            // Signaling fails harmlessly if the process has already exited.
            let _ = send_signal(child, Signal::CONT);
        }
        self.is_paused = false;
    }

    /// Removes the data directory. The node must not be running.
    pub fn wipe(&mut self) -> Result<()> {
        ensure!(self.child.is_none(), "node {} runs", self.id);
        Ok(fs::remove_dir_all(&self.data_dir)?)
    }

    /// Returns the exit status if the process has exited on its own.
    pub fn poll_exit(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        self.child = None;
        Some(status)
    }

    /// Returns everything that the node has written to stdout and stderr.
    #[must_use]
    pub fn log_text(&self) -> String {
        fs::read(&self.log_path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// Returns the last lines of [`Node::log_text`].
    #[must_use]
    pub fn log_tail(&self) -> String {
        last_lines(&self.log_text(), LOG_TAIL_LINES)
    }

    pub(super) fn has_port_conflict(&self) -> bool {
        self.log_text().to_lowercase().contains("address already in use")
    }

    /// Reads the Raft log with `leasehold debug log`. The node must not be running.
    pub fn dump_log(&self) -> Result<NodeLog> {
        self.dump_log_deduplicated(&[])
    }

    /// Like `dump_log`, but shares identical entries with `others` to save memory.
    pub fn dump_log_deduplicated(&self, others: &[NodeLog]) -> Result<NodeLog> {
        ensure!(self.child.is_none(), "node {} runs", self.id);
        dump_raft_log(&self.binary, self.id, &self.data_dir, &self.log_path.with_extension("dump"), others)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // There is no way to recover if the kill fails.
        let _ = self.kill();
    }
}

/// Runs `leasehold debug log` on the data directory of a stopped node, saves the output to `path` and parses it.
pub(crate) fn dump_raft_log(binary: &Path, id: u64, data: &Path, path: &Path, others: &[NodeLog]) -> Result<NodeLog> {
    let mut command = Command::new(binary);
    command.args(["debug", "log", "--data-dir"]).arg(data);
    let output = command.stdin(Stdio::null()).stdout(File::create(path)?).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`debug log` of node {id}: {}: {stderr}", output.status);
    Ok(NodeLog::read_deduplicated(id, std::io::BufReader::new(File::open(path)?), others)?)
}

#[must_use]
pub fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

pub(crate) fn send_signal(child: &Child, signal: Signal) -> Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("a child has a pid")?;
    Ok(kill_process(pid, signal)?)
}
