//! Runs `cluster.sh check`, the scenarios in `deploy/local`, and the examples of both in the manual.

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{acquire_all_cluster_permits, acquire_cluster_permit, code_blocks};
use leasehold_testkit::workspace_root;

use crate::cluster_script::ClusterScript;

/// Runs bash in a temporary directory that has `deploy`, and returns its output if it exits with `code`.
fn run_bash(script: &ClusterScript, arguments: &[&str], code: i32) -> Result<String> {
    let dir = script.dir.path();
    if !dir.join("deploy").exists() {
        std::os::unix::fs::symlink(workspace_root().join("deploy"), dir.join("deploy"))?;
    }
    let output = script.command("bash").args(arguments).current_dir(dir).env("TMPDIR", dir).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{arguments:?}: {}\n{text}", output.status);
    Ok(text)
}

async fn run_scenario(arguments: &[&str], code: i32) -> Result<String> {
    run_scenario_on(3, arguments, code).await
}

async fn run_scenario_on(node_count: usize, arguments: &[&str], code: i32) -> Result<String> {
    // Five nodes of a debug build need a whole core under the check's load. With less, the run is inconclusive.
    let _permit = if node_count > 3 { acquire_all_cluster_permits().await } else { acquire_cluster_permit().await };
    let script = ClusterScript::new()?;
    let text = run_bash(&script, arguments, code)?;
    ensure!(std::net::TcpStream::connect(script.client_address(1)).is_err(), "{arguments:?} has left a node running");
    let path = text.lines().find_map(|line| line.strip_prefix("Timeline: ")).context("no timeline")?;
    Ok(std::fs::read_to_string(path)? + &text)
}

async fn ensure_passes(arguments: &[&str]) -> Result<String> {
    ensure_passes_on(3, arguments).await
}

async fn ensure_passes_on(node_count: usize, arguments: &[&str]) -> Result<String> {
    let text = run_scenario_on(node_count, arguments, 0).await?;
    ensure!(text.lines().any(|line| line.starts_with("PASSED: ") && line.contains("leasehold chaos")), "{text}");
    for check in [
        "no two holders",
        "a lock held",
        "fencing tokens",
        "each lock is",
        "service resumes",
        "no node exits",
        "grants stay within",
    ] {
        ensure!(text.lines().any(|line| line.starts_with(check) && line.ends_with(" ok")), "{check}: {text}");
    }
    Ok(text)
}

fn block_with(page: &str, part: &str) -> Result<String> {
    let blocks = code_blocks(&std::fs::read_to_string(workspace_root().join(page))?);
    Ok(blocks.into_iter().find(|block| block.text.contains(part)).context("no such code block")?.text)
}

#[tokio::test]
async fn partitioned_leader_passes() -> Result<()> {
    ensure_passes(&["deploy/local/partitioned-leader.sh"]).await.map(drop)
}

#[tokio::test]
async fn clock_jump_passes() -> Result<()> {
    ensure_passes(&["deploy/local/clock-jump.sh"]).await.map(drop)
}

#[tokio::test]
async fn lost_disk_passes() -> Result<()> {
    ensure_passes(&["deploy/local/lost-disk.sh"]).await.map(drop)
}

#[tokio::test]
async fn random_faults_passes_with_five_nodes_and_a_secret() -> Result<()> {
    let seed = (std::process::id() % 32_768).to_string();
    let arguments = ["deploy/local/random-faults.sh", "--nodes", "5", "--secret-file", "secret", "10", &seed];
    println!("to repeat the faults of seed {seed}, run: {}", arguments.join(" "));
    ensure_passes_on(5, &arguments).await.map(drop)
}

#[tokio::test]
async fn rolled_back_disks_fails_with_the_operations_that_show_it() -> Result<()> {
    let text = run_scenario(&["deploy/local/rolled-back-disks.sh"], 1).await?;
    ensure!(text.contains("\nFAILED: the cluster violated ") && text.contains("\nA violation of "), "{text}");
    ensure!(text.lines().any(|line| line.contains(" s to ") && line.contains(" -> ")), "{text}");
    Ok(())
}

#[tokio::test]
async fn scenario_of_the_chaos_page_passes_and_its_timeline_shows_the_faults() -> Result<()> {
    let scenario = block_with("docs/chaos.md", "check faults")?;
    ensure!(scenario.lines().count() <= 10);
    let text = ensure_passes_on(5, &["-c", &scenario]).await?;
    for part in ["on 5 nodes", "under 3 faults", "cut 1 2 --one-way</title>", "disk 3 500ms</title>"] {
        ensure!(text.contains(part), "{part}: {text}");
    }
    Ok(())
}

