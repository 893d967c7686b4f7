//! `leasehold dev --nodes`: runs a local cluster for experiments by hand.

use std::time::Duration;

use clap::ValueEnum as _;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, print_output, print_table, program_command};
use leasehold_command_io::signals::Signals;
use leasehold_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode, Ports, client_variables};
use leasehold_platform::net::Dialer;
use leasehold_platform::settings::Secret;

use crate::config::LocalClusterConfig;
use crate::dev::DevArgs;

const RESTART_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the nodes until a termination signal arrives, then deletes their data.
pub(crate) async fn run(args: DevArgs) -> Result<Exit, Failure> {
    let mut signals = Signals::for_termination()?;
    tokio::select! {
        result = run_cluster(args) => result,
        _ = signals.next() => Ok(Exit::Ok),
    }
}

async fn run_cluster(args: DevArgs) -> Result<Exit, Failure> {
    let mut config =
        LocalClusterConfig::load(args.config.as_deref()).map_err(|error| Failure::usage(error.to_string()))?;
    config.warnings.iter().for_each(|warning| print_notice(&format!("leasehold: {warning}")));
    let generated = (args.console_password.is_none() && !config.has_console_password).then(Secret::generate);
    if let Some(password) = args.console_password.as_ref().or(generated.as_ref()) {
        config.set_console_password(password);
    }
    let log_format = args.log_format.and_then(|format| format.to_possible_value());
    let node_flags: Vec<&str> = log_format.iter().flat_map(|format| ["--log-format", format.get_name()]).collect();
    let options = LocalClusterOptions {
        dir_prefix: "leasehold-dev-",
        ports: args.port.map_or(Ports::PreferDefault, Ports::From),
        enable_redis: true,
        node_flags: &node_flags,
        config: Some(&config.text()),
        ..Default::default()
    };
    let mut cluster = LocalCluster::launch(args.nodes, options, &Dialer::tcp()).await?;
    print_banner(&cluster, generated.as_ref().map_or("(the configured console-password)", |password| &password.raw));
    let supervisors = cluster.nodes.iter_mut().map(|node| Box::pin(restart_on_exit(node)));
    Err(futures_util::future::select_all(supervisors).await.0)
}

/// Returns only if the node cannot be started.
async fn restart_on_exit(node: &mut LocalNode) -> Failure {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(status) = node.poll_exit() else { continue };
        print_output(&format!("node {} exited ({status}), and is started again in {RESTART_DELAY:?}", node.id));
        tokio::time::sleep(RESTART_DELAY).await;
        if let Err(error) = node.start() {
            return Failure::internal(format!("cannot start node {}: {error}", node.id));
        }
        print_output(&format!("node {} is running again, with pid {}", node.id, node.pid().unwrap_or_default()));
    }
}

fn print_banner(cluster: &LocalCluster, password: &str) {
    let (addresses, leasehold) = (cluster.addresses(), program_command());
    let (count, dir) = (addresses.len(), cluster.dir.path().display());
    print_output(&format!(
        "{count} Leasehold nodes are ready. Ctrl-C stops them and deletes their data and logs in {dir}\n"
    ));
    let row = |node: &LocalNode| {
        let (pid, node_addresses) = (node.pid().unwrap_or_default(), node.addresses.clone());
        let redis = node_addresses.redis.unwrap_or_default();
        [node.id.to_string(), pid.to_string(), node_addresses.client, node_addresses.http, redis]
    };
    print_table(["NODE", "PID", "GRPC", "HTTP", "REDIS"], cluster.nodes.iter().map(row));
    print_output(&format!("\nConsole  http://{}/\nPassword {password}\n\nIn another terminal:\n", addresses[0].http));
    for (name, value) in client_variables(&addresses, &addresses[0], None) {
        print_output(&format!("  export {name}={value}"));
    }
    print_output(&format!(
        "  {leasehold} cluster status\n\nThe Redis URL and the Dapr endpoints name only node 1. To crash a node, use \
         `kill -9 PID`: it is started again\nafter {RESTART_DELAY:?}. `kill -STOP PID` freezes it until `kill -CONT PID`."
    ));
}
