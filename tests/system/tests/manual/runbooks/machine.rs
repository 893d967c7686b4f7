//! A simulated machine from the runbooks: a root directory, a set of ports, and a node process.

use std::fs::{self, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::free_port;
use rustix::process::{Pid, Signal, kill_process};

/// The ports used in the documentation: client, peer, HTTP and Redis.
pub(crate) const DOCUMENTED_PORTS: [u16; 4] = [7400, 7401, 7402, 7403];
/// Matches the stop timeout in the systemd unit.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const JOURNAL_TAIL_LINES: usize = 30;

pub(crate) struct Machine {
    /// The directory that stands in for the machine's file system root.
    pub(crate) root: PathBuf,
    /// The actual ports, in the same order as `DOCUMENTED_PORTS`.
    pub(crate) ports: [u16; 4],
    /// The command that last started the node.
    start_command: Option<Command>,
    node_process: Option<Child>,
}

impl Machine {
    pub(crate) fn new(root: PathBuf) -> Result<Self> {
        for dir in ["etc/systemd/system", "tmp", "usr/local/bin", "var/lib"] {
            fs::create_dir_all(root.join(dir))?;
        }
        Ok(Self { root, ports: free_ports()?, start_command: None, node_process: None })
    }

    /// Changes the machine's address, effective the next time the node starts.
    pub(crate) fn assign_new_ports(&mut self) -> Result<()> {
        self.ports = free_ports()?;
        Ok(())
    }

    pub(crate) fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.root.join("var/lib/leasehold")
    }

    pub(crate) fn journal_path(&self) -> PathBuf {
        self.root.join("journal")
    }

    pub(crate) fn is_running(&self) -> bool {
        self.node_process.is_some()
    }

    /// Starts the node with the shell command `line`, in `dir`.
    pub(crate) fn start_with_command(&mut self, line: &str, path: &str, dir: &Path) -> Result<()> {
        let mut command = Command::new("sh");
        // `exec` replaces the shell, so the child's process id is the node's.
        command.args(["-c", &format!("exec {line}")]).current_dir(dir).env("PATH", path).stdin(Stdio::null());
        let sets_ports = line.contains("--listen") || line.contains("--config");
        // Override the default ports unless the command sets its own.
        for (variable, port) in ["LISTEN", "PEER_LISTEN", "HTTP_LISTEN"].iter().zip(self.ports).filter(|_| !sets_ports)
        {
            command.env(format!("LEASEHOLD_{variable}"), format!("127.0.0.1:{port}"));
        }
        command.process_group(0);
        self.start_command = Some(command);
        self.start()
    }

    /// Starts the node with its previous command.
    pub(crate) fn start(&mut self) -> Result<()> {
        ensure!(self.node_process.is_none(), "the node is already running");
        let journal = OpenOptions::new().create(true).append(true).open(self.journal_path())?;
        let command = self.start_command.as_mut().context("node never started")?;
        self.node_process = Some(command.stdout(journal.try_clone()?).stderr(journal).spawn()?);
        Ok(())
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(crate) fn stop(&mut self) -> Result<()> {
        let node = self.node_process.as_ref().context("the node is not running")?;
        let pid = i32::try_from(node.id()).ok().and_then(Pid::from_raw).context("a child has a pid")?;
        kill_process(pid, Signal::TERM)?;
        let signaled_at = Moment::now();
        loop {
            if let Some(status) = self.exit_status()? {
                ensure!(status.success(), "graceful shutdown exited with {status}\n{}", self.journal_tail());
                return Ok(());
            }
            ensure!(signaled_at.elapsed() < STOP_TIMEOUT, "the node did not stop in time\n{}", self.journal_tail());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends SIGKILL if the node is running.
    pub(crate) fn kill(&mut self) -> Result<()> {
        if let Some(mut node) = self.node_process.take() {
            node.kill()?;
            node.wait()?;
        }
        Ok(())
    }

    /// Returns the node's exit status, or `None` if it is still running.
    pub(crate) fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        let status = self.node_process.as_mut().context("the node is not running")?.try_wait()?;
        if status.is_some() {
            self.node_process = None;
        }
        Ok(status)
    }

    /// Deletes the data directory. The node must not be running.
    pub(crate) fn wipe_data_dir(&self) -> Result<()> {
        ensure!(self.node_process.is_none(), "the node is running");
        fs::remove_dir_all(self.data_dir()).context("cannot remove the data directory")
    }

    pub(crate) fn journal_tail(&self) -> String {
        let text = fs::read(self.journal_path()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(JOURNAL_TAIL_LINES)..].join("\n")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Nothing can be done about a process that cannot be killed.
        let _ = self.kill();
    }
}

fn free_ports() -> Result<[u16; 4]> {
    Ok([free_port()?, free_port()?, free_port()?, free_port()?])
}