#[tokio::test]
async fn example_of_the_readme_passes() -> Result<()> {
    ensure_passes(&["-ec", &block_with("README.md", "cluster.sh check")?]).await.map(drop)
}

#[tokio::test]
async fn failed_expectation_of_a_scenario_fails_it() -> Result<()> {
    let scenario = ". deploy/local/lib/scenario.sh; Names=(a 'b c'); f() { failed \"${Names[1]} $1\"; }; check f d";
    let text = run_scenario(&["-c", scenario], 1).await?;
    let (timeline, output) = text.split_once("</html>").context("no timeline")?;
    ensure!(timeline.contains("FAILED: b c d") && output.contains("\nFAILED: b c d\n"), "{text}");
    ensure!(!text.contains("INCONCLUSIVE"), "{text}");
    Ok(())
}

/// A job that survives keeps the output open, so the test waits for its line.
#[tokio::test]
async fn background_jobs_of_a_function_end_with_it() -> Result<()> {
    let scenario = ". deploy/local/lib/scenario.sh
        f() { (sh -c 'touch started; sleep 60; echo survived'; true) & eventually test -e started; return 3; }
        check f";
    let text = run_scenario(&["-c", scenario], 2).await?;
    ensure!(text.contains("(exit status: 3)") && !text.contains("survived"), "{text}");
    Ok(())
}

#[tokio::test]
async fn removed_node_need_not_serve() -> Result<()> {
    let scenario = ". deploy/local/lib/scenario.sh; f() { eventually leasehold cluster remove 3; cluster delay 1 1ms; sleep 5; }; check f";
    let text = ensure_passes(&["-c", scenario]).await?;
    ensure!(text.contains("Node 3 is not a member"), "{text}");
    Ok(())
}

#[tokio::test]
async fn clients_keep_to_the_ttl_limits_of_the_cluster() -> Result<()> {
    let scenario = ". deploy/local/lib/scenario.sh; leasehold limits set ttl-min=5s ttl-max=30s; cluster delay 1 1ms
        lists_a_lock() { leasehold ls | grep /lock-; }
        watch_for_five_seconds() { sleep 5; eventually lists_a_lock; }
        check watch_for_five_seconds";
    ensure_passes(&["-c", scenario]).await.map(drop)
}

#[tokio::test]
async fn node_that_lost_its_port_to_another_process_is_inconclusive() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let script = ClusterScript::new()?;
    script.run_ok(&["up"])?;
    script.run_ok(&["kill", "3"])?;
    let _other_process = std::net::TcpListener::bind(script.client_address(3))?;
    let text = run_bash(&script, &["deploy/local/cluster.sh", "check", "--", "true"], 2)?;
    ensure!(text.contains("\nINCONCLUSIVE: cannot bring all nodes back"), "{text}");
    Ok(())
}

#[test]
fn windows_line_ends_are_named_as_the_cause() -> Result<()> {
    for line in ["deploy/local/cluster.sh kill 1\r", ". deploy/local/lib/scenario.sh --nodes 5\r"] {
        let text = run_bash(&ClusterScript::new()?, &["-c", line], 64)?;
        ensure!(text.contains("has Windows line ends"), "{text}");
    }
    Ok(())
}

#[test]
fn usage_of_check_names_the_script() -> Result<()> {
    let text = run_bash(&ClusterScript::new()?, &["deploy/local/cluster.sh", "check"], 64)?;
    ensure!(text.contains("Usage: cluster.sh check [OPTIONS] -- <CMD>..."), "{text}");
    Ok(())
}

/// The second run also shows that the locks which the first has left behind cause no violation.
#[tokio::test]
async fn incomplete_run_is_inconclusive_and_still_ends_the_faults() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let script = ClusterScript::new()?;
    let check = |line| run_bash(&script, &["deploy/local/cluster.sh", "check", "--", "sh", "-ec", line], 2);
    ensure!(check("true")?.contains("run: cluster.sh up"));
    script.run_ok(&["up"])?;
    let text = check("c=deploy/local/cluster.sh; $c isolate 1; $c stop 2; $c kill 3; exit 3")?;
    ensure!(text.contains("\nINCONCLUSIVE: the command failed (exit status: 3)"), "{text}");
    let status = script.run_ok(&["status"])?;
    ensure!(status.matches(": running").count() == 3 && !status.contains("fault:"), "{status}");
    let text = check("true")?;
    ensure!(text.contains("\nINCONCLUSIVE: only "), "{text}");
    Ok(())
}
