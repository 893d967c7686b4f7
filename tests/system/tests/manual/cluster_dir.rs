//! Tests that the directory of `deploy/local/cluster.sh` describes its cluster to every terminal and process.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use anyhow::{Result, ensure};
use leasehold_local_cluster::ClusterDir;
use leasehold_testkit::workspace_root;

use crate::cluster_faults::{await_all_nodes, ensure_cut_off, ensure_fails, new_token};
use crate::cluster_script::ClusterScript;

/// Runs a verb in a terminal that knows only the directory, under this name.
fn run_elsewhere(script: &ClusterScript, dir: &str, line: &str) -> Result<String> {
    let mut command = Command::new(workspace_root().join("deploy/local/cluster.sh"));
    command.current_dir(script.dir.path()).env("LEASEHOLD_LOCAL_DIR", dir).env("LEASEHOLD_BIN", &script.binary);
    let output = command.args(line.split(' ')).output()?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn directory_remembers_ports_and_settings_under_any_spelling() -> Result<()> {
    let mut script = ClusterScript::new()?;
    script.secret = Some(script.dir.path().join("secret"));
    fs::write(script.dir.path().join("json.toml"), "log-format = 'json'")?;
    std::os::unix::fs::symlink("c", script.dir.path().join("link"))?;
    let up = |config: &str| {
        let mut up = script.command(workspace_root().join("deploy/local/cluster.sh"));
        up.arg("up").current_dir(script.dir.path()).env("LEASEHOLD_CONFIG", config).output()
    };
    ensure!(String::from_utf8(up("missing.toml")?.stderr)?.contains("missing.toml"));
    ensure!(up("json.toml")?.status.success());
    await_all_nodes(&script)?;
    run_elsewhere(&script, "./link/", "kill 2")?;
    fs::remove_file(script.dir.path().join("c/node-2.log"))?;
    run_elsewhere(&script, "c/../c", "restart 2")?;
    new_token(&script, 2)?;
    ensure!(run_elsewhere(&script, "c", "logs 2")?.starts_with('{'), "the config file was forgotten");
    run_elsewhere(&script, "c", "isolate 1")?;
    ensure_cut_off(&script, 1)?;
    run_elsewhere(&script, "c", "status")?;
    run_elsewhere(&script, "link/", "down")?;
    ensure!((1..=3).all(|node| TcpStream::connect(script.client_address(node)).is_err()));
    Ok(())
}

#[test]
fn directory_with_only_its_size_and_logs_still_opens() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up"])?;
    await_all_nodes(&script)?;
    script.run_ok(&["down"])?;
    // This is what the script of 0.6.0 has left.
    let dir = script.dir.path().join("c");
    ["port", "variables", "journal", "lock"].iter().try_for_each(|name| fs::remove_file(dir.join(name)))?;
    fs::write(dir.join("faults"), "isolate 3\ndelay 1 5\n")?;
    run_elsewhere(&script, "c", "up")?;
    new_token(&script, 1)?;
    ensure_cut_off(&script, 3)
}

#[test]
fn verbs_take_all_their_nodes_or_none() -> Result<()> {
    let script = ClusterScript::new()?;
    let count = |state: &str| anyhow::Ok(String::from_utf8(script.run(&["status"])?.stdout)?.matches(state).count());
    script.run_ok(&["up"])?;
    ensure_fails(&script, "kill 1 4", 64, "there is no node 4")?;
    for line in ["down 1", "status 1", "up 3 3", "kill 1 --clients", "flaky 1 5s"] {
        ensure_fails(&script, line, 64, "")?;
    }
    script.run_ok(&["kill", "2", "3"])?;
    ensure_fails(&script, "stop 1 2", 1, "node 2 is not running")?;
    ensure!((count(": running")?, count(": down")?) == (1, 2));
    script.run_ok(&["restart", "2,3"])?;
    script.run_ok(&["stop", "1", "2"])?;
    ensure!(count(": stopped")? == 2);
    script.run_ok(&["cont", "1", "2"])?;
    ensure!(count(": running")? == 3);
    Ok(())
}

#[tokio::test]
async fn concurrent_verbs_all_take_effect_and_are_recorded() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up"])?;
    let run_steps = || (0..5).try_for_each(|_| script.run_ok(&["clock", "3", "-1s"]).map(drop));
    std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(run_steps));
        threads.into_iter().try_for_each(|thread| thread.join().unwrap())
    })?;
    ensure!(script.run_ok(&["status"])?.contains("fault: the clock of node 3 is 20s behind\n"));
    script.run_ok(&["kill", "1"])?;
    script.run_ok(&["stop", "2"])?;
    let cluster = ClusterDir::open(&script.dir.path().join("c")).unwrap();
    cluster.recover().await.unwrap();
    let texts: Vec<_> = cluster.journal().unwrap().into_iter().map(|entry| entry.text).collect();
    let expected = [&["up"][..], &["clock 3 -1s"; 20], &["kill 1", "stop 2", "heal", "cont 2", "restart 1"]].concat();
    ensure!(texts == expected, "{texts:?}");
    await_all_nodes(&script)
}
