//! A single node: its process, data directory, ports and output.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use leasehold_local_cluster::LocalNode;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::archive::SharedArchive;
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
    process: LocalNode,
    /// The flags that all nodes of the cluster have.
    cluster_flags: Vec<OsString>,
    is_paused: bool,
    /// See [`Node::add_startup_failpoint`].
    startup_failpoints: Vec<(String, String)>,
    extra_args: Vec<String>,
    waits_for_init: bool,
    /// Receives the log before a start or a wipe can remove any of it.
    archive: Option<SharedArchive>,
    /// The dedicated disk that holds the data directory, if any. Dropped after the process is killed.
    disk: Option<Disk>,
}

impl Node {
    pub(super) fn new(process: LocalNode) -> Self {
        Self {
            cluster_flags: process.flags.clone(),
            process,
            is_paused: false,
            startup_failpoints: Vec::new(),
            extra_args: Vec::new(),
            waits_for_init: false,
            archive: None,
            disk: None,
        }
    }

    /// Creates another node with the same binary, settings and parent directory.
    pub(super) fn new_peer(&self, id: u64) -> Result<Self> {
        let dir = self.process.log_path.parent().context("its log is in a directory")?;
        let mut process = LocalNode::new(id, &self.process.program, dir, None, false)?;
        process.flags.clone_from(&self.cluster_flags);
        Ok(Self { archive: self.archive.clone(), ..Self::new(process) })
    }

    pub(super) fn set_archive(&mut self, archive: SharedArchive) {
        self.archive = Some(archive);
    }

    pub(super) fn archive_log(&self) {
        if let Some(archive) = &self.archive {
            archive.add(self.data_dir());
        }
    }

    /// Assigns a new peer port, effective from the next start.
    pub(super) fn change_peer_port(&mut self) -> Result<()> {
        self.process.addresses.peer = self.process.reserve_address()?;
        Ok(())
    }

    /// Assigns a new client port, effective from the next start.
    pub(super) fn change_client_port(&mut self) -> Result<()> {
        self.process.addresses.client = self.process.reserve_address()?;
        Ok(())
    }

    /// Sets the peer list, effective from the next start.
    pub(super) fn set_peers(&mut self, peers: &str) {
        peers.clone_into(&mut self.process.peers);
    }

    pub(super) fn binary(&self) -> &Path {
        &self.process.program
    }

