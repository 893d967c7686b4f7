//! Simulates the machines from the runbooks on the local host. Their addresses map to loopback ports, and their paths
//! map to a temporary directory per machine.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use leasehold_client::{Acquisition, Client, ClientOptions, Token, Wait};
use leasehold_platform::net::Dialer;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, StatusClient, dialer_from_secret, eventually, leasehold_binary};
use leasehold_testkit::workspace_root;
use tempfile::TempDir;
use tokio::time::timeout;

use super::load::BackgroundLoad;
use super::machine::{DOCUMENTED_PORTS, Machine};
use super::page::Runbook;

/// The number of machines in the documentation.
const MACHINE_COUNT: u64 = 4;
/// System directories that are redirected into each machine's root directory.
const SYSTEM_DIRS: [&str; 4] = ["/var/lib/", "/etc/", "/usr/local/bin/", "/tmp/new"];
/// Path of the release build, relative to the repository root.
const RELEASE_BINARY: &str = "target/release/leasehold";
/// Name of a symlink to the binary under test, which is substituted for `RELEASE_BINARY` in commands. A symlink is used
/// because the real path may require quoting.
const BINARY_SYMLINK: &str = "leasehold-under-test";
/// The backup file name used in the documentation. The file must not be written into the repository.
const BACKUP_FILE: &str = "leasehold.backup";
/// Prepended to every shell command. Merges stderr into stdout and fakes `journalctl` with the node's log.
const SHELL_PRELUDE: &str = "exec 2>&1\njournalctl() { cat \"$JOURNAL\"; }\n";
/// Maximum difference in applied index for nodes to count as caught up.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// A lock that is held from the first runbook to the last.
const CANARY_LOCK: &str = "held";
const CANARY_TTL: Duration = Duration::from_secs(3600);
/// Installs a node without TLS, as the comment in the systemd unit describes.
const SETUP_COMMANDS: [&str; 5] = [
    "install -D target/release/leasehold /usr/local/bin/leasehold",
    "install -D -m 644 deploy/leasehold.toml /etc/leasehold/leasehold.toml",
    "install -m 644 deploy/systemd/leasehold.service /etc/systemd/system/",
    "editor /etc/leasehold/leasehold.toml",
    "systemctl enable --now leasehold",
];

pub(crate) struct Deployment {
    machines: BTreeMap<u64, Machine>,
    canary_token: Option<Token>,
    /// The dialer that clients use once they have the secret.
    tls_dialer: Option<Dialer>,
    dir: TempDir,
}

/// The directory in which the documented commands run.
const WORK_DIR: &str = "desk";

/// Creates a work directory with symlinks to everything in the repository root, so that files created by commands do
/// not end up in the repository.
fn set_up_work_dir(work_dir: &Path) -> Result<()> {
    std::fs::create_dir(work_dir)?;
    for entry in std::fs::read_dir(workspace_root().canonicalize()?)? {
        let entry = entry?;
        std::os::unix::fs::symlink(entry.path(), work_dir.join(entry.file_name()))?;
    }
    Ok(std::os::unix::fs::symlink(leasehold_binary()?, work_dir.join(BINARY_SYMLINK))?)
}

