//! A node without a quorum must return an error within a bounded time.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;

use crate::resp::{RespClient, Value};
use crate::server::Server;

#[tokio::test]
async fn lock_commands_return_generic_error_without_quorum() {
    let options = FrontendOptions { default_timeout: Duration::from_millis(200), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    let mut client = RespClient::connect_to(&server).await;
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()));
    for rejected in [
        client.call("SET k me NX PX 60000").await,
        client.call("GET k").await,
        client.call("PTTL k").await,
        client.eval(release, &["k"], &["me"]).await,
    ] {
        assert!(rejected.expect_error().starts_with("LEASEHOLD no leader"), "{rejected:?}");
        assert!(rejected.expect_error().contains("unreachable: node 2 at 127.0.0.1:1"), "{rejected:?}");
    }
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()), "the connection stays open");
}

/// Applications share a connection, so commands that arrive while the first one waits for a leader must not each wait
/// the full timeout in turn.
#[tokio::test]
async fn pipelined_commands_time_out_together_without_leader() {
    let options = FrontendOptions { default_timeout: Duration::from_secs(2), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    let mut client = RespClient::connect_to(&server).await;
    client.send(&b"SET k me NX PX 60000\r\n".repeat(100)).await;
    // If each waited as long as the first, this would take more than three minutes.
    let all = async {
        for _ in 0..100 {
            assert!(client.read_reply().await.expect_error().contains("leader"));
        }
    };
    tokio::time::timeout(Duration::from_secs(60), all).await.expect("all should finish");
}
