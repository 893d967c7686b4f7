//! Starts the nodes, and records the grants that they log.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::PoisonError;

use leasehold_command_io::exit::Failure;
use leasehold_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode, LocalSecret, NodeAddresses, is_formed};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe;

use super::ChaosArgs;
use super::events::{Event, record};
use super::network::{Network, RequesterByPorts};
use super::timeline::Recorder;
use super::tls::Encryption;

/// The target of the log lines in which a node reports its grants.
pub const GRANT_LOG_TARGET: &str = "leasehold::grants";

/// Starts a cluster whose nodes report to `recorder`, and waits until it has formed.
pub(super) async fn launch(
    args: &ChaosArgs,
    config: &str,
    network: &Network,
    recorder: &Recorder,
) -> Result<(LocalCluster, Option<Encryption>), Failure> {
    let options = LocalClusterOptions {
        dir_prefix: "leasehold-chaos-",
        enable_redis: true,
        enable_faults: true,
        node_flags: &["--log-format", "json"],
        config: Some(config),
        ..Default::default()
    };
    let mut cluster = LocalCluster::prepare(args.nodes, options)?;
    let encryption = args.secret_file.as_ref().map(|file| Encryption::new(file, cluster.dir.path())).transpose()?;
    for node in &mut cluster.nodes {
        if let Some(encryption) = &encryption {
            node.flags.extend(["--secret-file".into(), encryption.secret.file.clone().into()]);
            node.variables.push((LocalSecret::REQUIRE_TOKENS_VARIABLE, "false".to_owned()));
        }
        follow_log(node, network.requesters.clone(), recorder.clone())
            .map_err(|error| Failure::internal(format!("cannot read the log of node {}: {error}", node.id)))?;
    }
    cluster.start_all()?;
    cluster.wait_for_status(&Encryption::dialer(encryption.as_ref()), is_formed).await?;
    Ok((cluster, encryption))
}

#[derive(Deserialize)]
struct LogLine {
    fields: Event,
}

/// Records the node's events as it logs them. Its other lines go to its log file.
fn follow_log(node: &mut LocalNode, requesters: RequesterByPorts, recorder: Recorder) -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    node.log_pipe = Some(writer);
    node.variables.push(("LEASEHOLD_LOG", format!("warn,{GRANT_LOG_TARGET}=trace")));
    let (mut log, addresses) =
        (File::options().create(true).append(true).open(&node.log_path)?, node.addresses.clone());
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
