//! Connects to the Redis port of a node.

use leasehold_command_io::exit::{Exit, Failure};

use super::server::{Connection, Server};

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
