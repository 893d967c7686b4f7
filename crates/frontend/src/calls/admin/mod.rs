//! The calls that inspect and administer the cluster.

mod access;
mod cluster;
mod init;
mod limits;
mod passwordless;
mod redis_moves;
mod settings;
