//! Other clusters at the addresses where this node expects its own.
//!
//! Nodes that were each started alone are clusters of their own, also after all have got the same `--peers`. Each would
//! grant every lock, and none can know which of them is to stay. So a node whose cluster is not most of its list grants
//! no new locks while it finds another cluster there. Renewals and releases go on. Of a healthy cluster with one
//! stray node, only the stray one stops.
//!
//! The same questions find a cluster that was restored in the place of this one, wherever that runs.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::apply::published::PublishedState;
use crate::integrity::retirement::{self, given_up};
use crate::raft::{Raft, membership};
use crate::storage::identity::IdentityFile;
use crate::storage::past_addresses::{self, Whereabouts};
use crate::transport::Transport;
use crate::types::runtime::spawn_blocking;
use crate::types::slot_of;

/// How often the addresses are asked at which no member of this cluster answers.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// The same while this node belongs to no cluster yet.
const RETRY: Duration = Duration::from_millis(100);

/// The listed nodes that belong to other clusters.
#[derive(Debug, Default)]
pub(crate) struct Strangers(Mutex<Option<BTreeSet<(u64, String)>>>);

impl Strangers {
    /// Names them, for people. None: there are none, or nobody was asked yet.
    pub(crate) fn named(&self) -> Option<String> {
        let strangers = self.0.lock();
        let named: Vec<String> =
            strangers.iter().flatten().map(|(node, address)| format!("node {node} at {address}")).collect();
        match &*named {
            [] => None,
            [one] => Some(format!("{one} belongs to another cluster")),
            _ => Some(format!("{} belong to other clusters", named.join(" and "))),
        }
    }

    /// Why a node of these voters grants no new locks. `listed` are the nodes in its settings.
    pub(crate) fn doubt(&self, voters: &BTreeSet<u64>, listed: &[u64]) -> Option<String> {
        // Only one of several clusters can have most of the same list.
        if 2 * listed.iter().filter(|node| voters.contains(node)).count() > listed.len() {
            return None;
        }
        if self.0.lock().is_none() {
            return Some("checking whether the other nodes in --peers belong to another cluster".to_owned());
        }
        self.named().map(|named| {
            format!(
                "{named}, so this node grants no new locks. Run `leasehold ls` against each node to find out which \
                 node has the locks that clients are using, and keep that node's data directory. Start the others with \
                 empty directories and --join: see \"Nodes of different clusters\" in docs/runbook.md"
            )
        })
    }
}

/// Looks for nodes of other clusters.
pub(crate) struct Lookout {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) data_dir: PathBuf,
    pub(crate) strangers: Arc<Strangers>,
    /// Takes the reason, once another cluster took the place of this node's.
    pub(crate) retired: watch::Sender<Option<String>>,
}

impl Lookout {
    /// Looks until the future is dropped.
    pub(crate) async fn run(self) {
        let mut written = past_addresses::read(&self.data_dir);
        loop {
            let Some(cluster) = self.identity.get().cluster else {
                tokio::time::sleep(RETRY).await;
                continue;
            };
            self.save_addresses(&mut written).await;
            self.look(&cluster.to_string()).await;
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn look(&self, own: &str) {
        let members = membership::members(&self.raft);
        let book = &self.transport.book;
        let asked = book.out_of_touch(&members).into_iter().map(|address| async move {
            let answer = self.transport.identify(&address).await.ok()?;
            Some((address, answer))
        });
        let answers: Vec<(String, pb::IdentifyResponse)> = join_all(asked).await.into_iter().flatten().collect();
        if let Some(why) = given_up(own, answers.iter().map(|(_, answer)| answer)) {
            retirement::heed(&self.retired, why);
        }
        let replaced: Vec<String> =
            self.published.state.read().replaced().iter().map(|lost| lost.cluster.to_string()).collect();
        let is_stranger = |answer: &pb::IdentifyResponse| {
            let is_foreign = |theirs: &String| theirs != own && !replaced.contains(theirs);
            !answer.members.is_empty() && answer.cluster_id.as_ref().is_some_and(is_foreign)
        };
        let found = answers.iter().filter(|(address, answer)| book.lists(address) && is_stranger(answer));
        self.note(found.map(|(address, answer)| (slot_of(answer.node_id), address.clone())).collect());
    }

    fn note(&self, found: BTreeSet<(u64, String)>) {
        let before = self.strangers.0.lock().replace(found.clone()).unwrap_or_default();
        if before == found {
            return;
        }
        match self.strangers.named() {
            Some(named) => tracing::warn!("{named}: see \"Nodes of different clusters\" in docs/runbook.md"),
            None => tracing::info!("no reachable node in --peers belongs to another cluster anymore"),
        }
    }

    /// Writes down where nodes have been, if that has changed.
    async fn save_addresses(&self, written: &mut Whereabouts) {
        let known = Whereabouts { addresses: self.transport.book.past(), hosts: self.transport.known_hosts() };
        if known == *written {
            return;
        }
        let (data_dir, before, now) = (self.data_dir.clone(), written.clone(), known.clone());
        match spawn_blocking(move || past_addresses::write(&data_dir, &before, &now)).await {
            Ok(Ok(())) => *written = known,
            Ok(Err(error)) => tracing::warn!(%error, "failed to save the node addresses"),
            Err(error) => tracing::warn!(%error, "failed to save the node addresses"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strangers(found: &[u64]) -> Strangers {
        Strangers(Mutex::new(Some(found.iter().map(|node| (*node, format!("10.0.0.{node}:7401"))).collect())))
    }

    #[test]
    fn a_cluster_that_is_most_of_the_list_goes_on_beside_a_stray_node() {
        let doubts = |found: &[u64], voters: &[u64]| {
            strangers(found).doubt(&voters.iter().copied().collect(), &[1, 2, 3]).unwrap_or_default()
        };
        assert_eq!(doubts(&[3], &[1, 2, 3]), "");
        assert_eq!(doubts(&[3], &[1, 2]), "");
        assert!(
            doubts(&[1, 2], &[3]).starts_with("node 1 at 10.0.0.1:7401 and node 2 at 10.0.0.2:7401 belong to other")
        );
        assert!(doubts(&[2], &[1]).contains("belongs to another cluster, so this node grants no new locks"));
    }

    #[test]
    fn a_single_node_works_while_those_that_it_lists_are_silent_or_new() {
        let (alone, listed) = (BTreeSet::from([1]), [1, 2, 3]);
        assert_eq!(strangers(&[]).doubt(&alone, &listed), None);
        assert_eq!(Strangers::default().doubt(&alone, &[1]), None, "there is nobody to ask");
        assert!(Strangers::default().doubt(&alone, &listed).is_some(), "it has not asked yet");
    }
}
