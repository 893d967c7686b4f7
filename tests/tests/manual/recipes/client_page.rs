//! The minimal clients in clients/examples, and the gRPC calls of docs/http.md.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::tools;
use leasehold_tests::Dev;

use super::host::{Host, wait_for_waiters};
use super::page::shown;

const PAGE: &str = "http.md";
const EXAMPLES: &str = "clients/examples";
const LOCK: &str = "orders";
/// By language.
const PROGRAMS: [(&str, &str); 4] =
    [("Python", "smallest.py"), ("JavaScript", "smallest.mjs"), ("Go", "smallest.go"), ("Java", "Smallest.java")];

#[test]
fn the_page_links_to_the_programs() -> Result<()> {
    let page = std::fs::read_to_string(tools::programs().join("../../docs").join(PAGE))?;
    for (language, file) in PROGRAMS {
        let link = format!("[{language}](../{EXAMPLES}/{file})");
        ensure!(page.contains(&link), "docs/{PAGE} lacks the link {link}");
    }
    Ok(())
}

/// The programs that can run here.
fn programs() -> Result<Vec<(&'static str, Command)>> {
    let runners = [tools::python(&["http.client"])?, tools::node(&[])?, tools::go("smallest")?, tools::java()?];
    let there = PROGRAMS.into_iter().zip(runners).filter_map(|((name, file), runner)| Some((name, file, runner?)));
    let command = |(name, file, runner): (&'static str, &str, tools::Runner)| {
        let mut command = runner.command();
        if name != "Go" {
            command.arg(tools::programs().join("../..").join(EXAMPLES).join(file));
        }
        (name, command)
    };
    Ok(there.map(command).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_smallest_programs_wait_in_line_hold_a_lock_and_give_it_back() -> Result<()> {
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    dev.shell(&format!("leasehold acquire {LOCK} --ttl 1h"))?;
    let start = |(name, program)| Host::start(name, folder.path(), &dev, program);
    let mut hosts = programs()?.into_iter().map(start).collect::<Result<Vec<_>>>()?;
    wait_for_waiters(&dev, LOCK, hosts.len() as u64).await?;
    let before = dev.token(LOCK).context("a token")?;
    dev.shell(&format!("leasehold release {LOCK} {before}"))?;
    for host in &mut hosts {
        let status = host.ended().await?;
        let token =
            host.said().trim().strip_prefix("working under fencing token ").and_then(|token| token.parse().ok());
        ensure!(status.success() && token > Some(before), "{status}: {}", host.said());
    }
    ensure!(dev.token(LOCK).is_none(), "somebody has not released it");
    Ok(())
}

#[test]
fn the_grpcurl_commands_work_as_they_stand() -> Result<()> {
    if Command::new("grpcurl").arg("--version").output().is_err() {
        leasehold_testkit::report_skipped("grpcurl is not installed (.ci/run installs it where Go is)");
        return Ok(());
    }
    let fences = shown(PAGE)?;
    let commands = fences.iter().find(|fence| fence.text.starts_with("grpcurl")).context("there are commands")?;
    let told = Dev::start()?.shell(&commands.text)?;
    ensure!(told.contains("granted") && told.contains("\"owner\": \"me\""), "{told}");
    Ok(())
}
