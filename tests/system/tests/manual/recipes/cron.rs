//! Tests the recipe for cron jobs and scripts.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::DevNode;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually, free_port_block, leasehold_binary};

use super::host::{Host, wait_for_first_to_print};
use super::page::{CRON_HEADING, Recipe};

/// The directory in which the recipe expects its programs.
const BIN_DIR: &str = "/usr/local/bin";
/// The directory in which the recipe expects the team's credentials.
const CLIENT_DIR: &str = "/etc/billing";
const ENDPOINTS: &str = "10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400";
const EXIT_UNAVAILABLE: i32 = 69;
const EXIT_NOT_ACQUIRED: i32 = 75;
const EXIT_LOCK_LOST: i32 = 76;

/// Starts a node that requires TLS and access tokens, and writes the team's credentials to `dir/billing`. Returns the
/// node and its gRPC address.
async fn start_secured_node(dir: &Path) -> Result<(Host, String)> {
    let port = free_port_block(3)?;
    let [grpc, peer, http] = [0, 1, 2].map(|offset| format!("127.0.0.1:{}", port + offset));
    let script = format!(
        "umask 077
        leasehold secret > secret
        export LEASEHOLD_SECRET_FILE=secret LEASEHOLD_ENDPOINTS={grpc}
        leasehold serve --data-dir data --listen {grpc} --peer-listen {peer} --http-listen {http} &
        leasehold cluster health --wait 60s
        leasehold access grant billing --namespace billing --client-dir ../billing
        leasehold access require on
        echo the node is secured
        wait"
    );
    let mut shell = Command::new("sh");
    shell.args(["-ec", &script]).env("PATH", format!("{}:/usr/bin:/bin", dir.display()));
    let node = Host::start_unconfigured("node", dir, shell)?;
    node.wait_for_output("the node is secured").await?;
    Ok((node, grpc))
}

/// Starts the job of a crontab as cron does: with only the variables that the crontab sets.
fn start_cron_job(host: &str, dir: &Path, crontab: &str) -> Result<Host> {
    let (variables, job) = crontab.trim_end().rsplit_once('\n').context("the crontab sets no variables")?;
    // The first five fields are the schedule.
    let command = job.split_whitespace().skip(5).collect::<Vec<_>>().join(" ");
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &command]).env_clear().envs(variables.lines().filter_map(|line| line.split_once('=')));
    Host::start_unconfigured(host, dir, shell)
}

/// Installs `leasehold` and the backup job in `dir`.
fn install_programs(dir: &Path) -> Result<()> {
    symlink(leasehold_binary()?, dir.join("leasehold"))?;
    let job = dir.join("backup");
    fs::write(&job, "#!/bin/sh\necho made a backup\n")?;
    Ok(fs::set_permissions(&job, fs::Permissions::from_mode(0o755))?)
}

