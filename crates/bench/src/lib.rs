//! `leasehold bench`: generates load on a cluster, and runs the same workloads on other systems. crates/bench/README.md
//! explains the results.
//!
//! The load generator shares the machine with the nodes that it measures, so it must be cheap. It uses the generated
//! gRPC stubs directly. One task owns each connection, and all clients of that connection are small state machines
//! within that task (`client_group.rs`, `virtual_client.rs`).
//!
//! Dependencies point one way: `compare` uses `drivers`, and both use `load`, the load generator.

use std::path::Path;

use futures_util::future::BoxFuture;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use leasehold_command_io::signals::{self, Signals};
use leasehold_local_cluster::{LocalCluster, LocalClusterOptions, TemporarySecret};
use leasehold_platform::net::Dialer;

mod compare;
mod drivers;
mod load;
mod options;

use drivers::noop_server;
use load::schedule::StopFlag;
use load::{RunPlan, Workload, connection, report};
use options::LoadArgs;

/// A `bench` subcommand and its flags.
pub type BenchCommand = options::BenchCommand<compare::CompareArgs>;

/// Runs a `bench` subcommand.
///
/// The future is boxed so that the load generator is compiled only in this crate. An `async fn` would be compiled again
/// in every crate that awaits it.
pub fn run(command: BenchCommand) -> BoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(run_command(command))
}

async fn run_command(command: BenchCommand) -> Result<Exit, Failure> {
    let command = match command {
        BenchCommand::Compare(args) => return Box::pin(compare::run(args)).await,
        BenchCommand::Hollow(args) => return noop_server::run(args).await,
        command => command,
    };
    let Some((workload, load_args)) = command.workload() else {
        return Err(Failure::internal("unknown workload"));
    };
    let uses_concurrency = !matches!(workload, Workload::Sessions { .. });
    let connections =
        if uses_concurrency { load_args.connections.min(load_args.concurrency) } else { load_args.connections };
    options::validate_args(&workload, load_args, connections)?;
    let stop = StopFlag::default();
    if !load_args.start {
        return run_until_signaled(&stop, run_workload(workload, load_args, connections, None, &stop)).await;
    }
    // A secret passed by the user may belong to another cluster, so the local nodes use a temporary one.
    let secret = load_args.client.connection.has_secret().then(TemporarySecret::new).transpose()?;
    let flags: Vec<&str> = secret.iter().flat_map(|secret| ["--secret-file", secret.path()]).collect();
    let dialer = secret.as_ref().map_or_else(Dialer::tcp, TemporarySecret::dialer);
    run_until_signaled(&stop, async {
        let mut nodes = launch_cluster(None, false, &flags, &dialer).await?;
        run_workload(workload, load_args, connections, Some((&mut nodes, &dialer)), &stop).await
    })
    .await
}

/// Starts three nodes whose data is under `parent_dir`, or in the system's temporary directory.
async fn launch_cluster(
    parent_dir: Option<&Path>,
    enable_redis: bool,
    node_flags: &[&str],
    dialer: &Dialer,
) -> Result<LocalCluster, Failure> {
    let dir_prefix = "leasehold-bench-";
    let options = LocalClusterOptions { dir_prefix, parent_dir, enable_redis, node_flags, ..Default::default() };
    LocalCluster::launch(3, options, dialer).await
}

/// Runs one measurement and prints the result.
async fn run_workload(
    workload: Workload,
    load_args: &LoadArgs,
    connections: usize,
    local_cluster: Option<(&mut LocalCluster, &Dialer)>,
    stop: &StopFlag,
) -> Result<Exit, Failure> {
    let mut options = load_args.client.options();
    let mut leader_pid = None;
    if let Some((nodes, dialer)) = local_cluster {
        options.endpoints = nodes.endpoints();
        options.dialer = dialer.clone();
        let leader = nodes.wait_for_leader(dialer).await?;
        leader_pid = nodes.node(leader).pid();
    }
    options.validate()?;
    leasehold_command_io::user_file::check("--svg", load_args.svg.as_deref())?;
    let addresses = connection::target_addresses(&options, load_args.target).await?;
    let plan = RunPlan {
        ttl: load_args.ttl(&workload),
        workload,
        clients: load_args.concurrency,
        preload_count: load_args.held,
        preload_ttl: load_args.held_for,
        connections,
        addresses,
        dialer: options.dialer.clone(),
        unary: load_args.unary,
        namespace: load_args.client.namespace.clone(),
        warm_up: load_args.warm_up,
        duration: load_args.seconds,
        connect_timeout: load_args.client.connection.timeout(),
        leader_pid,
    };
    let outcome = load::run(&plan, stop).await?;
    if stop.is_set() {
        return Ok(Exit::Ok);
    }
    report::print_report(&plan, &outcome, load_args.output.output)?;
    if let Some(path) = &load_args.svg {
        report::build_plot(&plan, &outcome.stats).write(path)?;
        print_notice(&format!("leasehold: wrote the plot to {}", path.display()));
    }
    if outcome.stats.completed_count() == 0 {
        return Err(Failure::unavailable("no operations completed during the measurement"));
    }
    Ok(Exit::Ok)
}

/// Runs `work` to completion. The first signal makes it stop early and clean up; a second signal drops it.
async fn run_until_signaled(
    stop: &StopFlag,
    work: impl Future<Output = Result<Exit, Failure>>,
) -> Result<Exit, Failure> {
    let mut signals = Signals::for_termination()?;
    let mut work = Box::pin(work);
    let first_signal = tokio::select! {
        ended = &mut work => return ended,
        signal = signals.next() => signal,
    };
    print_notice("leasehold: stopping early; interrupt again to exit immediately");
    stop.set();
    let code = Exit::Custom(signals::exit_code(first_signal));
    tokio::select! {
        ended = &mut work => {
            if let Err(failure) = ended {
                print_notice(&format!("leasehold: {}", failure.message));
            }
            Ok(code)
        }
        _ = signals.next() => Ok(code),
    }
}
