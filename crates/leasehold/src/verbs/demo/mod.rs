//! `leasehold demo`: starts a cluster, kills its leader, and shows that a lock is kept.

use std::future::Future;
use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::nodes::{Nodes, Place};
use leasehold_cli::output::{data, note, program};
use leasehold_cli::signals::{self, Signals};
use leasehold_platform::net::Dialer;

use crate::config::STORE_READY;

mod secured;
mod story;

use secured::Secured;
use story::Story;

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

/// The demonstration fails if one step takes longer.
const STEP_MAX: Duration = Duration::from_secs(30);

/// The nodes offer a Dapr store, so that the user can go on with it.
const PLACE: Place<'_> = Place {
    prefix: "leasehold-demo-",
    parent: None,
    usual_ports: true,
    redis: false,
    flags: &["--dapr-store", STORE_READY],
};

pub(super) async fn run(args: DemoArgs) -> Result<Exit, Failure> {
    let mut signals = Signals::listen()?;
    let secured = if args.secure { Some(Secured::new()?) } else { None };
    let mut nodes = start(args.nodes, secured.as_ref()).await?;
    let ended = tokio::select! {
        told = play(&mut nodes, args.exit, secured.as_ref()) => told,
        signal = signals.next() => Ok(Exit::Of(signals::exit_code(signal))),
    };
    nodes.end().await;
    if let Err(failure) = &ended {
        note(&format!("leasehold: the demo failed: {}", failure.message));
        note(&format!("leasehold: node logs saved in {}", nodes.keep_folder().display()));
        return Ok(failure.exit);
    }
    ended
}

/// Starts all nodes on the usual ports, or on free ones if another process takes one of the usual ports at this moment.
async fn start(count: u64, secured: Option<&Secured>) -> Result<Nodes, Failure> {
    let mut flags = PLACE.flags.to_vec();
    flags.extend(secured.iter().flat_map(|secured| ["--secret-file", secured.path()]));
    let place = Place { flags: &flags, ..PLACE };
    let mut nodes = Nodes::prepare(count, place)?;
    if !nodes.start_all().await? {
        nodes.end().await;
        nodes = Nodes::prepare(count, Place { usual_ports: false, ..place })?;
        nodes.start_all().await?;
    }
    Ok(nodes)
}

/// Shows all steps. Then it leaves the cluster to the user, unless it is to end.
async fn play(nodes: &mut Nodes, exit: bool, secured: Option<&Secured>) -> Result<Exit, Failure> {
    let story = Story::begin(secured.map_or_else(Dialer::tcp, Secured::dialer));
    Box::pin(story.tell(nodes)).await?;
    if let Some(secured) = secured {
        Box::pin(secured.tell(&story, nodes)).await?;
    }
    if exit {
        return Ok(Exit::Ok);
    }
    data("");
    data("The cluster keeps running until you press Ctrl-C. Try this in another terminal:");
    data("");
    data(&format!("  export LEASEHOLD_ENDPOINTS={}", nodes.endpoints().join(",")));
    let scheme = if secured.is_some() { "https://" } else { "" };
    let http: Vec<_> = nodes.addresses().map(|node| format!("{scheme}{}", node.http)).collect();
    data(&format!("  export LEASEHOLD_HTTP={}", http.join(",")));
    if let Some(secured) = secured {
        data(&format!("  export LEASEHOLD_SECRET_FILE={}", secured.path()));
    }
    let leasehold = program();
    data(&format!("  {leasehold} cluster status"));
    data(&format!("  {leasehold} acquire my-lock --ttl 1m"));
    data(&format!("  {leasehold} get my-lock"));
    data(&format!("  {leasehold} lock other-lock -- sh -c 'echo \"token $LEASEHOLD_TOKEN\"; sleep 5'"));
    std::future::pending().await
}

/// The result of a step, or a failure if it takes too long.
async fn in_time<T>(what: &str, step: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    match tokio::time::timeout(STEP_MAX, step).await {
        Ok(result) => result.map_err(|failure| Failure::internal(format!("{what}: {}", failure.message))),
        Err(_) => Err(Failure::internal(format!("timed out after {STEP_MAX:?} waiting for {what}"))),
    }
}
