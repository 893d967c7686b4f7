//! `SENTINEL` commands, which clients use to find an available server.

use bytes::Bytes;

use super::parse::{arity_error, unknown_subcommand};
use crate::{Reply, text::to_printable_lowercase};

/// A `SENTINEL` subcommand, with the master name if it takes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SentinelCommand {
    /// `GET-MASTER-ADDR-BY-NAME name`.
    MasterAddress(Bytes),
    /// `MASTER name`.
    Master(Bytes),
    /// `MASTERS`.
    Masters,
    /// `REPLICAS name`, or its older alias `SLAVES name`.
    Replicas(Bytes),
    /// `SENTINELS name`.
    Sentinels(Bytes),
    /// `CKQUORUM name`.
    CheckQuorum(Bytes),
}

pub(super) fn parse_sentinel(args: &[Bytes]) -> Result<SentinelCommand, Reply> {
    let (subcommand, args) = args.split_first().ok_or_else(|| arity_error("sentinel"))?;
    let name = to_printable_lowercase(subcommand);
    let constructor: fn(Bytes) -> SentinelCommand = match name.as_str() {
        "masters" if args.is_empty() => return Ok(SentinelCommand::Masters),
        "masters" => return Err(arity_error("sentinel|masters")),
        "get-master-addr-by-name" => SentinelCommand::MasterAddress,
        "master" => SentinelCommand::Master,
        "replicas" | "slaves" => SentinelCommand::Replicas,
        "sentinels" => SentinelCommand::Sentinels,
        "ckquorum" => SentinelCommand::CheckQuorum,
        _ => return Err(unknown_subcommand("SENTINEL", subcommand)),
    };
    match args {
        [master] => Ok(constructor(master.clone())),
        _ => Err(arity_error(&format!("sentinel|{name}"))),
    }
}
