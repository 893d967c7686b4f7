//! Integration tests that run complete nodes in one process, over real sockets and files, on virtual time.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admission;
mod bootstrap;
mod cluster;
mod divergence;
mod expiry;
mod foreign_nodes;
mod identity;
mod idle;
mod init;
mod leadership_transfer;
mod levels;
mod membership;
mod memory;
mod orchestrated;
mod outages;
mod peers;
mod reads;
mod recovery;
mod rehearsal;
mod renewals;
mod restore;
mod rollback;
mod sick_nodes;
mod slow_disk;
mod slow_link;
mod status;
mod submissions;
mod tokens;
mod virtual_time;
