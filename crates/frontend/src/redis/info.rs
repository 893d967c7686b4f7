//! The replies to `INFO` and `ROLE`.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_redis_semantics::{Reply, SENTINEL_MASTER_NAME};
use leasehold_state_machine::OwningSide;

use super::accounts::Account;
use super::listeners::PortKind;
use super::server::RedisServer;

/// The Redis version reported to clients, which use it to decide which commands to send.
pub(super) const REDIS_VERSION: &str = "7.4.0";
/// Section names that select all sections.
const ALL_SECTIONS_ALIASES: [&str; 3] = ["all", "default", "everything"];

/// Renders the requested sections, or all sections if `requested` is empty.
pub(super) fn render(server: &RedisServer, port_kind: PortKind, account: &Account, requested: &[String]) -> String {
    let all = requested.is_empty() || requested.iter().any(|section| ALL_SECTIONS_ALIASES.contains(&section.as_str()));
    let mut text = String::new();
    let sections = match port_kind {
        PortKind::Data => data_sections(server).into_iter().chain(move_section(server, account)).collect(),
        PortKind::Sentinel => Vec::from(sentinel_sections(server)),
    };
    for (section, lines) in sections {
        if !all && !requested.iter().any(|requested| requested.eq_ignore_ascii_case(section)) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        // Writing to a `String` cannot fail.
        let _infallible = write!(text, "# {section}\r\n");
        for (name, value) in lines {
            let _infallible = write!(text, "{name}:{value}\r\n");
        }
    }
    text
}

/// Builds the reply to `ROLE`. On the data port, every node presents itself as a master without replicas.
pub(super) fn role_reply(port_kind: PortKind) -> Reply {
    Reply::Array(match port_kind {
        PortKind::Data => vec![Reply::text("master"), Reply::Integer(0), Reply::Array(Vec::new())],
        PortKind::Sentinel => vec![Reply::text("sentinel"), Reply::Array(vec![Reply::text(SENTINEL_MASTER_NAME)])],
    })
}

type SectionFields = Vec<(&'static str, String)>;

/// These sections require no authentication, so they contain no statistics or build details.
fn sentinel_sections(server: &RedisServer) -> [(&'static str, SectionFields); 2] {
    let general = vec![
        ("redis_version", REDIS_VERSION.into()),
        ("redis_mode", PortKind::Sentinel.mode().into()),
        ("tcp_port", server.sentinel_port.to_string()),
    ];
    [("Server", general), ("Sentinel", vec![("sentinel_masters", "1".into())])]
}

/// Only a namespace that has taken part in a move has this section. A proxy that waits for `serving:1` therefore never
/// leads to a cluster that the locks were not moved to.
fn move_section(server: &RedisServer, account: &Account) -> Option<(&'static str, SectionFields)> {
    // A leader election does not count, so that it does not make the proxy close all connections.
    let is_ready = server.call_context.ping().is_ok();
    let state = server.call_context.state();
    let record = state.redis_move_for(&account.namespace, account.user_hash)?;
    let owner = match record.owner {
        OwningSide::Unknown => "unknown",
        OwningSide::Redis => "redis",
        OwningSide::Cluster | OwningSide::Finished => "cluster",
    };
    let is_serving = is_ready && record.is_serving() && state.grace_period_left_ms().is_none();
    Some(("Move", vec![("owner", owner.into()), ("serving", u8::from(is_serving).to_string())]))
}

fn data_sections(server: &RedisServer) -> [(&'static str, SectionFields); 6] {
    let stats = &server.stats;
    let read = |count: &AtomicU64| count.load(Ordering::Relaxed).to_string();
    let general = vec![
        ("redis_version", REDIS_VERSION.into()),
        ("redis_mode", PortKind::Data.mode().into()),
        ("server_name", "leasehold".into()),
        ("leasehold_version", env!("CARGO_PKG_VERSION").into()),
        ("node_id", server.call_context.node().id().to_string()),
        ("process_id", std::process::id().to_string()),
        ("tcp_port", server.port.to_string()),
    ];
    let clients = vec![
        ("connected_clients", read(&stats.connected_clients)),
        ("maxclients", server.connections_max().to_string()),
        ("blocked_clients", "0".into()),
    ];
    let persistence = ["loading", "async_loading", "rdb_bgsave_in_progress"].map(|name| (name, "0".into()));
    let totals = vec![
        ("total_connections_received", read(&stats.total_connections)),
        ("total_commands_processed", read(&stats.total_commands)),
        ("rejected_connections", read(&stats.rejected_connections)),
        ("number_of_cached_scripts", server.scripts.len().to_string()),
    ];
    [
        ("Server", general),
        ("Clients", clients),
        ("Persistence", persistence.into()),
        ("Stats", totals),
        ("Replication", vec![("role", "master".into()), ("connected_slaves", "0".into())]),
        ("Cluster", vec![("cluster_enabled", "0".into())]),
    ]
}
