//! Starts the nodes behind their proxies, and records the grants that they log.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::PoisonError;

use leasehold_cli_support::exit::Failure;
use leasehold_cli_support::local_cluster::{LocalCluster, LocalClusterOptions, LocalNode, NodeAddresses, peer_list};
use leasehold_platform::net::Dialer;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;

use super::events::{Event, record};
use super::network::{Network, RequesterByPorts};
use super::plan::NODES;
use super::timeline::Recorder;

/// The target of the log lines in which a node reports its grants.
pub const GRANT_LOG_TARGET: &str = "leasehold::grants";

/// Forms a cluster, and stops it again. Its membership then has peer addresses that nothing listens on, so a node that
/// falls back on them cannot bypass its proxies.
pub(super) async fn bootstrap(config: &str) -> Result<LocalCluster, Failure> {
    let options = LocalClusterOptions {
        dir_prefix: "leasehold-chaos-",
        enable_redis: true,
        node_flags: &["--log-format", "json"],
        config: Some(config),
        ..Default::default()
    };
    let mut cluster = LocalCluster::launch(NODES, options, &Dialer::tcp()).await?;
    cluster.kill_all();
    // Otherwise a proxy could be assigned the port of a node.
    let reserved = cluster.nodes.iter_mut().try_for_each(LocalNode::restore_reservations);
    reserved.map_err(|error| Failure::internal(format!("cannot reserve the port of a node: {error}")))?;
    Ok(cluster)
}

/// Makes the nodes use `network` and report to `recorder` from their next start.
pub(super) fn connect(cluster: &mut LocalCluster, network: &mut Network, recorder: &Recorder) -> io::Result<()> {
    let closed: Vec<String> = cluster.nodes.iter().map(|node| node.addresses.peer.clone()).collect();
    for node in &mut cluster.nodes {
        node.addresses.peer = node.reserve_address()?;
    }
    let addresses = cluster.addresses();
    for node in &mut cluster.nodes {
        // A node advertises its own entry to the others.
        let mut peers = closed.clone();
        for (to, peer) in (1..).zip(&mut peers).filter(|(to, _)| *to != node.id) {
            *peer = network.add_peer_link(node.id, to, &addresses[to as usize - 1].peer)?;
        }
        node.peers = peer_list((1..).zip(&peers));
        follow_log(node, network.requesters.clone(), recorder.clone())?;
    }
    Ok(())
}

#[derive(Deserialize)]
struct LogLine {
    fields: Event,
}

/// Records the node's events as it logs them. Its other lines go to its log file.
fn follow_log(node: &mut LocalNode, requesters: RequesterByPorts, recorder: Recorder) -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    node.log_pipe = Some(writer);
    node.variables = vec![("LEASEHOLD_LOG", format!("warn,{GRANT_LOG_TARGET}=trace"))];
    let (mut log, addresses) = (File::options().append(true).open(&node.log_path)?, node.addresses.clone());
    let mut lines = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?).split(b'\n');
    let find_requester = move |api: &str, port| {
        let requesters = requesters.lock().unwrap_or_else(PoisonError::into_inner);
        requesters.get(&(port, port_of_api(&addresses, api)?)).copied()
    };
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_segment().await {
            match serde_json::from_slice::<LogLine>(&line) {
                Ok(line) => recorder.update(|timeline, now| _ = record(timeline, now, line.fields, &find_requester)),
                // The log only explains an unexpected exit, so the run continues without it.
                Err(_) => drop(log.write_all(&[&line[..], b"\n"].concat())),
            }
        }
    });
    Ok(())
}

fn port_of_api(node: &NodeAddresses, api: &str) -> Option<u16> {
    let address = match api {
        "redis" => node.redis.as_ref()?,
        "http" | "websocket" | "dapr-http" => &node.http,
        _ => &node.client,
    };
    address.parse().ok().as_ref().map(SocketAddr::port)
}
