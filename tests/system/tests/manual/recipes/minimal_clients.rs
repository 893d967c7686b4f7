//! Tests the minimal clients in clients/examples, which docs/reference/http.md links to.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::DevNode;
use leasehold_testkit::third_party::tools;

use super::host::{Host, wait_for_waiters};

const HTTP_PAGE: &str = "reference/http.md";
const EXAMPLES_DIR: &str = "clients/examples";
const LOCK_NAME: &str = "orders";
/// The example file for each language.
const PROGRAMS: [(&str, &str); 4] =
    [("Python", "smallest.py"), ("JavaScript", "smallest.mjs"), ("Go", "smallest.go"), ("Java", "Smallest.java")];

#[test]
fn http_reference_links_to_every_minimal_client() -> Result<()> {
    let page = std::fs::read_to_string(tools::programs_dir().join("../../docs").join(HTTP_PAGE))?;
    for (language, file) in PROGRAMS {
        let link = format!("[{language}](../../{EXAMPLES_DIR}/{file})");
        ensure!(page.contains(&link), "docs/{HTTP_PAGE} lacks the link {link}");
    }
    Ok(())
}

/// Returns a command for each example whose runtime is installed.
fn runnable_programs() -> Result<Vec<(&'static str, Command)>> {
    let runners = [
        tools::find_python(&["http.client"])?,
        tools::find_nodejs(&[])?,
        tools::find_go_program("smallest")?,
        tools::find_java()?,
    ];
    let installed = PROGRAMS.into_iter().zip(runners).filter_map(|((name, file), runner)| Some((name, file, runner?)));
    let command = |(name, file, runner): (&'static str, &str, tools::Launcher)| {
        let mut command = runner.command();
        if name != "Go" {
            command.arg(tools::programs_dir().join("../..").join(EXAMPLES_DIR).join(file));
        }
        (name, command)
    };
    Ok(installed.map(command).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minimal_clients_queue_acquire_and_release() -> Result<()> {
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    dev.run_shell(&format!("leasehold acquire {LOCK_NAME} --ttl 1h"))?;
    let start = |(name, program)| Host::start(name, dir.path(), &dev, program);
    let mut hosts = runnable_programs()?.into_iter().map(start).collect::<Result<Vec<_>>>()?;
    wait_for_waiters(&dev, LOCK_NAME, hosts.len() as u64).await?;
    let before = dev.holder_token(LOCK_NAME).context("a token")?;
    dev.run_shell(&format!("leasehold release {LOCK_NAME} {before}"))?;
    for host in &mut hosts {
        let status = host.wait_for_exit().await?;
        let token =
            host.output().trim().strip_prefix("working under fencing token ").and_then(|token| token.parse().ok());
        ensure!(status.success() && token > Some(before), "{status}: {}", host.output());
    }
    ensure!(dev.holder_token(LOCK_NAME).is_none(), "the lock was not released");
    Ok(())
}
