//! `leasehold bench`: puts load on a cluster, and does the same work on other systems. crates/bench/README.md explains
//! the numbers.
//!
//! The load shares the machine with the nodes that it measures, so it must be cheap. It uses the generated gRPC stubs.
//! One task owns a connection, and all callers of the connection are small state machines in this task (`lane.rs`,
//! `caller.rs`).
//!
//! Imports point one way: `compare` uses `drivers`, and both use `load`, the load generator.

use std::future::Future;

use futures_util::future::BoxFuture;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::nodes::{Nodes, Place};
use leasehold_cli::output::note;
use leasehold_cli::secret::TemporarySecret;
use leasehold_cli::signals::{self, Signals};
use leasehold_platform::net::Dialer;

mod compare;
mod drivers;
mod load;
mod options;

pub use drivers::etcd_client as etcd;
pub use options::BenchVerb;

use drivers::hollow;
use load::schedule::Stop;
use load::{Plan, Workload, connection, own, report};
use options::LoadArgs;

/// Runs the verb.
///
/// The future is boxed so that the load is compiled in this crate alone. An `async fn` is compiled again in each crate
/// that awaits it.
pub fn run(verb: BenchVerb) -> BoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(run_verb(verb))
}

async fn run_verb(verb: BenchVerb) -> Result<Exit, Failure> {
    let verb = match verb {
        BenchVerb::Compare(args) => return Box::pin(compare::run(args)).await,
        BenchVerb::Hollow(args) => return hollow::run(args).await,
        verb => verb,
    };
    let Some((workload, load)) = verb.workload() else {
        return Err(Failure::internal("unknown workload"));
    };
    let connections = if matches!(workload, Workload::Sessions { .. }) {
        load.connections
    } else {
        load.connections.min(load.callers)
    };
    options::check(&workload, load, connections)?;
    let stop = Stop::default();
    if !load.start {
        return until_signalled(&stop, measure(workload, load, connections, None, &stop)).await;
    }
    // The secret may be that of another cluster, so these nodes get their own.
    let secret = load.client.reach.has_secret().then(TemporarySecret::new).transpose()?;
    let flags: Vec<&str> = secret.iter().flat_map(|secret| ["--secret-file", secret.path()]).collect();
    let dialer = secret.as_ref().map_or_else(Dialer::tcp, TemporarySecret::dialer);
    let mut nodes = Nodes::prepare(own::NODES, Place { flags: &flags, ..own::place(None) })?;
    let ended = until_signalled(&stop, async {
        own::start(&mut nodes, &dialer).await?;
        measure(workload, load, connections, Some((&nodes, &dialer)), &stop).await
    })
    .await;
    nodes.end().await;
    ended
}

/// Measures once and prints the result.
async fn measure(
    workload: Workload,
    load: &LoadArgs,
    connections: usize,
    own: Option<(&Nodes, &Dialer)>,
    stop: &Stop,
) -> Result<Exit, Failure> {
    let mut options = load.client.options();
    let mut leader_pid = None;
    if let Some((nodes, dialer)) = own {
        options.endpoints = nodes.endpoints();
        options.dialer = dialer.clone();
        leader_pid = own::leader_pid(nodes, dialer).await?;
    }
    options.validate()?;
    let addresses = connection::addresses(&options, load.target).await?;
    let plan = Plan {
        ttl: load.ttl(&workload),
        workload,
        callers: load.callers,
        held: load.held,
        held_for: load.held_for,
        connections,
        addresses,
        dialer: options.dialer.clone(),
        unary: load.unary,
        namespace: load.client.namespace.clone(),
        warm_up: load.warm_up,
        length: load.seconds,
        bound: load.client.reach.timeout(),
        leader_pid,
    };
    let outcome = load::run(&plan, stop).await?;
    if stop.is_asked() {
        return Ok(Exit::Ok);
    }
    report::print(&plan, &outcome, load.output.output)?;
    if let Some(path) = &load.svg {
        report::plot(&plan, &outcome.record).write(path)?;
        note(&format!("leasehold: wrote the plot to {}", path.display()));
    }
    if outcome.record.work() == 0 {
        return Err(Failure::new(Exit::Unavailable, "unavailable: no operations completed during the measurement"));
    }
    Ok(Exit::Ok)
}

/// After the first signal the work ends early and cleans up. The second signal drops it.
async fn until_signalled(stop: &Stop, work: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let mut work = Box::pin(work);
    let first = tokio::select! {
        ended = &mut work => return ended,
        signal = signals.next() => signal,
    };
    note("leasehold: stopping early; interrupt again to exit immediately");
    stop.ask();
    let code = Exit::Of(signals::exit_code(first));
    tokio::select! {
        ended = &mut work => {
            if let Err(failure) = ended {
                note(&format!("leasehold: {}", failure.message));
            }
            Ok(code)
        }
        _ = signals.next() => Ok(code),
    }
}
