//! Validates the systemd, Kubernetes and Prometheus files in `deploy` with their own tools, and checks that they work
//! as described.

use std::fs;
use std::io::ErrorKind;
use std::process::Command;

use anyhow::{Result, ensure};
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::workspace_root;

/// Runs a tool and returns whether it succeeded, along with its output. If the tool is not installed, reports
/// `skip_reason` and returns `None`.
fn run_if_installed(tool: &mut Command, skip_reason: &str) -> Result<Option<(bool, String)>> {
    match tool.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            leasehold_testkit::report_skipped(&format!("there is no {}; {skip_reason}", tool.get_program().display()));
            Ok(None)
        }
        result => {
            let result = result?;
            let text = String::from_utf8_lossy(&result.stdout) + String::from_utf8_lossy(&result.stderr);
            text.lines().filter_map(|line| line.strip_prefix("SKIPPED: ")).for_each(leasehold_testkit::report_skipped);
            Ok(Some((result.status.success(), text.into_owned())))
        }
    }
}

#[test]
fn promtool_accepts_alert_rules_and_their_tests() -> Result<()> {
    for arguments in [
        ["check", "rules", "alerts.yaml"],
        ["test", "rules", "alerts-test.yaml"],
        ["test", "rules", "cluster-lost-test.yaml"],
        ["test", "rules", "incidents-test.yaml"],
        ["test", "rules", "locks-test.yaml"],
    ] {
        let mut promtool = Command::new("promtool");
        promtool.args(arguments).current_dir(workspace_root().join("deploy/monitoring"));
        let Some((has_passed, output)) = run_if_installed(&mut promtool, "no alert rule is checked")? else { break };
        ensure!(has_passed, "{arguments:?}: {output}");
    }
    Ok(())
}

#[test]
fn systemd_unit_is_valid() -> Result<()> {
    let unit = fs::read_to_string(workspace_root().join("deploy/systemd/leasehold.service"))?;
    let dir = tempfile::tempdir()?;
    let verify = |text: &str| {
        let path = dir.path().join("leasehold.service");
        fs::write(&path, text)?;
        run_if_installed(Command::new("systemd-analyze").arg("verify").arg(&path), "the unit is not checked")
    };
    // The unit's executable must exist. Use a symlink, because the real path may need quoting.
    let program = dir.path().join("leasehold");
    std::os::unix::fs::symlink(leasehold_binary()?, &program)?;
    let unit = unit.replace("/usr/local/bin/leasehold", &program.to_string_lossy());
    let Some((is_accepted, output)) = verify(&unit)? else { return Ok(()) };
    ensure!(is_accepted && output.is_empty(), "{output}");
    let with_typo = verify(&unit.replace("WatchdogSec", "WatchdogSecs"))?.map(|(_, output)| output);
    ensure!(with_typo.is_some_and(|output| output.contains("WatchdogSecs")), "an unknown key was not reported");
    Ok(())
}

#[test]
fn kubernetes_manifest_is_valid() -> Result<()> {
    let text = fs::read_to_string(workspace_root().join("deploy/kubernetes/leasehold.yaml"))?;
    let dir = tempfile::tempdir()?;
    let tool = workspace_root().join("target/tools/kubernetes/bin/kubernetes-validate");
    let validate = |text: &str| {
        let path = dir.path().join("leasehold.yaml");
        fs::write(&path, text)?;
        run_if_installed(
            Command::new(&tool).arg("--strict").arg(&path),
            "the manifest is not checked (tests/run install/kubernetes-validate)",
        )
    };
    let Some((is_accepted, output)) = validate(&text)? else { return Ok(()) };
    ensure!(is_accepted && output.matches("passed").count() == 6, "{output}");
    let with_typo = validate(&text.replace("podManagementPolicy", "podManagementPolice"))?;
    ensure!(with_typo.is_some_and(|(is_accepted, _)| !is_accepted), "an unknown key was accepted");
    Ok(())
}

#[test]
fn helm_chart_is_valid_and_renders_committed_manifest() -> Result<()> {
    let chart = workspace_root().join("tests/scripts/check/chart");
    let checked =
        run_if_installed(Command::new(chart).env("LEASEHOLD_BIN", leasehold_binary()?), "the chart is not checked")?;
    let Some((has_passed, output)) = checked else { return Ok(()) };
    eprint!("{output}");
    ensure!(has_passed, "check failed");
    Ok(())
}

/// Kubernetes and Docker look up the image by its tag, so every deployment file must name the current version.
#[test]
fn image_tags_match_crate_version() -> Result<()> {
    let image = concat!("leasehold:", env!("CARGO_PKG_VERSION"));
    for path in ["deploy/kubernetes/leasehold.yaml", "deploy/container/compose.yaml", "deploy/container/Dockerfile"] {
        let text = fs::read_to_string(workspace_root().join(path))?;
        let images: Vec<&str> = text.split_whitespace().filter(|word| word.starts_with("leasehold:")).collect();
        ensure!(
            images.iter().filter(|word| word.len() > "leasehold:".len()).all(|word| *word == image),
            "{path}: {images:?}"
        );
        ensure!(images.contains(&image), "{path} does not mention {image}");
    }
    Ok(())
}

/// Runs a script of tests/scripts/deploy, which must either finish or report that it was skipped.
fn run_script(name: &str, arguments: &[&str]) -> Result<()> {
    let mut script = Command::new(workspace_root().join("tests/scripts/deploy").join(name));
    script.args(arguments).env("LEASEHOLD_BIN", leasehold_binary()?);
    let Some((has_passed, output)) = run_if_installed(&mut script, "the script is not run")? else { return Ok(()) };
    eprint!("{output}");
    ensure!(has_passed && (output.contains("SKIPPED: ") || output.contains(" done\n")), "check failed");
    Ok(())
}

#[test]
fn pods_start_in_parallel_and_survive_rolling_replacement() -> Result<()> {
    run_script("pods", &[])
}

#[test]
#[ignore = "slow: tests/run evidence runbooks"]
fn pods_work_on_ipv6() -> Result<()> {
    run_script("pods", &["--ipv6"])
}

#[test]
#[ignore = "slow: tests/run evidence runbooks"]
fn production_walkthrough_succeeds() -> Result<()> {
    run_script("production", &[])
}