/// Returns the recipe's crontab, with its paths in `dir` and with `endpoint` as the only node.
fn read_crontab(dir: &Path, endpoint: &str) -> Result<String> {
    let crontab = Recipe::read(CRON_HEADING)?.next_block("text")?;
    ensure!(crontab.contains(ENDPOINTS), "the crontab has other addresses:\n{crontab}");
    let dir = dir.display().to_string();
    Ok(crontab.replace(ENDPOINTS, endpoint).replace(BIN_DIR, &dir).replace(CLIENT_DIR, &format!("{dir}/billing")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cron_job_does_not_start_if_cluster_is_unreachable() -> Result<()> {
    let dir = tempfile::tempdir()?;
    install_programs(dir.path())?;
    let (node, endpoint) = start_secured_node(dir.path()).await?;
    drop(node);
    let mut host = start_cron_job("anna", dir.path(), &read_crontab(dir.path(), &endpoint)?)?;
    let (status, output) = (host.wait_for_exit().await?, host.output());
    ensure!(status.code() == Some(EXIT_UNAVAILABLE) && !output.contains("made a backup"), "{status}: {output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cron_job_runs_on_one_host_only() -> Result<()> {
    let dir = tempfile::tempdir()?;
    install_programs(dir.path())?;
    let (_node, endpoint) = start_secured_node(dir.path()).await?;
    let crontab = read_crontab(dir.path(), &endpoint)?;
    let hosts = ["anna", "ben"].map(|name| start_cron_job(name, dir.path(), &crontab));
    let mut hosts = hosts.into_iter().collect::<Result<Vec<_>>>()?;
    let first = wait_for_first_to_print(&hosts, "made a backup").await?;
    // Simulate a host with a slow clock, which starts the job after the backup has finished.
    hosts.push(start_cron_job("carla", dir.path(), &crontab)?);
    let _first = hosts.swap_remove(first);
    for host in &mut hosts {
        let status = host.wait_for_exit().await?;
        ensure!(status.code() == Some(EXIT_NOT_ACQUIRED) && host.output().is_empty(), "{status}: {}", host.output());
    }
    Ok(())
}

/// Shell commands that print the pid of a process that keeps running.
const LONG_RUNNING_COMMAND: &str = "echo $$; exec sleep 1000";
const FORKING_COMMAND: &str = "sleep 1000 >/dev/null 2>&1 & echo $!";

/// A locking tool that the recipe compares (`leasehold lock` or `flock`), set up for one lock.
struct LockTool<'a> {
    dev_node: &'a DevNode,
    dir: &'a Path,
    /// The command prefix that waits for the lock. `try_lock_prefix` is the nonblocking variant.
    lock_prefix: String,
    try_lock_prefix: String,
}

impl LockTool<'_> {
    fn start(&self, host: &str, command: &str) -> Result<Host> {
        let lines = format!("exec {} sh -c '{command}'", self.lock_prefix);
        Host::start_shell(host, self.dir, self.dev_node, &lines)
    }

    fn is_lock_free(&self) -> bool {
        self.dev_node.run_shell(&format!("{} true", self.try_lock_prefix)).is_ok()
    }
}

/// Waits for the host to print a process id and returns it.
async fn read_pid(host: &Host) -> Result<u32> {
    host.wait_for_output("\n").await?;
    host.output().lines().next().and_then(|line| line.parse().ok()).with_context(|| host.output())
}

fn is_running(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !status.is_empty() && !status.contains(") Z ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leasehold_lock_kills_orphaned_command_unlike_flock() -> Result<()> {
    let _line = Recipe::read(CRON_HEADING)?.next_block("text")?;
    let (dev_node, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let (dev_node, dir) = (&dev_node, dir.path());
    for (number, command) in [LONG_RUNNING_COMMAND, FORKING_COMMAND].into_iter().enumerate() {
        let lock = format!("leasehold lock script-{number} --ttl 1h");
        let leasehold =
            LockTool { dev_node, dir, lock_prefix: format!("{lock} --"), try_lock_prefix: format!("{lock} --try --") };
        let file = dir.join(format!("file-{number}"));
        let (lock_prefix, try_lock_prefix) =
            (format!("flock {}", file.display()), format!("flock -n {}", file.display()));
        let flock = LockTool { dev_node, dir, lock_prefix, try_lock_prefix };
        for (tool, command_survives) in [(leasehold, false), (flock, true)] {
            let mut host = tool.start(&format!("host-{number}-{command_survives}"), command)?;
            let command_pid = read_pid(&host).await?;
            if command == LONG_RUNNING_COMMAND {
                host.kill()?;
            }
            host.wait_for_exit().await?;
            let is_expected_state = || async {
                (is_running(command_pid) == command_survives && tool.is_lock_free() != command_survives).then_some(())
            };
            eventually(
                CLUSTER_TIMEOUT,
                &format!("after {:?}: the command runs on: {command_survives}", tool.lock_prefix),
                is_expected_state,
            )
            .await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_is_killed_when_node_becomes_unreachable() -> Result<()> {
    let dev = DevNode::start()?;
    let dir = tempfile::tempdir()?;
    let mut host = Host::start_shell(
        "anna",
        dir.path(),
        &dev,
        &format!("exec leasehold lock a --ttl 2s -- sh -c '{LONG_RUNNING_COMMAND}'"),
    )?;
    let command = read_pid(&host).await?;
    drop(dev);
    let status = host.wait_for_exit().await?;
    ensure!(status.code() == Some(EXIT_LOCK_LOST) && !is_running(command), "{status}: {}", host.output());
    Ok(())
}
