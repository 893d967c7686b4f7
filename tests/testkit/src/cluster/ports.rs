//! Allocates ports that stay available across node restarts.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};

use anyhow::{Result, bail};
use rand::Rng;

/// Ports to allocate from. They are below Linux's ephemeral range, so that an outgoing connection cannot take a node's
/// port while the node is down.
const PORT_RANGE: std::ops::Range<u16> = 12_000..32_000;
const BIND_ATTEMPTS_MAX: usize = 1_000;

static ALLOCATED_PORTS: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Returns an unused loopback port that this process has not allocated before.
pub fn free_port() -> Result<u16> {
    let mut allocated = ALLOCATED_PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..BIND_ATTEMPTS_MAX {
        let port = rand::rng().random_range(PORT_RANGE);
        if !allocated.contains(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            allocated.insert(port);
            return Ok(port);
        }
    }
    bail!("no free port among {PORT_RANGE:?} after {BIND_ATTEMPTS_MAX} tries")
}
