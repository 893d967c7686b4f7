//! Tests `deploy/local/cluster.sh` through its command line.

use std::path::PathBuf;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{LOCAL_CLUSTER_PORTS, free_port_block, leasehold_binary};
use leasehold_testkit::workspace_root;
use tempfile::TempDir;

struct ClusterScript {
    dir: TempDir,
    port: u16,
    /// Path of the secret file, which does not exist initially.
    secret: Option<PathBuf>,
}

impl ClusterScript {
    fn run(&self, arguments: &[&str]) -> Result<Output> {
        let script = workspace_root().join("deploy/local/cluster.sh");
        let mut command = Command::new("bash");
        command.arg(script).args(arguments).env("LEASEHOLD_LOCAL_DIR", self.dir.path().join("c"));
        command.env("LEASEHOLD_LOCAL_PORT", self.port.to_string()).env("LEASEHOLD_BIN", leasehold_binary()?);
        match &self.secret {
            Some(file) => command.env("LEASEHOLD_SECRET_FILE", file),
            None => command.env_remove("LEASEHOLD_SECRET_FILE"),
        };
        Ok(command.output()?)
    }

    fn run_ok(&self, arguments: &[&str]) -> Result<String> {
        let output = self.run(arguments)?;
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "cluster.sh {arguments:?}: {}\n{out}\n{err}", output.status);
        Ok(out.into_owned())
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
    let script = ClusterScript { dir: tempfile::tempdir()?, port: free_port_block(LOCAL_CLUSTER_PORTS)?, secret: None };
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
    let dir = tempfile::tempdir()?;
    let secret = Some(dir.path().join("secret"));
    let script = ClusterScript { dir, port: free_port_block(LOCAL_CLUSTER_PORTS)?, secret };
    script.run_ok(&["up", "1"])?;
    let status = script.run(&["status"])?;
    let text = String::from_utf8(status.stderr).context("invalid UTF-8")?;
    ensure!(text.contains("all connections are encrypted"), "{text}");
    Ok(())
}
