//! The file that tells one node its faults, and the launcher's side of the exchange.
//!
//! The launcher replaces `node-N.faults`. Once the node enforces it, the node copies it to `node-N.faults.ack`. Neither
//! is in the data directory, so a fault outlasts a restart and the loss of that directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_command_io::exit::Failure;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{DiskFault, Faults};
use crate::files;
use crate::node::NodeAddresses;
use crate::process::{NodeProcess, POLL_INTERVAL, State};

/// The flag of `serve` that takes the node's file.
pub(crate) const FLAG: &str = "--test-faults";
const ACK_TIMEOUT: Duration = Duration::from_secs(30);

/// A node rejects a file with a fault that it does not know, and so does not acknowledge it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct NodeFaults {
    /// The faults of the connections that this node opens, by the peer's port.
    pub(super) links: BTreeMap<u16, LinkFaults>,
    pub(super) are_clients_cut: bool,
    pub(super) disk: Option<DiskFault>,
    pub(super) clock_offset_s: i64,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LinkFaults {
    pub(super) is_cut: bool,
    /// Applies in each direction.
    pub(super) delay: Duration,
    pub(super) is_flaky: bool,
}

impl NodeFaults {
    fn of(id: u64, nodes: &[NodeAddresses], faults: &Faults) -> Self {
        let link = |(peer, addresses): (u64, &NodeAddresses)| {
            let link = LinkFaults {
                is_cut: faults.is_cut(id, peer),
                delay: faults.delay(id).saturating_add(faults.delay(peer)),
                is_flaky: faults.is_flaky(id) || faults.is_flaky(peer),
            };
            Some((port_of(&addresses.peer)?, link))
        };
        Self {
            links: (1..).zip(nodes).filter(|(peer, _)| *peer != id).filter_map(link).collect(),
            are_clients_cut: faults.are_clients_cut(id),
            disk: faults.disk(id),
            clock_offset_s: faults.clock_offset_s(id),
        }
    }
}

pub(super) fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

pub(crate) fn path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("node-{id}.faults"))
}

pub(super) fn ack_path(file: &Path) -> PathBuf {
    file.with_added_extension("ack")
}

/// Returns the file that a node creates before it fails a sync because of [`DiskFault::Full`].
pub(crate) fn full_disk_path(file: &Path) -> PathBuf {
    file.with_added_extension("full")
}

/// Writes the file of each node of the cluster in `dir`. `nodes` is sorted by id, from 1.
pub(crate) fn publish(dir: &Path, nodes: &[NodeAddresses], faults: &Faults) -> Result<(), Failure> {
    for id in 1..=nodes.len() as u64 {
        let text = serde_json::to_string(&NodeFaults::of(id, nodes, faults));
        let (file, text) = (path(dir, id), text.map_err(|error| Failure::internal(error.to_string()))?);
        if files::read(&file)?.as_ref() != Some(&text) {
            files::replace(&file, &text)?;
        }
    }
    Ok(())
}

/// Waits until the node enforces its file. A node that is frozen or down cannot acknowledge it, and need not: it reads
/// the file before it next uses its network, disk or clock.
pub(crate) async fn wait_for_ack(dir: &Path, id: u64, process: NodeProcess) -> Result<(), Failure> {
    let file = path(dir, id);
    let acknowledged = async {
        while files::read(&ack_path(&file))? != files::read(&file)? && process.state() == State::Running {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    timeout(ACK_TIMEOUT, acknowledged).await.map_err(|_| {
        let (seconds, dir) = (ACK_TIMEOUT.as_secs(), dir.display());
        files::failure(format!("node {id} has not confirmed its faults after {seconds} seconds; see its log in {dir}"))
    })?
}
