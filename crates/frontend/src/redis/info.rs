//! The replies to `INFO` and `ROLE`.

use std::fmt::Write as _;

use leasehold_redis::Reply;

use super::server::RedisServer;

/// The Redis version reported to clients, which use it to decide which commands to send.
pub(super) const REDIS_VERSION: &str = "7.4.0";
/// Section names that select all sections.
const ALL_SECTIONS_ALIASES: [&str; 3] = ["all", "default", "everything"];

/// Renders the requested sections, or all sections if `requested` is empty.
pub(super) fn render(server: &RedisServer, requested: &[String]) -> String {
    let all = requested.is_empty() || requested.iter().any(|section| ALL_SECTIONS_ALIASES.contains(&section.as_str()));
    let mut text = String::new();
    for (section, lines) in sections(server) {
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

/// Builds the reply to `ROLE`. Every node presents itself as a master without replicas.
pub(super) fn role_reply() -> Reply {
    Reply::Array(vec![Reply::text("master"), Reply::Integer(0), Reply::Array(Vec::new())])
}

type SectionFields = Vec<(&'static str, String)>;

fn sections(server: &RedisServer) -> [(&'static str, SectionFields); 6] {
    let stats = server.stats();
    [
        (
            "Server",
            vec![
                ("redis_version", REDIS_VERSION.into()),
                ("redis_mode", "standalone".into()),
                ("server_name", "leasehold".into()),
                ("leasehold_version", env!("CARGO_PKG_VERSION").into()),
                ("node_id", server.node_id().to_string()),
                ("process_id", std::process::id().to_string()),
                ("tcp_port", server.port().to_string()),
            ],
        ),
        (
            "Clients",
            vec![
                ("connected_clients", stats.connected_clients.to_string()),
                ("maxclients", server.options().connections_max.to_string()),
                ("blocked_clients", "0".into()),
            ],
        ),
        (
            "Persistence",
            vec![("loading", "0".into()), ("async_loading", "0".into()), ("rdb_bgsave_in_progress", "0".into())],
        ),
        (
            "Stats",
            vec![
                ("total_connections_received", stats.total_connections.to_string()),
                ("total_commands_processed", stats.total_commands.to_string()),
                ("rejected_connections", stats.rejected_connections.to_string()),
                ("number_of_cached_scripts", server.scripts().len().to_string()),
            ],
        ),
        ("Replication", vec![("role", "master".into()), ("connected_slaves", "0".into())]),
        ("Cluster", vec![("cluster_enabled", "0".into())]),
    ]
}
