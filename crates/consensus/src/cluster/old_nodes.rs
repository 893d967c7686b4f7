//! Looks for the cluster of a backup before that backup is restored (RULES.md, M84).
//!
//! If that cluster still runs, a restore either shuts it down (`cluster::retirement`), or cannot because of its TLS
//! settings, and then both clusters grant the same locks. In the second case, `Identify` fails as well. So a failed
//! `Identify` shows nothing, whatever its error is. An address is clear only if it accepts no connection, or if the node
//! there reports that it belongs neither to the backup's cluster nor to one that has replaced it.

use futures_util::future::{join, join_all};
use leasehold_proto::peer as pb;

use crate::storage::backup::Backup;
use crate::transport::Transport;

/// What responds at the addresses of a backup.
#[derive(Default)]
pub(super) struct OldNodeSurvey {
    /// The nodes that have identified themselves, with their addresses.
    pub(super) responses: Vec<(String, pb::IdentifyResponse)>,
    /// The other addresses that accept connections. Their errors are left out, because those advise how to connect.
    unidentified: Vec<String>,
}

impl OldNodeSurvey {
    /// Omits the addresses in `--peers`, all of which must respond to the `PeerSurvey`.
    pub(super) async fn run(backup: &Backup, transport: &Transport) -> Self {
        let addresses = backup.addresses().filter(|address| !transport.address_book.is_configured(address));
        let probes = addresses.map(|address| async move {
            let (identity, is_open) =
                join(transport.identify_distant(address), transport.accepts_connections(address)).await;
            // The operator may stop or block what runs there before the next attempt, which must then connect again.
            transport.drop_connections_to(address);
            (address, identity, is_open)
        });
        let mut survey = Self::default();
        for (address, identity, is_open) in join_all(probes).await {
            match identity {
                Ok(response) => survey.responses.push((address.clone(), response)),
                Err(_) if is_open => survey.unidentified.push(address.clone()),
                Err(_) => {}
            }
        }
        survey
    }

    /// Fails if an earlier restore of the backup's cluster is running. A second one would not shut that down.
    pub(super) fn check_no_successor(&self, backup: &Backup) -> Result<(), String> {
        let lost = backup.cluster.to_string();
        let Some((address, _)) = self.responses.iter().find(|(_, response)| response.replaced.contains(&lost)) else {
            return Ok(());
        };
        Err(format!(
            "the cluster that was backed up has already been restored, and the restored cluster is still running at \
             {address}. If it has a quorum, there is nothing to restore: to try a backup, use rehearse-from. Otherwise \
             stop that node, and move its data directory aside"
        ))
    }

    /// Fails if anything that responds may be a node of the backup's cluster.
    pub(super) fn check_all_identified(&self) -> Result<(), String> {
        if self.unidentified.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the cluster that was backed up may still be running: something accepts connections at its peer address, \
             but cannot be identified: {}. If that is one of its nodes, frozen or with other TLS settings, stop it. If \
             the address now belongs to something else, stop that or block the connections from the new nodes to it, \
             and repeat the restore. See \"Restore messages\" in docs/reference/operations.md",
            self.unidentified.join(", ")
        ))
    }
}
