//! Starts, stops and freezes the nodes of a directory. Each operation returns once it is in effect.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use futures_util::future::join_all;
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::print_notice;
use leasehold_os as os;
use leasehold_platform::net::Dialer;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::ClusterDir;
use super::settings::{PORT_VARIABLE, Settings, port_from_env};
use crate::cluster::peer_list;
use crate::faults::node_faults;
use crate::files::{self, failure, file_failure};
use crate::node::LocalNode;
use crate::process::{NodeProcess, POLL_INTERVAL, State};
use crate::variables::LocalSecret;

/// How long a node has between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long a new process may take to listen, or a signal to take effect.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);
/// How much of its log explains the exit of a node.
const EXIT_LOG_LINES: usize = 5;

impl ClusterDir {
    /// Starts the nodes that are not running, with this process's settings.
    pub(crate) async fn up(&mut self, count: Option<u64>) -> Result<(), Failure> {
        let _lock = self.lock().await?;
        self.reload_settings()?;
        let dir = self.path.display();
        let own_count = self.node_count();
        if count.is_some_and(|count| count != own_count) {
            return Err(Failure::usage(format!(
                "{dir} already contains a cluster of {own_count} nodes; run down and remove it, or set LEASEHOLD_LOCAL_DIR"
            )));
        }
        let down = self.ids_in(State::Exited);
        let port = port_from_env()?;
        let own_port = self.settings.first_port;
        if port.is_some_and(|port| port != own_port) && down != self.ids() {
            return Err(Failure::usage(format!(
                "the cluster in {dir} runs on the ports from {own_port}; run down first, or unset {PORT_VARIABLE}"
            )));
        }
        self.settings.set_first_port(port)?;
        if down.is_empty() {
            let mut requested = self.settings.clone();
            requested.apply_env_variables()?;
            if requested != self.settings {
                print_notice("all nodes keep their settings; to apply this terminal's, run: cluster.sh restart NODES");
            }
        } else {
            self.apply_env_variables()?;
            self.start(&down).await?;
        }
        self.record("up", &down)
    }

    /// Stops these nodes if they are running, and starts them with this process's settings.
    pub(crate) async fn restart(&mut self, ids: &[u64]) -> Result<(), Failure> {
        let _lock = self.lock().await?;
        self.reload_settings()?;
        self.apply_env_variables()?;
        self.record("restart", &self.ids_not_in(State::Exited, ids))?;
        self.terminate(ids).await?;
        self.start(ids).await?;
        self.record("up", ids)
    }

    /// Resumes the frozen nodes, and starts those that are down.
    pub(super) async fn revive(&self) -> Result<(), Failure> {
        let frozen = self.ids_in(State::Frozen);
        if !frozen.is_empty() {
            self.resume(&frozen).await?;
        }
        let _lock = self.lock().await?;
        // A verb may have changed the settings since this directory was opened.
        let current = Self::open(&self.path)?;
        let down = self.ids_in(State::Exited);
        if down.is_empty() {
            return Ok(());
        }
        current.start(&down).await?;
        self.record("up", &down)
    }

    pub(crate) async fn down(&self) -> Result<(), Failure> {
        let _lock = self.lock().await?;
        let alive = self.ids_not_in(State::Exited, &self.ids());
        self.terminate(&self.ids()).await?;
        self.record("down", &alive)
    }

    pub(crate) async fn kill(&self, ids: &[u64]) -> Result<(), Failure> {
        let _lock = self.lock().await?;
        self.running(ids)?;
        self.crash(ids).await?;
        self.record("kill", ids)
    }

    pub(crate) async fn wipe(&self, ids: &[u64]) -> Result<(), Failure> {
        let _lock = self.lock().await?;
        let has_anything_to_lose = |id: &u64| self.state(*id) != State::Exited || self.node_path(*id, "").exists();
        let affected: Vec<_> = ids.iter().copied().filter(has_anything_to_lose).collect();
        self.crash(ids).await?;
        for dir in ids.iter().map(|id| self.node_path(*id, "")).filter(|dir| dir.exists()) {
            fs::remove_dir_all(&dir).map_err(|error| file_failure(&dir, &error))?;
        }
        self.record("wipe", &affected)
    }