    /// Sets the server binary, effective from the next start.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.process.program);
    }

    /// Sets extra command-line arguments, effective from the next start.
    pub fn set_extra_args(&mut self, args: &[&str]) {
        self.extra_args = args.iter().map(ToString::to_string).collect();
    }

    /// Makes the node wait for `cluster init` whenever it is empty, effective from the next start.
    pub fn disable_bootstrap(&mut self) {
        self.waits_for_init = true;
    }

    /// Places the data directory on `disk`. Must be called before the first start.
    pub(super) fn attach_disk(&mut self, disk: Disk) {
        self.process.data_dir = disk.path().join("data");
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
        self.process.id
    }

    #[must_use]
    pub fn client_address(&self) -> String {
        self.process.addresses.client.clone()
    }

    #[must_use]
    pub fn peer_address(&self) -> String {
        self.process.addresses.peer.clone()
    }

    #[must_use]
    pub fn http_address(&self) -> String {
        self.process.addresses.http.clone()
    }

    /// Returns the address of the Redis listener.
    ///
    /// # Panics
    ///
    /// Panics if the cluster was started without the Redis API.
    #[must_use]
    pub fn redis_address(&self) -> String {
        self.process.addresses.redis.clone().expect("ClusterOptions.redis must be set")
    }

    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.process.data_dir
    }

    /// Returns the process id, or `None` if the node is not running.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.pid()
    }

    /// Returns whether the process is running and not paused by SIGSTOP.
    #[must_use]
    pub fn is_responsive(&self) -> bool {
        self.pid().is_some() && !self.is_paused
    }

    pub fn start(&mut self) -> Result<()> {
        ensure!(self.pid().is_none(), "node {} is already running", self.id());
        self.archive_log();
        self.process.flags = self.cluster_flags.iter().cloned().chain(self.extra_args.iter().map(Into::into)).collect();
        self.process.flags.extend(self.waits_for_init.then(|| "--bootstrap=false".into()));
        let failpoints: Vec<_> =
            self.startup_failpoints.iter().map(|(name, action)| format!("{name}={action}")).collect();
        self.process.variables =
            Vec::from_iter((!failpoints.is_empty()).then(|| (FAILPOINTS_ENV_VAR, failpoints.join(";"))));
        self.is_paused = false;
        self.process.start().with_context(|| format!("cannot start {}", self.process.program.display()))
    }

    /// Sends SIGKILL without waiting for the process to exit.
    pub(super) fn send_sigkill(&self) {
        self.process.signal(Signal::KILL);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) -> Result<()> {
        self.process.kill();
        self.is_paused = false;
        Ok(())
    }

    /// Sends SIGTERM and waits for a graceful shutdown. On timeout, kills the process and returns an error.
    pub fn terminate(&mut self) -> Result<()> {
        terminate(&mut self.process, SHUTDOWN_TIMEOUT).map(drop)
    }

    /// Sends SIGSTOP and waits until all threads have stopped. On a busy machine, they keep running until the thread
    /// that handles the signal is scheduled.
    pub fn pause(&mut self) -> Result<()> {
        let pid = self.pid().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let pid = pid.with_context(|| format!("node {} is not running", self.id()))?;
        self.process.signal(Signal::STOP);
        // `NOWAIT` leaves an exit status for `LocalNode` to collect.
        waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
        self.is_paused = true;
        Ok(())
    }

    /// Sends SIGCONT if the process is paused.
    pub fn resume(&mut self) {
        if std::mem::take(&mut self.is_paused) {
            self.process.signal(Signal::CONT);
        }
    }

    /// Removes the data directory. The node must not be running.
    pub fn wipe(&mut self) -> Result<()> {
        ensure!(self.pid().is_none(), "node {} is running", self.id());
        self.archive_log();
        Ok(fs::remove_dir_all(&self.process.data_dir)?)
    }

    /// Returns the exit status if the process has exited on its own.
    pub fn poll_exit(&mut self) -> Option<ExitStatus> {
        self.process.poll_exit()
    }

    /// Returns everything that the node has written to its log.
    #[must_use]
    pub fn log_text(&self) -> String {
        self.process.log_text()
    }

    /// Returns the last lines of [`Node::log_text`].
    #[must_use]
    pub fn log_tail(&self) -> String {
        last_lines(&self.log_text(), LOG_TAIL_LINES)
    }

    /// Reads the Raft log with `leasehold debug log`. The node must not be running.
    pub fn dump_log(&self) -> Result<NodeLog> {
        self.dump_log_deduplicated(&[])
    }

    /// Like `dump_log`, but shares identical entries with `others` to save memory.
    pub fn dump_log_deduplicated(&self, others: &[NodeLog]) -> Result<NodeLog> {
        ensure!(self.pid().is_none(), "node {} is running", self.id());
        let LocalNode { program, id, data_dir, log_path, .. } = &self.process;
        dump_raft_log(program, *id, data_dir, &log_path.with_extension("dump"), others)
    }
}

/// Sends SIGTERM, and returns the exit status, or `None` if the node was not running. After `timeout`, kills the node and
/// returns an error.
pub fn terminate(node: &mut LocalNode, timeout: Duration) -> Result<Option<ExitStatus>> {
    node.signal(Signal::TERM);
    let start = Moment::now();
    while node.pid().is_some() {
        if let Some(status) = node.poll_exit() {
            return Ok(Some(status));
        }
        if start.elapsed() > timeout {
            node.kill();
            let log = last_lines(&node.log_text(), LOG_TAIL_LINES);
            bail!("node {} did not end within {timeout:?} of SIGTERM\n{log}", node.id);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(None)
}

/// Runs `leasehold debug log` on the data directory of a stopped node, saves the output to `path` and parses it.
pub fn dump_raft_log(binary: &Path, id: u64, data: &Path, path: &Path, others: &[NodeLog]) -> Result<NodeLog> {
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

pub fn send_signal(child: &Child, signal: Signal) -> Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("a child has a pid")?;
    Ok(kill_process(pid, signal)?)
}
