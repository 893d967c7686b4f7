//! Tests `deploy/local/cluster.sh` through its command line.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{LOCAL_CLUSTER_PORTS, free_port_block, leasehold_binary};
use leasehold_testkit::workspace_root;
use tempfile::TempDir;

/// A local cluster with its own directory and ports. It is stopped on drop.
pub(crate) struct ClusterScript {
    pub(crate) dir: TempDir,
    /// The client port of node 1.
    pub(crate) port: u16,
    pub(crate) binary: PathBuf,
    /// Path of the secret file, which does not exist initially.
    pub(crate) secret: Option<PathBuf>,
}

impl ClusterScript {
    /// Starts no node.
    pub(crate) fn new() -> Result<Self> {
        let port = free_port_block(LOCAL_CLUSTER_PORTS)?;
        Ok(Self { dir: tempfile::tempdir()?, port, binary: leasehold_binary()?.to_owned(), secret: None })
    }

    pub(crate) fn client_address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port + 10 * (node - 1))
    }

    /// Returns a command for `program` with the script's variables.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env("LEASEHOLD_LOCAL_DIR", self.dir.path().join("c")).env_remove("LEASEHOLD_SECRET_FILE");
        command.env("LEASEHOLD_LOCAL_PORT", self.port.to_string()).env("LEASEHOLD_BIN", &self.binary);
        command.envs(self.secret.iter().map(|file| ("LEASEHOLD_SECRET_FILE", file)));
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Result<Output> {
        Ok(self.command("bash").arg(workspace_root().join("deploy/local/cluster.sh")).args(arguments).output()?)
    }

    pub(crate) fn run_ok(&self, arguments: &[&str]) -> Result<String> {
        let output = self.run(arguments)?;
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "cluster.sh {arguments:?}: {}\n{out}\n{err}", output.status);
        Ok(out.into_owned())
    }

    /// Replaces the binary with a shell script that runs `prelude` first. `$real` is the path of the binary.
    pub(crate) fn wrap_binary(&mut self, prelude: &str) -> Result<()> {
        let wrapper = self.dir.path().join("wrapper");
        let script = format!("#!/bin/sh\nreal='{}'\n{prelude}\nexec \"$real\" \"$@\"\n", self.binary.display());
        // A file that this process had open for writing could be busy in a child that another test is starting.
        let mut write = Command::new("sh");
        write.args(["-c", r#"printf %s "$1" >"$0" && chmod +x "$0""#]).arg(&wrapper).arg(script);
        ensure!(write.status()?.success(), "cannot write {}", wrapper.display());
        self.binary = wrapper;
        Ok(())
    }
}

impl Drop for ClusterScript {
    fn drop(&mut self) {
        // Stop all nodes, even if the test failed.
        let _ = self.run(&["down"]);
    }
}

#[test]
fn cluster_script_subcommands_control_local_cluster() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up", "3"])?;
    ensure!(script.run_ok(&["status"])?.matches(": running").count() == 3, "all three should be running");
    let printed = String::from_utf8(script.run(&["up"])?.stderr)?;
    let [http, redis] =
        [2, 3].map(|offset| [0, 10, 20].map(|node| format!("127.0.0.1:{}", script.port + node + offset)));
    ensure!(printed.contains(&format!("export LEASEHOLD_HTTP={}\n", http.join(","))), "{printed}");
    ensure!(printed.contains(&format!("export LEASEHOLD_REDIS_URL=redis://{}\n", redis[0])), "{printed}");
    std::net::TcpStream::connect(&redis[0])?;
    let named = String::from_utf8(script.run(&["logs", "leader"])?.stderr)?;
    let leader = named.strip_prefix("node ").and_then(|rest| rest.strip_suffix(" is the leader\n"));
    ensure!(leader.is_some_and(|leader| ["1", "2", "3"].contains(&leader)), "{named}");
    script.run_ok(&["stop", "2"])?;
    ensure!(script.run_ok(&["status"])?.contains("node 2: stopped"), "node 2 should be stopped");
    script.run_ok(&["cont", "2"])?;
    script.run_ok(&["kill", "3"])?;
    ensure!(script.run_ok(&["status"])?.contains("node 3: down"), "node 3 should be down");
    let again = script.run(&["kill", "3"])?;
    let stderr = String::from_utf8_lossy(&again.stderr).into_owned();
    ensure!(!again.status.success() && stderr.contains("node 3 is not running"), "{stderr}");
    script.run_ok(&["restart", "3"])?;
    script.run_ok(&["up"])?;
    ensure!(script.run_ok(&["logs", "3"])?.contains("node started"), "node 3 has a log");
    script.run_ok(&["wipe", "1"])?;
    ensure!(!script.dir.path().join("c/node-1").exists(), "node 1 still has data");
    let wrong = script.run(&["kill", "4"])?;
    ensure!(wrong.status.code() == Some(64), "node 4 should be a usage error: {:?}", wrong.status);
    ensure!(script.run(&["frobnicate"])?.status.code() == Some(64), "an unknown subcommand is a usage error");
    script.run_ok(&["down"])?;
    let status = script.run(&["status"])?;
    let text = String::from_utf8(status.stdout).context("invalid UTF-8")?;
    ensure!(text.matches(": down").count() == 3, "{text}");
    Ok(())
}