    pub(crate) async fn freeze(&self, ids: &[u64]) -> Result<(), Failure> {
        let _lock = self.lock().await?;
        let affected = self.ids_not_in(State::Frozen, ids);
        signal_all(&self.running(ids)?, Signal::STOP, State::Frozen).await?;
        self.record("stop", &affected)
    }

    pub(crate) async fn resume(&self, ids: &[u64]) -> Result<(), Failure> {
        let _lock = self.lock().await?;
        let affected = self.ids_not_in(State::Running, ids);
        signal_all(&self.running(ids)?, Signal::CONT, State::Running).await?;
        self.record("cont", &affected)
    }

    pub(crate) fn state(&self, id: u64) -> State {
        self.process(id).map_or(State::Exited, NodeProcess::state)
    }

    pub(crate) fn describe_process(&self, id: u64) -> String {
        match self.process(id).map(|process| (process.state(), process.pid())) {
            Some((State::Running, pid)) => format!("running (pid {pid})"),
            Some((State::Frozen, pid)) => format!("stopped (pid {pid})"),
            Some((State::Exited, _)) | None => "down".to_owned(),
        }
    }

    pub(crate) fn log_tail(&self, id: u64, count: usize) -> Result<String, Failure> {
        let log = files::read(&self.node_path(id, ".log"))?.unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        Ok(lines[lines.len().saturating_sub(count)..].join("\n"))
    }

    /// Fails if this node has exited although its disk has space, and nobody has stopped it.
    pub(super) fn ensure_no_crash(&self, id: u64) -> Result<(), Failure> {
        let has_crashed = self.state(id) == State::Exited && self.pid_file(id).exists();
        if !has_crashed || self.has_hit_full_disk(id) {
            return Ok(());
        }
        let log = self.node_path(id, ".log");
        let tail = self.log_tail(id, EXIT_LOG_LINES)?;
        Err(failure(format!("node {id} exited; see {}, which ends with:\n{tail}", log.display())))
    }

    pub(super) fn ids_in(&self, state: State) -> Vec<u64> {
        self.ids().into_iter().filter(|id| self.state(*id) == state).collect()
    }

    /// Fails if these nodes cannot be started, because the binary is missing or a port is in use.
    pub(super) fn prepare(&self, ids: &[u64]) -> Result<Vec<LocalNode>, Failure> {
        let prepare = |id: &u64| {
            let program = self.settings.program()?;
            let port = self.settings.first_port_of(*id);
            LocalNode::new(*id, &program, &self.path, Some(port), true).map_err(|error| {
                failure(format!("{error}: stop `leasehold dev` or the other cluster, or set {PORT_VARIABLE}"))
            })
        };
        ids.iter().map(prepare).collect()
    }

    pub(super) fn node_path(&self, id: u64, extension: &str) -> PathBuf {
        self.path.join(format!("node-{id}{extension}"))
    }

    fn processes(&self, ids: &[u64]) -> Vec<NodeProcess> {
        ids.iter().filter_map(|id| self.process(*id)).collect()
    }

    /// Fails unless each of these nodes has a process.
    fn running(&self, ids: &[u64]) -> Result<Vec<NodeProcess>, Failure> {
        ids.iter().map(|id| self.process(*id).ok_or_else(|| failure(format!("node {id} is not running")))).collect()
    }

    fn ids_not_in(&self, state: State, ids: &[u64]) -> Vec<u64> {
        ids.iter().copied().filter(|id| self.state(*id) != state).collect()
    }

    /// Reads the settings again, because another verb may have held the lock.
    fn reload_settings(&mut self) -> Result<(), Failure> {
        if let Some(settings) = Settings::load(&self.path)? {
            self.settings = settings;
        }
        Ok(())
    }

    fn apply_env_variables(&mut self) -> Result<(), Failure> {
        self.settings.apply_env_variables()?;
        self.settings.secret_file().map(|file| LocalSecret::prepare(&file, &self.path)).transpose().map(drop)
    }

