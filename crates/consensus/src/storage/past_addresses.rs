//! Where the nodes of this cluster have been, in memory and on disk.
//!
//! The membership has the addresses at which nodes joined, and keeps them when the nodes move. A cluster that is
//! restored in the place of this one has to find its nodes wherever they went, and may be restored from the data folder
//! of a node that no longer runs.
//!
//! A node also keeps where the names of its peers led last. So it finds them after a restart, while no name server
//! answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use leasehold_state_machine::storage::files::{self, RecordError};
use parking_lot::Mutex;

const FILE: &str = "addresses";
const HOSTS_FILE: &str = "hosts";
const MAGIC: [u8; 8] = *b"LHADDRES";
const VERSION: u8 = 1;
/// Above this, the oldest are forgotten. A node that moves every day reaches it after months.
const ADDRESSES_MAX: usize = 256;

/// The addresses, newest last.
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

    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

/// What a node knows of where its peers are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PeerLocations {
    /// The addresses at which they have been, newest last.
    pub(crate) addresses: Vec<String>,
    /// Where their names lead.
    pub(crate) hosts: BTreeMap<String, BTreeSet<IpAddr>>,
}

/// Reads this from a data folder. Without it a node works as before, so a damaged file is only logged.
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
    PeerLocations { addresses: lines(FILE), hosts: lines(HOSTS_FILE).iter().filter_map(host).collect() }
}

/// Writes what differs from `written`, durably.
pub(crate) fn write(data_dir: &Path, written: &PeerLocations, known: &PeerLocations) -> Result<(), RecordError> {
    let write = |file: &str, lines: &[String]| {
        files::write_record(&data_dir.join(file), MAGIC, VERSION, lines.join("\n").as_bytes())
    };
    if written.addresses != known.addresses {
        write(FILE, &known.addresses)?;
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
        write(temp_dir.path(), &empty, &PeerLocations { addresses: past.all(), hosts: hosts.clone().into() }).unwrap();
        let known = read(temp_dir.path());
        assert_eq!((known.addresses.len(), &*known.addresses[0]), (ADDRESSES_MAX, "10.0.0.1:1"));
        assert_eq!((known.addresses.last(), known.hosts), (past.all().last(), hosts.into()));
        std::fs::write(temp_dir.path().join(FILE), "garbage").unwrap();
        assert!(read(temp_dir.path()).addresses.is_empty());
    }
}