#[test]
fn cluster_script_creates_secret_and_enables_tls() -> Result<()> {
    let mut script = ClusterScript::new()?;
    script.secret = Some(script.dir.path().join("secret"));
    script.run_ok(&["up", "1"])?;
    let status = script.run(&["status"])?;
    let text = String::from_utf8(status.stderr).context("invalid UTF-8")?;
    ensure!(text.contains("all connections are encrypted"), "{text}");
    Ok(())
}

#[test]
fn up_reports_what_it_waits_for_and_gives_up() -> Result<()> {
    let script = ClusterScript::new()?;
    for arguments in [&["up"][..], &["stop", "1"], &["stop", "2"], &["restart", "3"]] {
        script.run_ok(arguments)?;
    }
    let up = script.run(&["up"])?;
    let stderr = String::from_utf8(up.stderr)?;
    ensure!(up.status.code() == Some(1) && stderr.contains("no leader after 30 seconds"), "{stderr}");
    ensure!(stderr.contains("still waiting for a leader: node 1 is stopped"), "{stderr}");
    Ok(())
}

/// On a busy machine, a node's process takes a while to listen and to exit.
#[test]
fn script_waits_for_node_that_starts_and_exits_slowly() -> Result<()> {
    let mut script = ClusterScript::new()?;
    let slow_exit = r#"trap 'kill $!; wait; exec sh -c "sleep 1; touch \"\$0\"" "$0.exited"' TERM"#;
    let slow_start = r#"sleep 2; "$real" "$@" & wait; exit"#;
    script.wrap_binary(&format!(r#"case "$*" in *--data-dir*) {slow_exit}; {slow_start} ;; esac"#))?;
    script.run_ok(&["up", "1"])?;
    script.run_ok(&["down"])?;
    ensure!(script.binary.with_extension("exited").exists(), "down returned before the node had exited");
    Ok(())
}

#[test]
fn up_does_not_mistake_another_cluster_for_its_own() -> Result<()> {
    let (first, mut second) = (ClusterScript::new()?, ClusterScript::new()?);
    first.run_ok(&["up", "1"])?;
    second.port = first.port;
    let up = second.run(&["up", "1"])?;
    let stderr = String::from_utf8(up.stderr)?;
    ensure!(!up.status.success() && stderr.contains(&format!("port {} is in use", first.port)), "{stderr}");
    Ok(())
}

#[test]
fn script_uses_debug_build_without_building() -> Result<()> {
    let script = ClusterScript::new()?;
    let debug = script.dir.path().join("target/debug");
    std::fs::create_dir_all(&debug)?;
    std::os::unix::fs::symlink(&script.binary, debug.join("leasehold"))?;
    let mut up = script.command(workspace_root().join("deploy/local/cluster.sh"));
    up.args(["up", "1"]).env_remove("LEASEHOLD_BIN").env("CARGO_TARGET_DIR", script.dir.path().join("target"));
    // A build would fail at once, instead of taking minutes.
    let up = up.env("RUSTC", "false").output()?;
    ensure!(up.status.success(), "{}", String::from_utf8_lossy(&up.stderr));
    Ok(())
}

#[test]
fn older_binary_runs_only_the_nodes() -> Result<()> {
    let mut script = ClusterScript::new()?;
    let target = script.dir.path().join("target");
    std::fs::create_dir_all(target.join("debug"))?;
    std::os::unix::fs::symlink(&script.binary, target.join("debug/leasehold"))?;
    script.wrap_binary(r#"[ "$1" != --version ] || exec echo leasehold 0.0.1; echo "$1" >>"$0.calls""#)?;
    let mut up = script.command(workspace_root().join("deploy/local/cluster.sh"));
    let up = up.args(["up", "1"]).env("CARGO_TARGET_DIR", target).output()?;
    ensure!(up.status.success(), "{up:?}");
    assert_eq!(std::fs::read_to_string(script.binary.with_extension("calls"))?, "serve\n");
    Ok(())
}
