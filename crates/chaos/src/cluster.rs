//! Starts the nodes behind their proxies, and records the grants that they log.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::PoisonError;
use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_cli::local_cluster::{LocalCluster, LocalClusterOptions, LocalNode, NodeAddresses, peer_list};
use leasehold_cli::output::sanitize;
use leasehold_platform::net::Dialer;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;

use super::GRANT_LOG_TARGET;
use super::NODES;
use super::network::{CopyByPorts, Network};
use super::timeline::{Recorder, Timeline};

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
pub(super) async fn connect(cluster: &mut LocalCluster, network: &mut Network, recorder: &Recorder) -> io::Result<()> {
    let closed: Vec<String> = cluster.nodes.iter().map(|node| node.addresses.peer.clone()).collect();
    for node in &mut cluster.nodes {
        node.addresses.peer = node.reserve_address()?;
    }
    let addresses = cluster.addresses();
    for node in &mut cluster.nodes {
        // A node advertises its own entry to the others.
        let mut peers = closed.clone();
        for (to, peer) in (1..).zip(&mut peers).filter(|(to, _)| *to != node.id) {
            *peer = network.add_peer_link(node.id, to, &addresses[to as usize - 1].peer).await?;
        }
        node.peers = peer_list((1..).zip(&peers));
        follow_log(node, network.copy_by_ports.clone(), recorder.clone())?;
    }
    Ok(())
}

#[derive(Deserialize)]
struct LogLine {
    fields: Event,
}

/// The fields of the lines that `frontend/src/grant_log.rs` and `frontend/src/calls/redis_rejections.rs` write.
#[derive(Deserialize)]
#[serde(tag = "message", rename_all = "lowercase")]
enum Event {
    Granted {
        namespace: String,
        lock: String,
        token: u64,
    },
    Delivered {
        token: u64,
        ttl_ms: u64,
        api: String,
        port: u16,
    },
    Released {
        token: u64,
    },
    Lost {
        token: u64,
    },
    #[serde(rename = "rejected a Redis command; `leasehold cluster status` counts further occurrences")]
    RedisRejected {
        command: String,
        reason: String,
    },
}

/// Records the node's events as it logs them. Its other lines go to its log file.
fn follow_log(node: &mut LocalNode, copy_by_ports: CopyByPorts, recorder: Recorder) -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    node.log_pipe = Some(writer);
    node.variables = vec![("LEASEHOLD_LOG", format!("warn,{GRANT_LOG_TARGET}=trace"))];
    let (mut log, addresses) = (File::options().append(true).open(&node.log_path)?, node.addresses.clone());
    let mut lines = BufReader::new(pipe::Receiver::from_owned_fd(reader.into())?).split(b'\n');
    let find_copy = move |api: &str, port| {
        let copy_by_ports = copy_by_ports.lock().unwrap_or_else(PoisonError::into_inner);
        copy_by_ports.get(&(port, port_of_api(&addresses, api)?)).copied()
    };
    tokio::spawn(async move {
        while let Ok(Some(line)) = lines.next_segment().await {
            match serde_json::from_slice::<LogLine>(&line) {
                Ok(line) => recorder.update(|timeline, now| _ = record(timeline, now, line.fields, &find_copy)),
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

/// Returns `None` for an event that changes nothing, such as one that another node has already reported.
fn record(
    timeline: &mut Timeline,
    now: Duration,
    event: Event,
    find_copy: impl Fn(&str, u16) -> Option<usize>,
) -> Option<()> {
    match event {
        Event::Granted { namespace, lock, token } => {
            let hold = timeline.hold_mut(token, now)?;
            (hold.namespace, hold.lock) = (namespace, lock);
        }
        Event::Delivered { token, ttl_ms, api, port } => {
            // Renewals are logged, too.
            let hold = timeline.hold_mut(token, now).filter(|hold| hold.delivered.is_none())?;
            hold.delivered = Some((find_copy(&api, port)?, now));
            timeline.ttl_max = timeline.ttl_max.max(Duration::from_millis(ttl_ms));
            timeline.last_delivered = Some(token);
            timeline.locks_taken += 1;
        }
        Event::Released { token } | Event::Lost { token } => {
            let hold = timeline.hold_mut(token, now).filter(|hold| hold.ended.is_none())?;
            (hold.ended, hold.is_lost) = (Some(now), matches!(event, Event::Lost { .. }));
            if !hold.is_lost && hold.delivered.is_some() {
                timeline.last_released = Some(token);
            }
        }
        Event::RedisRejected { command, reason } => {
            timeline.redis_rejections.insert(sanitize(&format!("{command}: {reason}")));
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_is_no_target_while_only_its_delivery_has_been_logged() {
        let mut timeline = Timeline::default();
        let delivered = Event::Delivered { token: 7, ttl_ms: 1_000, api: "grpc".to_owned(), port: 1 };
        let granted = Event::Granted { namespace: "default".to_owned(), lock: "a".to_owned(), token: 7 };
        for (event, copy) in [(delivered, None), (granted, Some(2))] {
            record(&mut timeline, Duration::ZERO, event, |_, _| Some(2));
            assert_eq!(timeline.holds[&7].copy(), copy);
        }
    }
}
