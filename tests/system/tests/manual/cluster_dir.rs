//! Tests that the directory of `deploy/local/cluster.sh` describes its cluster to every terminal and process.

use std::fs;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use leasehold_local_cluster::ClusterDir;
use leasehold_testkit::cluster::eventually;
use leasehold_testkit::workspace_root;
use rustix::process::{Pid, Signal, getsid, kill_process};

use crate::cluster_faults::{CONDITION_TIMEOUT, await_all_nodes, ensure_cut_off, ensure_fails, new_token};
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

/// In the launcher's session, the kernel would resume a node that is frozen when the launcher exits.
#[test]
fn node_has_a_session_of_its_own() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up", "1"])?;
    let pid = Pid::from_raw(fs::read_to_string(script.dir.path().join("c/node-1.pid"))?.trim().parse()?);
    ensure!(Some(getsid(pid)?) == pid);
    Ok(())
}

#[test]
fn up_that_starts_no_node_changes_no_setting() -> Result<()> {
    let mut script = ClusterScript::new()?;
    script.run_ok(&["up", "1"])?;
    script.secret = Some(script.dir.path().join("secret"));
    let up = script.run(&["up"])?;
    ensure!(up.status.success() && String::from_utf8(up.stderr)?.contains("all nodes keep their settings"));
    script.run_ok(&["status"]).map(drop)
}

#[test]
fn secret_of_the_config_file_is_used_from_any_working_directory() -> Result<()> {
    let script = ClusterScript::new()?;
    fs::write(script.dir.path().join("tls.toml"), "secret-file = 'secret'")?;
    let mut up = script.command(workspace_root().join("deploy/local/cluster.sh"));
    let up = up.args(["up", "1"]).current_dir(script.dir.path()).env("LEASEHOLD_CONFIG", "tls.toml").output()?;
    ensure!(up.status.success(), "{up:?}");
    script.run_ok(&["restart", "1"])?;
    script.run_ok(&["up"])?;
    ensure!(String::from_utf8(script.run(&["status"])?.stderr)?.contains("all connections are encrypted"));
    Ok(())
}

#[test]
fn moved_directory_keeps_its_nodes_but_a_copy_has_none() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up", "1"])?;
    let [dir, copy, moved] = ["c", "copy", "moved"].map(|name| script.dir.path().join(name));
    fs::create_dir(&copy)?;
    ["nodes", "port", "node-1.pid"].iter().try_for_each(|name| fs::copy(dir.join(name), copy.join(name)).map(drop))?;
    let in_copy = run_elsewhere(&script, "copy", "down");
    ensure!(in_copy.is_err_and(|error| error.to_string().contains("if this directory is a copy, delete that file")));
    fs::remove_file(copy.join("node-1.pid"))?;
    run_elsewhere(&script, "copy", "down")?;
    TcpStream::connect(script.client_address(1))?;
    fs::rename(&dir, &moved)?;
    let fault = run_elsewhere(&script, "moved", "disk 1 hang");
    run_elsewhere(&script, "moved", "down")?;
    ensure!(TcpStream::connect(script.client_address(1)).is_err());
    ensure!(fault.is_err_and(|error| error.to_string().contains("its directory was moved")));
    Ok(())
}

#[test]
fn process_that_reuses_the_pid_of_a_node_is_not_signaled() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up", "1"])?;
    script.run_ok(&["kill", "1"])?;
    let mut other = Command::new("cat").stdin(Stdio::piped()).spawn()?;
    fs::write(script.dir.path().join("c/node-1.pid"), other.id().to_string())?;
    ensure_fails(&script, "kill 1", 1, "node 1 is not running")?;
    script.run_ok(&["wipe", "1"])?;
    // This closes its input, which ends it.
    ensure!(other.wait()?.success());
    Ok(())
}

#[test]
fn unreadable_fault_is_reported_with_a_remedy_that_works() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up", "1"])?;
    script.run_ok(&["clock", "1", "-1s"])?;
    let file = script.dir.path().join("c/faults");
    // The format of 0.7.0.
    fs::write(&file, "clock 1 -1\n")?;
    ensure_fails(&script, "status", 1, "delete the file, then run: cluster.sh heal")?;
    fs::remove_file(&file)?;
    script.run_ok(&["heal"])?;
    ensure!(!script.run_ok(&["status"])?.contains("fault:"));
    Ok(())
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
    let expected = [&["up 1,2,3"][..], &["clock 3 -1s"; 20], &["kill 1", "stop 2", "heal", "cont 2", "up 1"]].concat();
    ensure!(texts == expected, "{texts:?}");
    await_all_nodes(&script)
}

#[test]
fn journal_has_only_the_changes() -> Result<()> {
    let script = ClusterScript::new()?;
    let verbs = "up; up; heal; delay 1 0; disk 1 0; clock 1 0s; cont 1; delay 1 1ms; delay 1,2 1ms; delay 2,3 0; heal; \
        stop 1; stop 1,2; wipe 3; wipe 3; cont 1,2; restart 2,3; kill 1; down; down";
    verbs.split("; ").try_for_each(|line| script.run_ok(&line.split(' ').collect::<Vec<_>>()).map(drop))?;
    let journal = ClusterDir::open(&script.dir.path().join("c")).unwrap().journal().unwrap();
    let changes: Vec<_> = journal.iter().map(|entry| format!("{} {:?}", entry.verb, entry.nodes)).collect();
    let expected = "up [1, 2, 3]; delay [1]; delay [2]; heal [2]; heal [1]; stop [1]; stop [2]; wipe [3]; cont [1, 2]; \
        restart [2]; up [2, 3]; kill [1]; down [2, 3]";
    assert_eq!(changes.join("; "), expected);
    ensure!(journal[3].heals("delay") && !journal[3].heals("isolate") && journal[4].heals("isolate"));
    Ok(())
}

#[tokio::test]
async fn exits_that_no_verb_requested_are_reported_once() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up"])?;
    let cluster = ClusterDir::open(&script.dir.path().join("c")).unwrap();
    let exits = async || {
        let exits = cluster.unrequested_exits().await.unwrap();
        assert!(exits.iter().all(|exit| !exit.log_tail.is_empty()));
        exits.iter().map(|exit| (exit.node, exit.is_disk_full)).collect::<Vec<_>>()
    };
    let await_exit = async |node| {
        let line = format!("node {node}: down");
        let is_down = || async { String::from_utf8_lossy(&script.run(&["status"]).ok()?.stdout).find(&line) };
        eventually(CONDITION_TIMEOUT, &line, is_down).await
    };
    let crash = async |node| {
        let pid = fs::read_to_string(cluster.path().join(format!("node-{node}.pid")))?.trim().parse()?;
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL)?;
        await_exit(node).await
    };
    for verb in ["kill", "restart", "restart"] {
        script.run_ok(&[verb, "1"])?;
    }
    assert_eq!(exits().await, []);
    crash(2).await?;
    script.run_ok(&["up"])?;
    script.run_ok(&["disk", "3", "full"])?;
    new_token(&script, 1)?;
    await_exit(3).await?;
    script.run_ok(&["heal"])?;
    script.run_ok(&["up"])?;
    crash(3).await?;
    assert_eq!(exits().await, [(2, false), (3, true), (3, false)]);
    script.run_ok(&["down"])?;
    assert_eq!(exits().await.len(), 3);
    Ok(())
}
