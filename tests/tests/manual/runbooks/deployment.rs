//! The machines of the page, on this one: its addresses are ports of loopback here, and its paths lie in a temporary
//! folder for each machine.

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
use tempfile::TempDir;
use tokio::time::timeout;

use super::load::BackgroundLoad;
use super::machine::{Machine, PAGE_PORTS};
use super::page::Runbook;

/// As many as the page has.
const MACHINES: u64 = 4;
/// Folders of the page's machines.
const SYSTEM_DIRS: [&str; 3] = ["/var/lib/", "/etc/", "/usr/local/bin/"];
/// Where a release build lies in a checkout.
const RELEASE_BINARY: &str = "target/release/leasehold";
/// A link on the desk that replaces it. The path of the binary may need quoting.
const BINARY_LINK: &str = "leasehold-under-test";
/// What the page calls a backup. It must not be written into the checkout.
const BACKUP_FILE: &str = "leasehold.backup";
/// What a person's shell has here: output in one piece, and the journal of this machine's node.
const SHELL_PRELUDE: &str = "exec 2>&1\njournalctl() { cat \"$JOURNAL\"; }\n";
/// What the page means by nearly the same.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// A lock that is held from the first runbook to the last.
const CANARY_LOCK: &str = "held";
const CANARY_TTL: Duration = Duration::from_secs(3600);

pub(crate) struct Deployment {
    machines: BTreeMap<u64, Machine>,
    /// The commands that set a machine up.
    pub(crate) set_up: Vec<String>,
    canary_token: Option<Token>,
    /// How clients open connections since they have the secret.
    tls_dialer: Option<Dialer>,
    dir: TempDir,
}

/// Where commands of the page are typed.
const WORK_DIR: &str = "desk";

fn repo_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A folder with all that the checkout has. What a command of the page writes beside it does not land there.
fn set_up_work_dir(work_dir: &Path) -> Result<()> {
    std::fs::create_dir(work_dir)?;
    for entry in std::fs::read_dir(repo_root().canonicalize()?)? {
        let entry = entry?;
        std::os::unix::fs::symlink(entry.path(), work_dir.join(entry.file_name()))?;
    }
    Ok(std::os::unix::fs::symlink(leasehold_binary()?, work_dir.join(BINARY_LINK))?)
}

