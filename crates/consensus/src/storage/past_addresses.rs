//! Current and past addresses of the cluster's nodes, in memory and on disk.
//!
//! The membership records the address at which each node joined, and is not updated when the node moves. A cluster that
//! replaces this one must find the old nodes at any address that they have used, and it may be restored from the data
//! directory of a stopped node.
//!
//! The last resolved IP addresses of peer host names are also stored, so that a restarted node can reach its peers
//! while DNS is unavailable.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use leasehold_state_machine::storage::files::{self, RecordError};
use parking_lot::Mutex;

const ADDRESSES_FILE: &str = "addresses";
const HOSTS_FILE: &str = "hosts";
const MAGIC: [u8; 8] = *b"LHADDRES";
const VERSION: u8 = 1;
/// Maximum number of addresses retained; the oldest are dropped first. Even if a node moves daily, this covers months.
const ADDRESSES_MAX: usize = 256;

/// Addresses that nodes have used, newest last.
#[derive(Debug, Default)]
pub(crate) struct PastAddresses(Mutex<Vec<String>>);

impl PastAddresses {
    pub(crate) fn new(known: Vec<String>) -> Self {
        Self(Mutex::new(known))
    }

    pub(crate) fn record(&self, address: &str) {
        let mut all = self.0.lock();
        if !all.iter().any(|known| known == address) {
            all.push(address.to_owned());
            let excess = all.len().saturating_sub(ADDRESSES_MAX);
            all.drain(..excess);
        }
    }

    pub(crate) fn to_vec(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

/// The persisted addresses of a node's peers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PeerLocations {
    /// Addresses that the peers have used, newest last.
    pub(crate) addresses: Vec<String>,
    /// The resolved IP addresses of each host name.
    pub(crate) hosts: BTreeMap<String, BTreeSet<IpAddr>>,
}

/// Reads the peer locations from a data directory. A node can run without them, so a corrupt file is only logged.
pub(crate) fn read(data_dir: &Path) -> PeerLocations {
    let lines = |file: &str| match files::read_record(&data_dir.join(file), MAGIC, VERSION) {
        Ok(text) => String::from_utf8_lossy(&text.unwrap_or_default()).lines().map(ToOwned::to_owned).collect(),
        Err(error) => {
            tracing::warn!(%error, "cannot read the previous node addresses");
            Vec::new()
        }
    };
    let host = |line: &String| {
        let (name, addresses) = line.split_once(' ')?;
        Some((name.to_owned(), addresses.split(' ').filter_map(|address| address.parse().ok()).collect()))
    };
    PeerLocations { addresses: lines(ADDRESSES_FILE), hosts: lines(HOSTS_FILE).iter().filter_map(host).collect() }
}

/// Durably writes `known`, skipping each file whose contents are unchanged from `written`.
pub(crate) fn write(data_dir: &Path, written: &PeerLocations, known: &PeerLocations) -> Result<(), RecordError> {
    let write = |file: &str, lines: &[String]| {
        files::write_record(&data_dir.join(file), MAGIC, VERSION, lines.join("\n").as_bytes())
    };
    if written.addresses != known.addresses {
        write(ADDRESSES_FILE, &known.addresses)?;
    }
    if written.hosts != known.hosts {
        let host = |(name, addresses): (&String, &BTreeSet<IpAddr>)| {
            addresses.iter().fold(name.clone(), |line, address| format!("{line} {address}"))
        };
        write(HOSTS_FILE, &known.hosts.iter().map(host).collect::<Vec<_>>())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_addresses_are_persisted() {
        let temp_dir = tempfile::tempdir().unwrap();
        let empty = read(temp_dir.path());
        assert_eq!(empty, PeerLocations::default());
        let past = PastAddresses::new(empty.addresses.clone());
        (0..=ADDRESSES_MAX).chain([7]).for_each(|node| past.record(&format!("10.0.0.1:{node}")));
        let hosts = [("box-1".to_owned(), ["10.0.0.1", "::1"].map(|address| address.parse().unwrap()).into())];
        write(temp_dir.path(), &empty, &PeerLocations { addresses: past.to_vec(), hosts: hosts.clone().into() })
            .unwrap();
        let known = read(temp_dir.path());
        assert_eq!((known.addresses.len(), &*known.addresses[0]), (ADDRESSES_MAX, "10.0.0.1:1"));
        assert_eq!((known.addresses.last(), known.hosts), (past.to_vec().last(), hosts.into()));
        std::fs::write(temp_dir.path().join(ADDRESSES_FILE), "garbage").unwrap();
        assert!(read(temp_dir.path()).addresses.is_empty());
    }
}
