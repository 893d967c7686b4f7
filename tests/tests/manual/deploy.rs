//! What `deploy` has for systemd, Kubernetes and Prometheus is accepted by their tools, and does what it says.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::leasehold_binary;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// What a tool says. None if it is not there: `without` says what is not tested then.
fn said(tool: &mut Command, without: &str) -> Result<Option<(bool, String)>> {
    match tool.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            leasehold_testkit::report_skipped(&format!("there is no {}; {without}", tool.get_program().display()));
            Ok(None)
        }
        ran => {
            let ran = ran?;
            let text = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
            text.lines().filter_map(|line| line.strip_prefix("SKIPPED: ")).for_each(leasehold_testkit::report_skipped);
            Ok(Some((ran.status.success(), text.into_owned())))
        }
    }
}

#[test]
fn promtool_accepts_the_alert_rules_and_their_tests() -> Result<()> {
    for arguments in [
        ["check", "rules", "alerts.yaml"],
        ["test", "rules", "alerts-test.yaml"],
        ["test", "rules", "incidents-test.yaml"],
    ] {
        let mut promtool = Command::new("promtool");
        promtool.args(arguments).current_dir(repository().join("deploy/monitoring"));
        let Some((has_passed, words)) = said(&mut promtool, "no alert rule is checked")? else { break };
        ensure!(has_passed, "{arguments:?}: {words}");
    }
    Ok(())
}

#[test]
fn systemd_accepts_the_unit() -> Result<()> {
    let unit = fs::read_to_string(repository().join("deploy/systemd/leasehold.service"))?;
    let folder = tempfile::tempdir()?;
    let verify = |text: &str| {
        let path = folder.path().join("leasehold.service");
        fs::write(&path, text)?;
        said(Command::new("systemd-analyze").arg("verify").arg(&path), "the unit is not checked")
    };
    // The program must exist, and its own path may need quoting.
    let program = folder.path().join("leasehold");
    std::os::unix::fs::symlink(leasehold_binary()?, &program)?;
    let unit = unit.replace("/usr/local/bin/leasehold", &program.to_string_lossy());
    let Some((is_accepted, words)) = verify(&unit)? else { return Ok(()) };
    ensure!(is_accepted && words.is_empty(), "{words}");
    let flaws = verify(&unit.replace("WatchdogSec", "WatchdogSecs"))?.map(|(_, words)| words);
    ensure!(flaws.is_some_and(|words| words.contains("WatchdogSecs")), "an unknown line is not noticed");
    Ok(())
}

#[test]
fn kubernetes_accepts_the_manifest() -> Result<()> {
    let text = fs::read_to_string(repository().join("deploy/kubernetes/leasehold.yaml"))?;
    let folder = tempfile::tempdir()?;
    let tool = repository().join("target/tools/kubernetes/bin/kubernetes-validate");
    let validate = |text: &str| {
        let path = folder.path().join("leasehold.yaml");
        fs::write(&path, text)?;
        said(
            Command::new(&tool).arg("--strict").arg(&path),
            "the manifest is not checked (tests/run kubernetes-install)",
        )
    };
    let Some((is_accepted, words)) = validate(&text)? else { return Ok(()) };
    ensure!(is_accepted && words.matches("passed").count() == 5, "{words}");
    let flaws = validate(&text.replace("podManagementPolicy", "podManagementPolice"))?;
    ensure!(flaws.is_some_and(|(is_accepted, _)| !is_accepted), "an unknown key is not noticed");
    Ok(())
}

#[test]
fn the_manifest_is_rendered_from_a_chart_that_helm_and_kubernetes_accept() -> Result<()> {
    let chart = repository().join("tests/scripts/chart");
    let checked = said(Command::new(chart).env("LEASEHOLD_BIN", leasehold_binary()?), "the chart is not checked")?;
    let Some((has_passed, words)) = checked else { return Ok(()) };
    eprint!("{words}");
    ensure!(has_passed, "it has failed");
    Ok(())
}

/// Kubernetes and Docker look for an image with this tag.
#[test]
fn images_have_the_version_of_this_build() -> Result<()> {
    let image = concat!("leasehold:", env!("CARGO_PKG_VERSION"));
    for path in ["deploy/kubernetes/leasehold.yaml", "deploy/container/compose.yaml", "deploy/container/Dockerfile"] {
        let text = fs::read_to_string(repository().join(path))?;
        let named: Vec<&str> = text.split_whitespace().filter(|word| word.starts_with("leasehold:")).collect();
        ensure!(
            named.iter().filter(|word| word.len() > "leasehold:".len()).all(|word| *word == image),
            "{path}: {named:?}"
        );
        ensure!(named.contains(&image), "{path} does not name {image}");
    }
    Ok(())
}

/// Three builds of one image at the same time take three times the memory, and can fail.
#[test]
fn compose_builds_the_image_once_and_asks_no_registry_for_it() -> Result<()> {
    let text = fs::read_to_string(repository().join("deploy/container/compose.yaml"))?;
    let (shared, services) = text.split_once("\nservices:\n").context("it has services")?;
    ensure!(!shared.contains("build:") && services.matches("build:").count() == 1, "not once: {text}");
    ensure!(shared.contains("\n  pull_policy: never\n"), "another image of that name would be pulled: {text}");
    Ok(())
}

/// Takes longer than 5 s: a cluster is formed, and each of its nodes is replaced twice.
#[test]
fn pods_start_together_and_are_replaced_one_by_one() -> Result<()> {
    let pods = repository().join("tests/scripts/pods");
    let Some((has_passed, words)) = said(Command::new(pods).env("LEASEHOLD_BIN", leasehold_binary()?), "no pods")?
    else {
        return Ok(());
    };
    eprint!("{words}");
    ensure!(has_passed && (words.contains("SKIPPED: ") || words.ends_with("done\n")), "it has failed");
    Ok(())
}
