//! A simulated machine from the runbooks: a root directory, a set of ports, and a node process.

use std::fs::{self, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_local_cluster::{LocalNode, NodeAddresses};
use leasehold_testkit::cluster::{last_lines, leasehold_binary, terminate};

/// The ports used in the documentation: client, peer, HTTP and Redis.
pub(crate) const DOCUMENTED_PORTS: [u16; 4] = [7400, 7401, 7402, 7403];
/// Matches the stop timeout in the systemd unit.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const JOURNAL_TAIL_LINES: usize = 30;

pub(crate) struct Machine {
    /// The directory that stands in for the machine's file system root.
    pub(crate) root: PathBuf,
    /// Its log is the journal. It runs only the commands of the runbooks, so it has no flags of its own.
    pub(crate) node: LocalNode,
    /// The command that last started the node.
    start_command: Option<Command>,
}

impl Machine {
    pub(crate) fn new(id: u64, root: PathBuf) -> Result<Self> {
        for dir in ["etc/systemd/system", "tmp", "usr/local/bin", "var/lib"] {
            fs::create_dir_all(root.join(dir))?;
        }
        Ok(Self { node: LocalNode::new(id, leasehold_binary()?, &root, None, true)?, root, start_command: None })
    }

    /// Changes the machine's address, effective the next time the node starts.
    pub(crate) fn assign_new_ports(&mut self) -> Result<()> {
        let mut reserve = || self.node.reserve_address();
        self.node.addresses =
            NodeAddresses { client: reserve()?, peer: reserve()?, http: reserve()?, redis: Some(reserve()?) };
        Ok(())
    }

    /// Returns the actual addresses, in the order of `DOCUMENTED_PORTS`.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        let NodeAddresses { client, peer, http, redis } = &self.node.addresses;
        [client, peer, http].into_iter().chain(redis)
    }

    pub(crate) fn client_address(&self) -> String {
        self.node.addresses.client.clone()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.root.join("var/lib/leasehold")
    }

    pub(crate) fn is_running(&self) -> bool {
        self.node.pid().is_some()
    }

    /// Starts the node with the shell command `line`, in `dir`.
    pub(crate) fn start_with_command(&mut self, line: &str, path: &str, dir: &Path) -> Result<()> {
        let mut command = Command::new("sh");
        // `exec` replaces the shell, so the child's process id is the node's.
        command.args(["-c", &format!("exec {line}")]).current_dir(dir).env("PATH", path).stdin(Stdio::null());
        let sets_ports = line.contains("--listen") || line.contains("--config");
        // Override the default ports unless the command sets its own.
        for (variable, address) in
            ["LISTEN", "PEER_LISTEN", "HTTP_LISTEN"].iter().zip(self.addresses()).filter(|_| !sets_ports)
        {
            command.env(format!("LEASEHOLD_{variable}"), address);
        }
        command.process_group(0);
        self.start_command = Some(command);
        self.start()
    }

    /// Starts the node with its previous command.
    pub(crate) fn start(&mut self) -> Result<()> {
        let journal = OpenOptions::new().create(true).append(true).open(&self.node.log_path)?;
        let command = self.start_command.as_mut().context("node never started")?;
        Ok(self.node.start_with(command.stdout(journal.try_clone()?).stderr(journal))?)
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(crate) fn stop(&mut self) -> Result<()> {
        let status = terminate(&mut self.node, STOP_TIMEOUT)?.context("the node is not running")?;
        ensure!(status.success(), "graceful shutdown exited with {status}\n{}", self.journal_tail());
        Ok(())
    }

    /// Deletes the data directory. The node must not be running.
    pub(crate) fn wipe_data_dir(&self) -> Result<()> {
        ensure!(!self.is_running(), "the node is running");
        fs::remove_dir_all(self.data_dir()).context("cannot remove the data directory")
    }

    pub(crate) fn journal_tail(&self) -> String {
        last_lines(&self.node.log_text(), JOURNAL_TAIL_LINES)
    }
}
