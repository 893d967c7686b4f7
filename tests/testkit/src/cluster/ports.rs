//! Allocates ports that stay available across node restarts.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, bail};
use rand::RngExt;

/// Ports to allocate from. They are below Linux's ephemeral range, so that an outgoing connection cannot take a node's
/// port while the node is down.
const PORT_RANGE: std::ops::Range<u16> = 12_000..32_000;
/// The consecutive ports that `deploy/local/cluster.sh` needs for up to five nodes.
pub const LOCAL_CLUSTER_PORTS: u16 = 50;
const BIND_ATTEMPTS_MAX: usize = 1_000;

static ALLOCATED_PORTS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Returns an unused loopback port that this process has not allocated before.
pub fn free_port() -> Result<u16> {
    free_port_block(1)
}

/// Like [`free_port`], but allocates `count` consecutive ports and returns the first.
pub fn free_port_block(count: u16) -> Result<u16> {
    let mut allocated = ALLOCATED_PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..BIND_ATTEMPTS_MAX {
        let first = rand::rng().random_range(PORT_RANGE.start..=PORT_RANGE.end - count);
        let block = first..first + count;
        if block.clone().all(|port| !allocated.contains(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            allocated.extend(block);
            return Ok(first);
        }
    }
    bail!("no free port among {PORT_RANGE:?} after {BIND_ATTEMPTS_MAX} tries")
}