impl Deployment {
    pub(crate) fn new() -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("leasehold-site-").tempdir()?;
        set_up_work_dir(&dir.path().join(WORK_DIR))?;
        let machine = |id| anyhow::Ok((id, Machine::new(id, dir.path().join(format!("machine-{id}")))?));
        let machines = (1..=MACHINE_COUNT).map(machine).collect::<Result<_>>()?;
        Ok(Self { machines, canary_token: None, tls_dialer: None, dir })
    }

    fn work_dir(&self) -> PathBuf {
        self.dir.path().join(WORK_DIR)
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).unwrap_or_else(|| panic!("the page has {MACHINE_COUNT} machines, not {id}"))
    }

    /// Returns the path of the secret file on machine `id`.
    pub(crate) fn secret_file(&self, id: u64) -> PathBuf {
        self.machines[&id].root.join("etc/leasehold/secret")
    }

    /// Makes new clients connect over TLS, using the first machine's secret.
    pub(crate) fn enable_client_tls(&mut self) -> Result<()> {
        self.tls_dialer = Some(dialer_from_secret(&self.secret_file(1))?);
        Ok(())
    }

    pub(crate) fn disable_client_tls(&mut self) {
        self.tls_dialer = None;
    }

    /// Returns whether clients use TLS.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.tls_dialer.is_some()
    }

    fn dialer(&self) -> Dialer {
        self.tls_dialer.clone().unwrap_or_default()
    }

    pub(crate) async fn start_load(&self) -> Result<BackgroundLoad> {
        BackgroundLoad::start(&self.endpoints(), &self.dialer()).await
    }

    /// Returns the ids of the machines whose nodes are running.
    pub(crate) fn running_ids(&self) -> Vec<u64> {
        self.machines.iter().filter(|(_, machine)| machine.is_running()).map(|(id, _)| *id).collect()
    }

    /// Returns the client addresses of the running nodes.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.machines.values().filter(|machine| machine.is_running()).map(Machine::client_address).collect()
    }

    /// Rewrites the documented addresses and paths in `text` to their local equivalents for machine `id`.
    fn rewrite_for_machine(&self, id: u64, text: &str) -> Result<String> {
        let mut text = text.replace(RELEASE_BINARY, BINARY_SYMLINK);
        for (other, machine) in &self.machines {
            for (page, address) in DOCUMENTED_PORTS.iter().zip(machine.addresses()) {
                let own = if *other == id { &["0.0.0.0", "127.0.0.1"][..] } else { &[] };
                for host in own.iter().map(ToString::to_string).chain([format!("10.0.0.{other}")]) {
                    text = text.replace(&format!("{host}:{page}"), address);
                }
            }
        }
        let root = self.machines[&id].root.to_string_lossy();
        // Parts of the text may have been rewritten already, so undo that first.
        text = text.replace(&*root, "").replace(&format!("/{BACKUP_FILE}"), BACKUP_FILE);
        text = text.replace(BACKUP_FILE, &format!("{root}/{BACKUP_FILE}"));
        Ok(SYSTEM_DIRS.iter().fold(text, |text, dir| text.replace(dir, &format!("{root}{dir}"))))
    }

    fn path_env(&self, id: u64) -> Result<String> {
        let build_dir = leasehold_binary()?.parent().context("no parent directory")?;
        let installed = self.machines[&id].root.join("usr/local/bin");
        Ok(format!("{}:{}:{}", installed.display(), build_dir.display(), std::env::var("PATH")?))
    }

    /// Starts a node with a documented `leasehold serve` command.
    pub(crate) fn start_node(&mut self, id: u64, command: &str) -> Result<()> {
        let (command, path) = (self.rewrite_for_machine(id, command)?, self.path_env(id)?);
        self.machine(id).start_with_command(&command, &path, &workspace_root())
    }

    /// Emulates systemd by running the unit's `ExecStart` command.
    fn start_systemd_unit(&mut self, id: u64) -> Result<()> {
        let unit = self.machines[&id].root.join("etc/systemd/system/leasehold.service");
        let unit = fs::read_to_string(unit).context("no unit is installed")?;
        let command =
            unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).context("no ExecStart in the unit")?;
        self.start_node(id, command)
    }

    /// Runs a documented command on a machine and returns its output.
    pub(crate) async fn run(&mut self, id: u64, command: &str) -> Result<String> {
        let args: Vec<&str> = command.split(" #").next().unwrap_or_default().split_whitespace().collect();
        match args[..] {
            ["systemctl", "start", "leasehold"] | ["systemctl", "enable", "--now", "leasehold"] => {
                self.start_systemd_unit(id)?
            }
            ["systemctl", "stop", "leasehold"] => self.machine(id).stop()?,
            ["systemctl", "restart", "leasehold"] => {
                self.machine(id).stop()?;
                self.start_systemd_unit(id)?;
            }
            ["systemctl", "status", "leasehold"] => ensure!(self.machines[&id].is_running(), "the node is not running"),
            ["leasehold", "serve", ..] if !args.contains(&"--check") => self.start_node(id, command)?,
            ["systemctl", ..] => bail!("`{command}`: add support in tests/system/tests/manual/runbooks/deployment.rs"),
            ["editor", "/etc/leasehold/leasehold.toml"] => self.edit_config(id, &[("node-id", &id.to_string())])?,
            _ => return self.run_in_shell(id, command).await,
        }
        Ok(String::new())
    }

    /// Runs a command that does not start or stop a node.
    pub(crate) async fn run_in_shell(&self, id: u64, command: &str) -> Result<String> {
        let machine = &self.machines[&id];
        let secret = if self.is_encrypted() { self.secret_file(id).into_os_string() } else { OsString::new() };
        let running = tokio::process::Command::new("sh")
            .args(["-c", &format!("{SHELL_PRELUDE}{}", self.rewrite_for_machine(id, command)?)])
            .current_dir(self.work_dir())
            .env("PATH", self.path_env(id)?)
            .env("JOURNAL", &machine.node.log_path)
            .env("LEASEHOLD_ENDPOINTS", machine.client_address())
            .env("LEASEHOLD_SECRET_FILE", secret)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = timeout(CLUSTER_TIMEOUT, running).await.with_context(|| format!("`{command}` timed out"))??;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "`{command}` on machine {id}: {}\n{printed}", output.status);
        Ok(printed)
    }

    /// Runs all remaining commands of a runbook in order.
    pub(crate) async fn run_remaining_commands(&mut self, id: u64, runbook: &mut Runbook) -> Result<()> {
        while let Some(command) = runbook.next_command() {
            self.run(id, &command).await?;
        }
        Ok(())
    }

    /// Sets up a machine and starts its node.
    pub(crate) async fn set_up(&mut self, id: u64) -> Result<()> {
        for command in SETUP_COMMANDS {
            self.run(id, command).await?;
        }
        Ok(())
    }

    /// Sets keys in a machine's config file. Values use the documented addresses and paths.
    pub(crate) fn edit_config(&self, id: u64, values: &[(&str, &str)]) -> Result<()> {
        let path = self.machines[&id].root.join("etc/leasehold/leasehold.toml");
        let text = fs::read_to_string(&path)?;
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        for (key, value) in values {
            let (prefix, entry) = (format!("{key} = "), format!("{key} = {value}"));
            match lines.iter_mut().find(|line| line.starts_with(&prefix)) {
                Some(line) => *line = entry,
                // Insert at the top, because top-level keys must precede tables.
                None => lines.insert(0, entry),
            }
        }
        Ok(fs::write(path, self.rewrite_for_machine(id, &lines.join("\n"))?)?)
    }

    /// Assigns new ports to a machine and updates its config file.
    pub(crate) fn change_address(&mut self, id: u64) -> Result<()> {
        self.machine(id).assign_new_ports()?;
        let listen = [("listen", "7400"), ("peer-listen", "7401"), ("http-listen", "7402")];
        let listen = listen.map(|(key, port)| (key, format!("\"0.0.0.0:{port}\"")));
        self.edit_config(id, &listen.each_ref().map(|(key, value)| (*key, value.as_str())))
    }

    /// Writes the current addresses of `peers` to the config files of `machines`. Nodes read them at their next start.
    pub(crate) fn set_peers(&self, machines: &[u64], peers: &[u64]) -> Result<()> {
        let peers: Vec<String> = peers.iter().map(|id| format!("{id}=10.0.0.{id}:7401")).collect();
        let peers = format!("\"{}\"", peers.join(","));
        machines.iter().try_for_each(|id| self.edit_config(*id, &[("peers", &peers)]))
    }

    /// Waits until the node's `/readyz` succeeds.
    pub(crate) async fn wait_until_ready(&self, id: u64) -> Result<()> {
        let readyz_command = format!("curl -fsS http://10.0.0.{id}:7402/readyz");
        let is_ready = || async { self.run_in_shell(id, &readyz_command).await.ok().map(drop) };
        eventually(CLUSTER_TIMEOUT, &format!("node {id} is ready"), is_ready)
            .await
            .with_context(|| self.journal_tails())
    }

    /// Waits until the running nodes make up the whole cluster, agree on a leader, are caught up, and report the
    /// expected failure tolerance. Returns the leader.
    pub(crate) async fn wait_until_healthy(&self) -> Result<u64> {
        self.wait_until_healthy_except(0).await
    }

    /// Like `wait_until_healthy`, but `down` is the number of members that are expected to be unavailable.
    pub(crate) async fn wait_until_healthy_except(&self, down: usize) -> Result<u64> {
        let endpoints = self.endpoints();
        let nodes = endpoints.len() + down;
        let tolerated = endpoints.len().checked_sub(nodes / 2 + 1).context("no majority")?;
        let tolerated = u32::try_from(tolerated)?;
        let check_health = || async {
            let mut leader = None;
            for endpoint in &endpoints {
                let status = StatusClient::fetch_with_dialer(&self.dialer(), endpoint).await?;
                let applied = || status.nodes.iter().filter(|node| node.up).map(|node| node.applied);
                let is_healthy = status.nodes.len() == nodes
                    && status.trouble.is_empty()
                    && status.failures_tolerated == Some(tolerated)
                    && applied().max()? - applied().min()? <= LAG_ENTRIES_MAX
                    && leader.is_none_or(|leader| status.leader == Some(leader));
                leader = Some(status.leader.filter(|_| is_healthy)?);
            }
            leader
        };
        let description = format!("{nodes} nodes, {down} of them down, tolerate the loss of {tolerated}");
        eventually(CLUSTER_TIMEOUT, &description, check_health).await.with_context(|| self.journal_tails())
    }

    fn journal_tails(&self) -> String {
        let tail = |(id, machine): (&u64, &Machine)| format!("--- machine {id}\n{}\n", machine.journal_tail());
        self.machines.iter().map(tail).collect()
    }

    async fn client(&self) -> Result<Client> {
        let options = ClientOptions { dialer: self.dialer(), ..ClientOptions::new(self.endpoints()) };
        Ok(Client::connect(options).await?)
    }

    /// Returns the fencing token of the canary lock.
    pub(crate) fn canary_token(&self) -> Option<Token> {
        self.canary_token
    }

    /// Acquires the canary lock, which must survive the following runbooks. Returns its fencing token.
    pub(crate) async fn acquire_canary(&mut self) -> Result<Token> {
        let granted = self.client().await?.raw([CANARY_LOCK]).ttl(CANARY_TTL).run(Wait::Try).await?;
        let Acquisition::Acquired(acquired) = granted else { bail!("a free lock was not granted: {granted:?}") };
        self.canary_token = Some(acquired.token);
        Ok(acquired.token)
    }

    /// Checks that the canary lock is still held and that new locks are granted.
    pub(crate) async fn ensure_serving(&self) -> Result<()> {
        let client = self.client().await?;
        let token = self.canary_token.context("no canary lock")?;
        ensure!(client.check_token(CANARY_LOCK, token).await?.current, "the lock with token {token} was lost");
        let fresh = client.lock("fresh").acquire().await?;
        ensure!(fresh.release().await?.released, "a new lock was lost");
        Ok(())
    }

    /// Checks the postcondition of every runbook: the cluster has a leader, and keeps serving after losing as many
    /// nodes as it should tolerate, including the leader. The canary lock must still be held.
    pub(crate) async fn check_fault_tolerance(&mut self) -> Result<()> {
        let leader = self.wait_until_healthy().await?;
        let running = self.running_ids();
        let followers = running.iter().copied().filter(|id| *id != leader);
        let lost: Vec<u64> = [leader].into_iter().chain(followers).take((running.len() - 1) / 2).collect();
        for id in &lost {
            self.machine(*id).node.kill();
        }
        self.ensure_serving().await.with_context(|| format!("without {lost:?}\n{}", self.journal_tails()))?;
        for id in lost {
            self.machine(id).start()?;
        }
        self.wait_until_healthy().await.map(drop)
    }
}
