//! The verbs of `deploy/local/cluster.sh`. Each checks all its arguments before it changes anything.

use clap::{Args, Subcommand};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, print_output, shell_quote};

use crate::arguments::{self, node_groups, nodes, split_amount};
use crate::dir::ClusterDir;
use crate::faults::{Fault, Faults, join_ids};
use crate::process::State;

const LOG_LINES: usize = 100;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Start COUNT nodes (default: 3), or those that are not running, and wait for a leader
    Up { count: Option<u64> },
    /// Stop all nodes gracefully, and keep their data
    Down,
    /// Show the processes, the active faults and the cluster status
    Status,
    /// Show the end of the logs of NODES
    Logs(Nodes),
    /// Crash NODES with SIGKILL
    Kill(Nodes),
    /// Freeze NODES with SIGSTOP
    Stop(Nodes),
    /// Resume NODES with SIGCONT
    Cont(Nodes),
    /// Stop NODES gracefully if they are running, then start them
    Restart(Nodes),
    /// Crash NODES, and delete their data
    Wipe(Nodes),
    /// Cut NODES off from the other nodes; with --clients, also from their clients
    Isolate {
        #[command(flatten)]
        words: Nodes,
        /// Cut off their clients, too
        #[arg(long)]
        clients: bool,
    },
    /// Cut the links between every two of these nodes or lists, as in `cut 1 2` or `cut 1,2 3`; with --one-way, only from left to right
    Cut {
        #[command(flatten)]
        words: Nodes,
        /// Stop the requests from left to right. Those from right to left still get their responses
        #[arg(long)]
        one_way: bool,
    },
    /// Delay the links of NODES to other nodes in each direction, as in `delay 2 200ms`
    Delay(NodesAndAmount),
    /// Make the links of NODES to other nodes stall and reset at random, as under packet loss
    Flaky(Nodes),
    /// Make the syncs of NODES slow, never end, or fail: `disk 2 500ms`, `disk 2 hang` or `disk 2 full`
    Disk(NodesAndAmount),
    /// Step the wall clocks of NODES, as in `clock 2 +1h` or `clock 2 -1h`
    Clock(NodesAndAmount),
    /// End the faults of the network, the disks and the clocks, which otherwise outlast restarts
    Heal,
}

#[derive(Debug, Args)]
pub struct Nodes {
    /// Numbers of nodes, or `leader`, separated by spaces or commas
    nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct NodesAndAmount {
    /// Numbers of nodes, or `leader`, and then the amount
    #[arg(allow_hyphen_values = true, value_name = "NODES AMOUNT")]
    words: Vec<String>,
}

impl Verb {
    /// The part of the script's help that follows the verbs.
    pub const HELP: &str = "\
NODES are numbers or `leader`, such as `2`, `1,2` or `leader 3`. A verb returns once it is in effect.
Fencing tokens follow the nodes' clocks forward, and heal does not lower them again.

Environment:
  LEASEHOLD_LOCAL_DIR    the cluster's directory (default: .leasehold-local in a checkout, or in ~)
  LEASEHOLD_LOCAL_PORT   first port (default: 7400): node i has this + 10 * (i - 1) for clients, the
                         next for peers, the next for HTTP, and the next for Redis
  LEASEHOLD_BIN          the nodes' binary (default: the package's, or the checkout's newest build)
  LEASEHOLD_CONFIG       a config file for every node
  LEASEHOLD_SECRET_FILE  the secret that encrypts the cluster, made if there is no such file

The directory remembers these and all other LEASEHOLD_ settings. To change one, set it for up or
restart. An empty value removes it.";

