//! Tests the web console in a real browser, the way an on-call operator would use it.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_system_tests::acquire_all_cluster_permits;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, leasehold_binary};
use leasehold_testkit::third_party::{Program, tools};
use serde_json::{Value, json};

use crate::secured::SecuredCluster;

const PASSWORD: &str = "of-the-operators";
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_finds_and_force_releases_most_contended_lock() -> Result<()> {
    let Some(browser) = tools::find_browser()? else { return Ok(()) };
    // A browser beside other clusters starves the nodes, and the console then correctly reports them as degraded.
    let _permits = acquire_all_cluster_permits().await;
    let extra_args = vec!["--console-password".to_owned(), PASSWORD.to_owned(), "--tls-names=node.test".to_owned()];
    let cluster = Cluster::start(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() }).await?;
    let tracked = Command::new(leasehold_binary()?)
        .args(["track", "cron/backup", "--namespace", "ops", "--held-max", "1s"])
        .env("LEASEHOLD_ENDPOINTS", cluster.endpoints().join(","))
        .output()?;
    ensure!(tracked.status.success(), "{tracked:?}");
    let profile = tempfile::tempdir()?;
    let mut command = browser.command();
    command.arg(tools::programs_dir().join("browser/console.js"));
    command.env("LEASEHOLD_HTTP", cluster.node(1).http_address()).env("LEASEHOLD_CONSOLE_PASSWORD", PASSWORD);
    command.env("LEASEHOLD_PROFILE", profile.path());
    let output = Program::start("console.js", command)?.finish(PROGRAM_TIMEOUT).await?;
    ensure!(output.len() > 5 && output.iter().all(|line| line.starts_with("saw ")), "{output:#?}");
    Ok(())
}

/// The cluster that a scenario runs against.
#[derive(Clone, Copy)]
enum Setup {
    /// This many nodes, with a console password.
    Nodes(u64),
    NoPassword,
    Tls,
}

/// Runs a scenario of a program that uses `browser/scenario.js`.
async fn run_scenario(program: &str, name: &str, setup: Setup) -> Result<()> {
    let Some(browser) = tools::find_browser()? else { return Ok(()) };
    let _permits = acquire_all_cluster_permits().await;
    let directory = tempfile::tempdir()?;
    let mut command = browser.command();
    let one_node = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let (cluster, scheme) = match setup {
        Setup::Nodes(nodes) => {
            let extra_args = vec!["--console-password".to_owned(), PASSWORD.to_owned()];
            (Cluster::start(ClusterOptions { nodes, extra_args, ..one_node }).await?, "http")
        }
        Setup::NoPassword => (Cluster::start(one_node).await?, "http"),
        Setup::Tls => {
            let secured = SecuredCluster::start(directory.path(), one_node).await?;
            command.env("LEASEHOLD_SECRET_FILE", &secured.secret_file);
            (secured.cluster, "https")
        }
    };
    let describe = |id| {
        let node = cluster.node(id);
        let url = format!("{scheme}://{}", node.http_address());
        json!({"id": id, "pid": node.pid(), "address": node.client_address(), "url": url})
    };
    command.arg(tools::programs_dir().join(format!("browser/{program}.js"))).arg(name);
    command.env("LEASEHOLD_NODES", cluster.ids().into_iter().map(describe).collect::<Value>().to_string());
    command.env("LEASEHOLD_BIN", leasehold_binary()?).env("LEASEHOLD_CONSOLE_PASSWORD", PASSWORD);
    command.env("LEASEHOLD_PROFILE", directory.path().join("profile"));
    Program::start(name, command)?.finish(PROGRAM_TIMEOUT).await?;
    Ok(())
}

/// Defines a module for a program, with a test for each of its scenarios.
macro_rules! scenarios {
    ($program:ident: $($name:ident on $setup:expr,)*) => {
        mod $program {
            use super::{Result, Setup, run_scenario};
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() -> Result<()> {
                    run_scenario(stringify!($program), stringify!($name), $setup).await
                }
            )*
        }
    };
}

scenarios! { incidents:
    shrinking_pool on Setup::Nodes(1),
    status_error on Setup::Nodes(3),
    never_renewed on Setup::Nodes(3),
    frozen_holder on Setup::Nodes(1),
    permit_goes_to_waiter on Setup::Nodes(1),
    what_remains on Setup::Nodes(1),
    killed_serving_node on Setup::Nodes(3),
    frozen_serving_node on Setup::Nodes(3),
    failed_and_running on Setup::Nodes(1),
    no_password on Setup::NoPassword,
}

scenarios! { everyday:
    cancel_wait on Setup::Nodes(1),
    cancel_as_principal on Setup::Tls,
    identity on Setup::Tls,
    search on Setup::Nodes(1),
    longest_held on Setup::Nodes(1),
    request_in_flight on Setup::Nodes(1),
    own_polls on Setup::Nodes(1),
    reload_and_stale_notice on Setup::Nodes(1),
    loss_keeps_ageing on Setup::Nodes(1),
}