impl Deployment {
    pub(crate) fn new() -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("leasehold-site-").tempdir()?;
        set_up_work_dir(&dir.path().join(WORK_DIR))?;
        let machine = |id| anyhow::Ok((id, Machine::new(dir.path().join(format!("machine-{id}")))?));
        let machines = (1..=MACHINES).map(machine).collect::<Result<_>>()?;
        Ok(Self { machines, set_up: Vec::new(), canary_token: None, tls_dialer: None, dir })
    }

    fn work_dir(&self) -> PathBuf {
        self.dir.path().join(WORK_DIR)
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn machine(&mut self, id: u64) -> &mut Machine {
        self.machines.get_mut(&id).unwrap_or_else(|| panic!("the page has {MACHINES} machines, not {id}"))
    }

    /// The file of the secret on this machine.
    pub(crate) fn secret_file(&self, id: u64) -> PathBuf {
        self.machines[&id].root.join("etc/leasehold/secret")
    }

    /// From now on clients read the secret of the first machine.
    pub(crate) fn enable_client_tls(&mut self) -> Result<()> {
        self.tls_dialer = Some(dialer_from_secret(&self.secret_file(1))?);
        Ok(())
    }

    /// Whether clients have the secret.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.tls_dialer.is_some()
    }

    fn dialer(&self) -> Dialer {
        self.tls_dialer.clone().unwrap_or_default()
    }

    /// Lets clients work.
    pub(crate) async fn start_load(&self) -> Result<BackgroundLoad> {
        BackgroundLoad::start(&self.endpoints(), &self.dialer()).await
    }

    /// Machines whose nodes run.
    pub(crate) fn running_ids(&self) -> Vec<u64> {
        self.machines.iter().filter(|(_, machine)| machine.is_running()).map(|(id, _)| *id).collect()
    }

    /// Where clients reach the nodes that run.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.machines.values().filter(|machine| machine.is_running()).map(Machine::client_address).collect()
    }

    /// What the page says, as it is on this machine of it.
    fn localize(&self, id: u64, text: &str) -> Result<String> {
        let mut text = text.replace(RELEASE_BINARY, BINARY_LINK);
        for (other, machine) in &self.machines {
            for (page, port) in PAGE_PORTS.iter().zip(machine.ports) {
                let own = if *other == id { &["0.0.0.0", "127.0.0.1"][..] } else { &[] };
                for host in own.iter().map(ToString::to_string).chain([format!("10.0.0.{other}")]) {
                    text = text.replace(&format!("{host}:{page}"), &format!("127.0.0.1:{port}"));
                }
            }
        }
        let root = self.machines[&id].root.to_string_lossy();
        // Some of it may have been translated before.
        text = text.replace(&*root, "").replace(&format!("/{BACKUP_FILE}"), BACKUP_FILE);
        text = text.replace(BACKUP_FILE, &format!("{root}/{BACKUP_FILE}"));
        Ok(SYSTEM_DIRS.iter().fold(text, |text, dir| text.replace(dir, &format!("{root}{dir}"))))
    }

    fn path_env(&self, id: u64) -> Result<String> {
        let build_dir = leasehold_binary()?.parent().context("the binary lies in a folder")?;
        let installed = self.machines[&id].root.join("usr/local/bin");
        Ok(format!("{}:{}:{}", installed.display(), build_dir.display(), std::env::var("PATH")?))
    }

    /// Starts a node by a `leasehold serve` of the page.
    pub(crate) fn serve(&mut self, id: u64, command: &str) -> Result<()> {
        let (command, path) = (self.localize(id, command)?, self.path_env(id)?);
        self.machine(id).serve(&command, &path, &repo_root())
    }

    /// What systemd does to start a node.
    fn start_unit(&mut self, id: u64) -> Result<()> {
        let unit = self.machines[&id].root.join("etc/systemd/system/leasehold.service");
        let unit = fs::read_to_string(unit).context("no unit is installed")?;
        let command =
            unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).context("a unit starts something")?;
        self.serve(id, command)
    }

    /// Runs a command of the page on a machine, and returns what it prints.
    pub(crate) async fn run(&mut self, id: u64, command: &str) -> Result<String> {
        let args: Vec<&str> = command.split(" #").next().unwrap_or_default().split_whitespace().collect();
        match args[..] {
            ["systemctl", "start", "leasehold"] | ["systemctl", "enable", "--now", "leasehold"] => {
                self.start_unit(id)?
            }
            ["systemctl", "stop", "leasehold"] => self.machine(id).stop()?,
            ["systemctl", "restart", "leasehold"] => {
                self.machine(id).stop()?;
                self.start_unit(id)?;
            }
            ["systemctl", "status", "leasehold"] => ensure!(self.machines[&id].is_running(), "the node does not run"),
            ["leasehold", "serve", ..] if !args.contains(&"--check") => self.serve(id, command)?,
            ["systemctl", ..] => bail!("`{command}`: say in tests/tests/manual/runbooks/deployment.rs what it does"),
            ["editor", "/etc/leasehold/leasehold.toml"] => self.edit_config(id, &[("node-id", &id.to_string())])?,
            _ => return self.run_in_shell(id, command).await,
        }
        Ok(String::new())
    }

    /// Runs a command that changes no node's process.
    pub(crate) async fn run_in_shell(&self, id: u64, command: &str) -> Result<String> {
        let machine = &self.machines[&id];
        let secret = if self.is_encrypted() { self.secret_file(id).into_os_string() } else { OsString::new() };
        let running = tokio::process::Command::new("sh")
            .args(["-c", &format!("{SHELL_PRELUDE}{}", self.localize(id, command)?)])
            .current_dir(self.work_dir())
            .env("PATH", self.path_env(id)?)
            .env("JOURNAL", machine.journal_path())
            .env("LEASEHOLD_ENDPOINTS", machine.client_address())
            .env("LEASEHOLD_SECRET_FILE", secret)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = timeout(CLUSTER_TIMEOUT, running).await.with_context(|| format!("`{command}` does not end"))??;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "`{command}` on machine {id}: {}\n{printed}", output.status);
        Ok(printed)
    }

    /// Runs all commands of a runbook one after the other.
    pub(crate) async fn run_all(&mut self, id: u64, runbook: &mut Runbook) -> Result<()> {
        while let Some(command) = runbook.next_command() {
            self.run(id, &command).await?;
        }
        Ok(())
    }

    /// Sets up a machine by the commands of the page, and starts its node.
    pub(crate) async fn set_up(&mut self, id: u64) -> Result<()> {
        for command in self.set_up.clone() {
            self.run(id, &command).await?;
        }
        Ok(())
    }

    /// Gives keys of a machine's config file these values, as they would stand on the page.
    pub(crate) fn edit_config(&self, id: u64, values: &[(&str, &str)]) -> Result<()> {
        let path = self.machines[&id].root.join("etc/leasehold/leasehold.toml");
        let text = fs::read_to_string(&path)?;
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        for (key, value) in values {
            let (prefix, entry) = (format!("{key} = "), format!("{key} = {value}"));
            match lines.iter_mut().find(|line| line.starts_with(&prefix)) {
                Some(line) => *line = entry,
                // The tables come last.
                None => lines.insert(0, entry),
            }
        }
        Ok(fs::write(path, self.localize(id, &lines.join("\n"))?)?)
    }

    /// Gives a machine another address, and its node the settings for it.
    pub(crate) fn change_address(&mut self, id: u64) -> Result<()> {
        self.machine(id).assign_new_ports()?;
        let listen = [("listen", "7400"), ("peer-listen", "7401"), ("http-listen", "7402")];
        let listen = listen.map(|(key, port)| (key, format!("\"0.0.0.0:{port}\"")));
        self.edit_config(id, &listen.each_ref().map(|(key, value)| (*key, value.as_str())))
    }

    /// Puts the present addresses of `peers` into the settings of some machines. Nodes read them at their next start.
    pub(crate) fn set_peers(&self, machines: &[u64], peers: &[u64]) -> Result<()> {
        let peers: Vec<String> = peers.iter().map(|id| format!("{id}=10.0.0.{id}:7401")).collect();
        let peers = format!("\"{}\"", peers.join(","));
        machines.iter().try_for_each(|id| self.edit_config(*id, &[("peers", &peers)]))
    }

    /// Waits until `/readyz` of this node says `ok`.
    pub(crate) async fn wait_until_ready(&self, id: u64) -> Result<()> {
        let readyz_command = format!("curl -fsS http://10.0.0.{id}:7402/readyz");
        let is_ready = || async { self.run_in_shell(id, &readyz_command).await.ok().map(drop) };
        eventually(CLUSTER_TIMEOUT, &format!("node {id} is ready"), is_ready)
            .await
            .with_context(|| self.journal_tails())
    }

    /// Waits until the nodes that run are the cluster, name one leader, have applied nearly the same, and tolerate the
    /// loss that so many should. Returns the leader.
    pub(crate) async fn wait_until_healthy(&self) -> Result<u64> {
        self.wait_until_healthy_except(0).await
    }

    /// The same while so many nodes of the cluster are down.
    pub(crate) async fn wait_until_healthy_except(&self, down: usize) -> Result<u64> {
        let endpoints = self.endpoints();
        let nodes = endpoints.len() + down;
        let tolerated = endpoints.len().checked_sub(nodes / 2 + 1).context("there is a majority")?;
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

    /// The fencing token of the lock that is held.
    pub(crate) fn canary_token(&self) -> Option<Token> {
        self.canary_token
    }

    /// Takes the lock that has to outlive what follows. Returns its fencing token.
    pub(crate) async fn acquire_canary(&mut self) -> Result<Token> {
        let granted = self.client().await?.raw([CANARY_LOCK]).ttl(CANARY_TTL).run(Wait::Try).await?;
        let Acquisition::Acquired(acquired) = granted else { bail!("a free lock is not granted: {granted:?}") };
        self.canary_token = Some(acquired.token);
        Ok(acquired.token)
    }

    /// The lock is held still, and others are granted.
    pub(crate) async fn ensure_serving(&self) -> Result<()> {
        let client = self.client().await?;
        let token = self.canary_token.context("a lock is held")?;
        ensure!(client.check_token(CANARY_LOCK, token).await?.current, "the lock with token {token} is lost");
        let fresh = client.lock("fresh").acquire().await?;
        ensure!(fresh.release().await?.released, "a lock was lost at once");
        Ok(())
    }

    /// What must hold after each runbook: the cluster has a leader, and serves without as many nodes as it should be
    /// able to lose, of which the leader is one. The lock that was held before is held still.
    pub(crate) async fn check_fault_tolerance(&mut self) -> Result<()> {
        let leader = self.wait_until_healthy().await?;
        let running = self.running_ids();
        let followers = running.iter().copied().filter(|id| *id != leader);
        let lost: Vec<u64> = [leader].into_iter().chain(followers).take((running.len() - 1) / 2).collect();
        for id in &lost {
            self.machine(*id).kill()?;
        }
        self.ensure_serving().await.with_context(|| format!("without {lost:?}\n{}", self.journal_tails()))?;
        for id in lost {
            self.machine(id).start()?;
        }
        self.wait_until_healthy().await.map(drop)
    }
}