    /// Runs the verb on the cluster that `LEASEHOLD_LOCAL_DIR` names.
    pub async fn run(self) -> Result<Exit, Failure> {
        let cluster = &mut match self {
            Self::Up { count } => ClusterDir::from_env_or_new(count)?,
            _ => ClusterDir::from_env()?,
        };
        match self {
            Self::Up { count } => up(cluster, count).await?,
            Self::Down => {
                cluster.down().await?;
                print_notice(&format!("all nodes are down; their data is in {}", cluster.path().display()));
                if !cluster.faults()?.list().is_empty() {
                    print_notice("the faults stay in effect until: cluster.sh heal");
                }
            }
            Self::Status => return status(cluster),
            Self::Logs(words) => print_logs(cluster, &nodes(cluster, "logs", &words.nodes).await?)?,
            Self::Kill(words) => cluster.kill(&nodes(cluster, "kill", &words.nodes).await?).await?,
            Self::Stop(words) => cluster.freeze(&nodes(cluster, "stop", &words.nodes).await?).await?,
            Self::Cont(words) => cluster.resume(&nodes(cluster, "cont", &words.nodes).await?).await?,
            Self::Wipe(words) => cluster.wipe(&nodes(cluster, "wipe", &words.nodes).await?).await?,
            Self::Restart(words) => {
                let ids = nodes(cluster, "restart", &words.nodes).await?;
                cluster.restart(&ids).await?;
            }
            Self::Isolate { words, clients } => isolate(cluster, &words.nodes, clients).await?,
            Self::Cut { words, one_way } => cut(cluster, &words.nodes, one_way).await?,
            Self::Delay(NodesAndAmount { words }) => {
                let (words, amount) = split_amount("delay", &words, ("a duration", "200ms"))?;
                let delay = arguments::duration(&amount)?;
                ensure_links(cluster, "delay")?;
                inject_in_each(cluster, "delay", words, &amount, |id, _| Ok(Fault::Delay(id, delay))).await?;
            }
            Self::Flaky(words) => {
                ensure_links(cluster, "flaky")?;
                inject_in_each(cluster, "flaky", &words.nodes, "", |id, _| Ok(Fault::Flaky(id))).await?
            }
            Self::Disk(NodesAndAmount { words }) => {
                let (words, amount) = split_amount("disk", &words, ("a duration, hang or full", "500ms"))?;
                let disk = arguments::disk_fault(&amount)?;
                inject_in_each(cluster, "disk", words, &amount, |id, _| Ok(Fault::Disk(id, disk))).await?;
            }
            Self::Clock(NodesAndAmount { words }) => {
                let (words, amount) = split_amount("clock", &words, ("a step", "+1h"))?;
                let step_s = arguments::clock_step_s(&amount)?;
                let step = |id, faults: &Faults| arguments::stepped_clock(id, faults.clock_offset_s(id), step_s);
                inject_in_each(cluster, "clock", words, &amount, step).await?;
            }
            Self::Heal => heal(cluster).await?,
        }
        Ok(Exit::Ok)
    }
}

async fn up(cluster: &mut ClusterDir, count: Option<u64>) -> Result<(), Failure> {
    cluster.up(count).await?;
    print_notice("waiting for the nodes to elect a leader");
    let leader = cluster.wait_until_up().await?;
    let (count, dir) = (cluster.node_count(), cluster.path().display());
    print_notice(&format!("{count} nodes are running, node {leader} is the leader; data and logs are in {dir}"));
    print_missing_nodes(cluster);
    cluster.faults()?.list().iter().for_each(|fault| print_notice(&format!("fault: {fault}")));
    for (name, value) in cluster.client_variables() {
        print_notice(&format!("export {name}={}", shell_quote(&value)));
    }
    Ok(())
}

fn status(cluster: &ClusterDir) -> Result<Exit, Failure> {
    for (id, addresses) in (1..).zip(cluster.addresses()) {
        print_output(&format!("node {id}: {}, clients {}", cluster.describe_process(id), addresses.client));
    }
    cluster.faults()?.list().iter().for_each(|fault| _ = print_output(&format!("fault: {fault}")));
    cluster.print_cluster_status()
}

fn print_logs(cluster: &ClusterDir, ids: &[u64]) -> Result<(), Failure> {
    for id in ids {
        if ids.len() > 1 {
            print_output(&format!("==> node {id} <=="));
        }
        print_output(&cluster.log_tail(*id, LOG_LINES)?);
    }
    Ok(())
}

fn ensure_links(cluster: &ClusterDir, verb: &str) -> Result<(), Failure> {
    if cluster.node_count() == 1 {
        return Err(Failure::usage(format!(
            "{verb} affects the links between nodes, and this cluster has only one node"
        )));
    }
    Ok(())
}

async fn isolate(cluster: &ClusterDir, words: &[String], cuts_clients: bool) -> Result<(), Failure> {
    let ids = nodes(cluster, "isolate", words).await?;
    let text = format!("isolate {}{}", join_ids(&ids), if cuts_clients { " --clients" } else { "" });
    if ids.len() as u64 == cluster.node_count() && !cuts_clients {
        return Err(Failure::usage(format!(
            "{text} names every node, so it would cut no link: isolate them one at a time"
        )));
    }
    inject(cluster, &text, |_| Ok(vec![Fault::Isolate { nodes: ids.clone(), cuts_clients }])).await
}

async fn cut(cluster: &ClusterDir, words: &[String], is_one_way: bool) -> Result<(), Failure> {
    let groups = node_groups(cluster, words).await?;
    let cuts = arguments::cuts(&groups, is_one_way)?;
    let sides: Vec<_> = groups.iter().map(|group| join_ids(group)).collect();
    let text = format!("cut {}{}", sides.join(" "), if is_one_way { " --one-way" } else { "" });
    inject(cluster, &text, |_| Ok(cuts)).await
}

/// Gives each node that `words` name the fault that `fault_of` derives from its id and the active faults.
async fn inject_in_each(
    cluster: &ClusterDir,
    verb: &str,
    words: &[String],
    amount: &str,
    fault_of: impl Fn(u64, &Faults) -> Result<Fault, Failure>,
) -> Result<(), Failure> {
    let ids = nodes(cluster, verb, words).await?;
    let text = format!("{verb} {} {amount}", join_ids(&ids));
    inject(cluster, text.trim_end(), |active| ids.iter().map(|id| fault_of(*id, active)).collect()).await
}

async fn inject(
    cluster: &ClusterDir,
    text: &str,
    new_faults: impl FnOnce(&Faults) -> Result<Vec<Fault>, Failure>,
) -> Result<(), Failure> {
    let add = |active: &Faults| Ok(active.list().iter().cloned().chain(new_faults(active)?).collect());
    print_faults(&cluster.change_faults(text, add).await?);
    Ok(())
}

async fn heal(cluster: &ClusterDir) -> Result<(), Failure> {
    let ended = cluster.heal().await?;
    print_faults(&Faults::default());
    if cluster.ids().iter().any(|id| ended.clock_offset_s(*id) > 0) {
        print_notice("fencing tokens that a clock has raised stay that high");
    }
    print_missing_nodes(cluster);
    Ok(())
}

fn print_faults(faults: &Faults) {
    if faults.list().is_empty() {
        print_notice("no network, disk or clock fault is active");
    }
    faults.list().iter().for_each(|fault| print_notice(&format!("fault: {fault}")));
}

/// Reports the nodes that are out of service.
fn print_missing_nodes(cluster: &ClusterDir) {
    for id in cluster.ids() {
        match cluster.state(id) {
            State::Exited => print_notice(&format!("node {id} is still down; run: cluster.sh restart {id}")),
            State::Frozen => print_notice(&format!("node {id} is still frozen; run: cluster.sh cont {id}")),
            State::Running => {}
        }
    }
}
