//! Connects to the Redis port of the nodes, and finds the clients that an export would cut off.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use leasehold_redis::SENTINEL_MASTER_NAME;

use super::server::{Connection, Frame, Server, command};

/// A node counts a closed connection until its last commands have completed.
const POLLS_MAX: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// An unreachable node lengthens the pause by this much.
const OTHER_NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects, and checks that the server is a node.
pub(super) async fn connect(server: &Server) -> Result<Connection, Failure> {
    let mut node = server.connect().await?;
    if node.text(&["INFO", "server"]).await?.contains("server_name:leasehold") {
        return Ok(node);
    }
    Err(server.failure(Exit::Usage, "this is not a Leasehold node: use the Redis port of a node, not a proxy"))
}

/// Returns the user that the node knows this connection as. For an access token, that is the name of its principal.
pub(super) async fn own_user(node: &mut Connection) -> Result<String, Failure> {
    let info = node.text(&["CLIENT", "INFO"]).await?;
    let user = info.split_once(" user=").and_then(|(_, rest)| rest.split_once(" lib-name="));
    user.map(|(user, _)| user.to_owned()).ok_or_else(|| node.invalid_reply())
}

/// Fails if any node has a Redis client besides this command. Skips nodes that are not ready or unreachable.
pub(super) async fn ensure_none(node: &mut Connection) -> Result<(), Failure> {
    let others = other_nodes(node).await?;
    ensure_alone(node).await?;
    for other in join_all(others.iter().map(Server::connect)).await {
        match other {
            Ok(mut other) => ensure_alone(&mut other).await?,
            Err(failure) if failure.exit == Exit::Unavailable => {
                print_notice(&format!("cannot check the clients of another node: {}", failure.message));
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

async fn other_nodes(node: &mut Connection) -> Result<Vec<Server>, Failure> {
    let Frame::Array(sentinels) = node.call(command(&["SENTINEL", "SENTINELS", SENTINEL_MASTER_NAME])).await? else {
        return Err(node.invalid_reply());
    };
    let to_server = |sentinel: &Frame| {
        // The first field is the name, which is the address.
        let Frame::Array(fields) = sentinel else { return None };
        let Some(Frame::BulkString(address)) = fields.get(1) else { return None };
        let mut server = node.server.clone();
        server.timeout = server.timeout.min(OTHER_NODE_TIMEOUT);
        server.url.address = String::from_utf8_lossy(address).into_owned();
        Some(server)
    };
    sentinels.iter().map(to_server).collect::<Option<_>>().ok_or_else(|| node.invalid_reply())
}

async fn ensure_alone(node: &mut Connection) -> Result<(), Failure> {
    for _ in 0..POLLS_MAX {
        if node.text(&["INFO", "clients"]).await?.lines().any(|line| line == "connected_clients:1") {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let problem = "this node has Redis clients: close the lock connections, or add --allow-other-clients if all \
                   remaining ones belong to other applications";
    Err(node.server.failure(Exit::Rejected, problem))
}
