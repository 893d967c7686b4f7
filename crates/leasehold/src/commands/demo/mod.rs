//! `leasehold demo`: starts a cluster, kills its leader, and shows that a lock survives.

use std::future::Future;
use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::local_cluster::{LocalCluster, LocalClusterOptions};
use leasehold_cli::output::{print_notice, print_output, program_command};
use leasehold_cli::signals::{self, Signals};
use leasehold_platform::net::Dialer;

use crate::config::DEMO_STORE_NAME;

mod scenario;
mod secure;

use scenario::Scenario;
use secure::SecureDemo;

#[derive(Debug, clap::Args)]
pub(crate) struct DemoArgs {
    /// Number of nodes to start
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(3..=9))]
    nodes: u64,
    /// Exit after the demo instead of leaving the cluster running
    #[arg(long)]
    exit: bool,
    /// Enable TLS with a generated cluster secret, and show which clients are rejected
    #[arg(long)]
    secure: bool,
}

const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The nodes serve a Dapr store, so that the user can try it after the demo.
const CLUSTER_OPTIONS: LocalClusterOptions<'_> = LocalClusterOptions {
    dir_prefix: "leasehold-demo-",
    parent_dir: None,
    prefer_default_ports: true,
    enable_redis: false,
    node_flags: &["--dapr-store", DEMO_STORE_NAME],
};

pub(super) async fn run(args: DemoArgs) -> Result<Exit, Failure> {
    let mut signals = Signals::for_termination()?;
    let secure_demo = if args.secure { Some(SecureDemo::new()?) } else { None };
    let mut nodes = start_cluster(args.nodes, secure_demo.as_ref()).await?;
    let result = tokio::select! {
        told = run_scenario(&mut nodes, args.exit, secure_demo.as_ref()) => told,
        signal = signals.next() => Ok(Exit::Custom(signals::exit_code(signal))),
    };
    nodes.kill_all().await;
    if let Err(failure) = &result {
        print_notice(&format!("leasehold: the demo failed: {}", failure.message));
        print_notice(&format!("leasehold: node logs saved in {}", nodes.keep_dir().display()));
        return Ok(failure.exit);
    }
    result
}

/// Starts all nodes on the default ports. Retries with free ports if another process binds one of them first.
async fn start_cluster(count: u64, secure_demo: Option<&SecureDemo>) -> Result<LocalCluster, Failure> {
    let mut flags = CLUSTER_OPTIONS.node_flags.to_vec();
    flags.extend(secure_demo.iter().flat_map(|secure_demo| ["--secret-file", secure_demo.secret_path()]));
    let options = LocalClusterOptions { node_flags: &flags, ..CLUSTER_OPTIONS };
    let mut nodes = LocalCluster::prepare(count, options)?;
    if !nodes.start_all().await? {
        nodes.kill_all().await;
        nodes = LocalCluster::prepare(count, LocalClusterOptions { prefer_default_ports: false, ..options })?;
        nodes.start_all().await?;
    }
    Ok(nodes)
}

/// Runs all steps, then keeps the cluster running for the user unless `exit_when_done` is set.
async fn run_scenario(
    nodes: &mut LocalCluster,
    exit_when_done: bool,
    secure_demo: Option<&SecureDemo>,
) -> Result<Exit, Failure> {
    let scenario = Scenario::new(secure_demo.map_or_else(Dialer::tcp, SecureDemo::dialer));
    Box::pin(scenario.run(nodes)).await?;
    if let Some(secure_demo) = secure_demo {
        Box::pin(secure_demo.run(&scenario, nodes)).await?;
    }
    if exit_when_done {
        return Ok(Exit::Ok);
    }
    print_output("");
    print_output("The cluster keeps running until you press Ctrl-C. Try this in another terminal:");
    print_output("");
    print_output(&format!("  export LEASEHOLD_ENDPOINTS={}", nodes.endpoints().join(",")));
    let scheme = if secure_demo.is_some() { "https://" } else { "" };
    let http: Vec<_> = nodes.addresses().map(|node| format!("{scheme}{}", node.http)).collect();
    print_output(&format!("  export LEASEHOLD_HTTP={}", http.join(",")));
    if let Some(secure_demo) = secure_demo {
        print_output(&format!("  export LEASEHOLD_SECRET_FILE={}", secure_demo.secret_path()));
    }
    let leasehold = program_command();
    print_output(&format!("  {leasehold} cluster status"));
    print_output(&format!("  {leasehold} acquire my-lock --ttl 1m"));
    print_output(&format!("  {leasehold} get my-lock"));
    print_output(&format!("  {leasehold} lock other-lock -- sh -c 'echo \"token $LEASEHOLD_TOKEN\"; sleep 5'"));
    std::future::pending().await
}

/// Runs a step, and fails if it takes longer than `STEP_TIMEOUT`.
async fn with_step_timeout<T>(description: &str, step: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    match tokio::time::timeout(STEP_TIMEOUT, step).await {
        Ok(result) => result.map_err(|failure| Failure::internal(format!("{description}: {}", failure.message))),
        Err(_) => Err(Failure::internal(format!("timed out after {STEP_TIMEOUT:?} waiting for {description}"))),
    }
}