    /// Stops all at once, because a node that waits for the others must not hold this up.
    async fn terminate(&self, ids: &[u64]) -> Result<(), Failure> {
        self.expect_exits(ids)?;
        let processes = self.processes(ids);
        for process in &processes {
            process.signal(Signal::TERM);
            process.signal(Signal::CONT);
        }
        let exits = processes.iter().map(|process| process.wait_until(|state| state == State::Exited));
        let _may_time_out = timeout(GRACE_PERIOD, join_all(exits)).await;
        self.crash(ids).await
    }

    /// Kills those of these nodes that have a process.
    async fn crash(&self, ids: &[u64]) -> Result<(), Failure> {
        self.expect_exits(ids)?;
        signal_all(&self.processes(ids), Signal::KILL, State::Exited).await?;
        self.forget_pids(ids)
    }

    /// Starts nodes that are down, and waits until they listen.
    ///
    /// A mistake must not be remembered. So the ports are saved only if they are free, and the variables only once the
    /// nodes have accepted them.
    async fn start(&self, ids: &[u64]) -> Result<(), Failure> {
        let addresses = self.addresses();
        let mut nodes = self.prepare(ids)?;
        self.settings.save_layout(&self.path)?;
        node_faults::publish(&self.path, &addresses, &self.faults()?)?;
        let mut processes = Vec::new();
        for node in &mut nodes {
            node.peers = peer_list((1..).zip(addresses.iter().map(|node| &node.peer)));
            node.enable_faults(&self.path);
            processes.push(self.spawn(node)?);
        }
        for (node, process) in nodes.iter().zip(processes) {
            wait_until_listening(node.id, &node.addresses.client, process).await?;
            self.ensure_no_crash(node.id)?;
        }
        self.settings.save_variables(&self.path)
    }

    /// Starts a process that outlives this one, and writes its pid file.
    fn spawn(&self, node: &mut LocalNode) -> Result<NodeProcess, Failure> {
        let mut command = node.command().map_err(|error| cannot_run(&node.program, &error))?;
        self.settings.apply_to_node(&mut command);
        files::remove(&node_faults::full_disk_path(&node_faults::path(&self.path, node.id)))?;
        // A process group would keep Ctrl-C from the node. But if the node is frozen when this process exits, the kernel
        // resumes that orphaned group. The session of a daemon prevents both.
        let pid_file = self.pid_file(node.id);
        let mut child = os::spawn_daemon(command, &pid_file).map_err(|error| cannot_run(&node.program, &error))?;
        // In place, because a new file would not have the lock.
        fs::write(&pid_file, format!("{}\n", child.id())).map_err(|error| file_failure(&pid_file, &error))?;
        self.expect_to_run(node.id)?;
        let process = NodeProcess::of_child(&child);
        // This process may outlive the node.
        std::thread::spawn(move || child.wait());
        Ok(process)
    }
}

/// Also returns if the node exits.
async fn wait_until_listening(id: u64, address: &str, process: NodeProcess) -> Result<(), Failure> {
    let listening = async {
        while process.state() != State::Exited && Dialer::tcp().dial(address).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    };
    let too_slow = |_| failure(format!("node {id} does not listen on {address}; run: cluster.sh logs {id}"));
    timeout(PROCESS_TIMEOUT, listening).await.map_err(too_slow)
}

/// Signals all processes at once, and waits until each is in the `expected` state or has exited.
async fn signal_all(processes: &[NodeProcess], signal: Signal, expected: State) -> Result<(), Failure> {
    processes.iter().for_each(|process| process.signal(signal));
    for process in processes {
        let has_obeyed = process.wait_until(|state| state == expected || state == State::Exited);
        let ignored =
            |_| failure(format!("process {} does not react to signals: is it another user's?", process.pid()));
        timeout(PROCESS_TIMEOUT, has_obeyed).await.map_err(ignored)?;
    }
    Ok(())
}

fn cannot_run(program: &Path, error: &io::Error) -> Failure {
    failure(format!("cannot run {}: {error}; set LEASEHOLD_BIN", program.display()))
}
