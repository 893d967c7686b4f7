//! `leasehold demo`: starts a cluster, kills its leader, and shows that a lock survives.

use std::future::Future;
use std::time::Duration;

use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, print_output, program_command};
use leasehold_command_io::signals::{self, Signals};
use leasehold_local_cluster::{DEMO_STORE_NAME, LocalCluster, LocalClusterOptions, Ports};
use leasehold_platform::net::Dialer;

mod scenario;
mod secure;

use scenario::Scenario;
use secure::SecureDemo;

#[derive(Debug, clap::Args)]
pub struct DemoArgs {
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

pub fn run(args: DemoArgs) -> crate::CommandFuture {
    Box::pin(run_command(args))
}

async fn run_command(args: DemoArgs) -> Result<Exit, Failure> {
    let mut signals = Signals::for_termination()?;
    let secure_demo = if args.secure { Some(SecureDemo::new()?) } else { None };
    // The nodes serve a Dapr store, so that the user can try it after the demo.
    let mut node_flags = vec!["--dapr-store", DEMO_STORE_NAME, "--dapr-app-id", "default"];
    node_flags.extend(secure_demo.iter().flat_map(|secure_demo| ["--secret-file", secure_demo.secret_path()]));
    let (dir_prefix, ports) = ("leasehold-demo-", Ports::PreferDefault);
    let options = LocalClusterOptions { dir_prefix, ports, node_flags: &node_flags, ..Default::default() };
    let dialer = secure_demo.as_ref().map_or_else(Dialer::tcp, SecureDemo::dialer);
    let mut nodes = tokio::select! {
        nodes = LocalCluster::launch(args.nodes, options, &dialer) => nodes?,
        signal = signals.next() => return Ok(Exit::Custom(signals::exit_code(signal))),
    };
    let result = tokio::select! {
        told = run_scenario(&mut nodes, Scenario::new(dialer), args.exit, secure_demo.as_ref()) => told,
        signal = signals.next() => Ok(Exit::Custom(signals::exit_code(signal))),
    };
    if let Err(failure) = &result {
        print_notice(&format!("leasehold: the demo failed: {}", failure.message));
        print_notice(&format!("leasehold: node logs saved in {}", nodes.keep_dir().display()));
        return Ok(failure.exit);
    }
    result
}

/// Runs all steps, then keeps the cluster running for the user unless `exit_when_done` is set.
async fn run_scenario(
    nodes: &mut LocalCluster,
    scenario: Scenario,
    exit_when_done: bool,
    secure_demo: Option<&SecureDemo>,
) -> Result<Exit, Failure> {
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
    let http: Vec<_> = nodes.addresses().iter().map(|node| format!("{scheme}{}", node.http)).collect();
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
