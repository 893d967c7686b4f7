//! Tests what `cluster.sh check` counts as a fault, whom it blames, and its JSON.

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::workspace_root;
use serde_json::Value;

use crate::cluster_script::ClusterScript;

/// Runs these lines of `sh` under `cluster.sh check` on a new cluster, with the script as `$0`. Returns the verdict if
/// the check exits with `code`.
async fn check(lines: &str, code: i32) -> Result<Value> {
    let _permit = acquire_cluster_permit().await;
    let (script, path) = (ClusterScript::new()?, workspace_root().join("deploy/local/cluster.sh"));
    script.run_ok(&["up"])?;
    let mut command = script.command(&path);
    command.args(["check", "-o", "json", "--", "sh", "-ec", lines]).arg(&path).current_dir(script.dir.path());
    let output = command.output()?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.code() == Some(code), "{}\n{out}\n{err}", output.status);
    serde_json::from_str(&out).with_context(|| format!("stdout is not one object: {out}"))
}

fn list<'a>(verdict: &'a Value, key: &str) -> Result<&'a [Value]> {
    Ok(verdict[key].as_array().with_context(|| format!("no {key} in {verdict}"))?)
}

fn ensure_reason(verdict: &Value, start: &str) -> Result<()> {
    ensure!(verdict["reason"].as_str().is_some_and(|reason| reason.starts_with(start)), "{verdict}");
    Ok(())
}

#[tokio::test]
async fn fault_in_the_last_line_stays_until_the_cluster_has_reacted() -> Result<()> {
    let verdict = check(r#"echo output; sleep 2; "$0" stop leader"#, 0).await?;
    let [fault] = list(&verdict, "faults")? else { anyhow::bail!("{verdict}") };
    let (frozen, pause) = (&fault["nodes"][0], fault["pause"]["duration_ms"].as_u64());
    // No follower campaigns before the shortest election timeout.
    ensure!(fault["acted"] == true && pause >= Some(200), "{verdict}");
    let leaders = list(&verdict, "leaders")?;
    ensure!(leaders.iter().any(|leader| leader["node"] == *frozen), "{verdict}");
    let is_during_fault = |leader: &Value| leader["started_ms"].as_u64() < fault["ended_ms"].as_u64();
    ensure!(leaders.iter().any(|leader| leader["node"] != *frozen && is_during_fault(leader)), "{verdict}");
    let apis = list(&verdict, "apis")?;
    ensure!(apis.len() == 3 && apis.iter().all(|api| api["grants"].as_u64() > Some(0)), "{verdict}");
    Ok(())
}

#[tokio::test]
async fn delay_of_zero_is_no_fault() -> Result<()> {
    let verdict = check(r#""$0" delay 1 0; sleep 5"#, 2).await?;
    ensure!(list(&verdict, "faults")?.is_empty(), "{verdict}");
    let sum = |key, field: &str| {
        Ok::<_, anyhow::Error>(list(&verdict, key)?.iter().filter_map(|row| row[field].as_u64()).sum::<u64>())
    };
    ensure!(sum("apis", "without_result")? == sum("without_result", "operations")?, "{verdict}");
    Ok(())
}

#[tokio::test]
async fn crash_fails_the_run_even_if_the_scenario_starts_the_node_again() -> Result<()> {
    let lines = r#"kill -9 "$(cat "$LEASEHOLD_LOCAL_DIR/node-2.pid")"
        until "$0" status | grep -q 'node 2: down'; do sleep 0.1; done
        "$0" restart 2"#;
    let verdict = check(lines, 1).await?;
    ensure_reason(&verdict, "node 2 exited at ")?;
    ensure!(verdict["exits"][0]["log"][0].is_string(), "{verdict}");
    Ok(())
}

#[tokio::test]
async fn full_disk_explains_an_exit() -> Result<()> {
    let verdict = check(r#"sleep 2; "$0" disk 2 full"#, 0).await?;
    ensure!(verdict["exits"][0]["explanation"] == "its disk was full", "{verdict}");
    Ok(())
}

#[tokio::test]
async fn changed_limit_is_not_blamed_on_the_cluster() -> Result<()> {
    for limit in ["ttl-min=10s", "leases-max=1"] {
        let verdict = check(&format!(r#""$0" restart 3; "$LEASEHOLD_BIN" limits set {limit}"#), 2).await?;
        ensure_reason(&verdict, "node 1 works, but rejects")?;
    }
    Ok(())
}
