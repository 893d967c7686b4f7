//! A node without quorum answers with an error, within a bound.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;

use crate::resp::{Resp, Value};
use crate::server::Server;

#[tokio::test]
async fn without_a_quorum_every_command_ends_with_an_error_that_no_client_takes_for_more() {
    let options = FrontendOptions { call_default: Duration::from_millis(200), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    let mut client = Resp::to(&server).await;
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()));
    for refused in [
        client.call("SET k me NX PX 60000").await,
        client.call("GET k").await,
        client.call("PTTL k").await,
        client.eval(release, &["k"], &["me"]).await,
    ] {
        assert!(refused.error().starts_with("ERR no leader"), "{refused:?}");
        assert!(refused.error().contains("unreachable: node 2 at 127.0.0.1:1"), "{refused:?}");
    }
    assert_eq!(client.call("PING").await, Value::Status("PONG".into()), "the connection lives on");
}

/// Applications share a connection. Commands that come while the first one waits for a leader must not wait as long,
/// one after the other.
#[tokio::test]
async fn commands_that_came_while_one_waited_in_vain_do_not_wait_as_long() {
    let options = FrontendOptions { call_default: Duration::from_secs(2), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    let mut client = Resp::to(&server).await;
    client.send(&b"SET k me NX PX 60000\r\n".repeat(100)).await;
    // If each waited as long as the first, this would take more than three minutes.
    let all = async {
        for _ in 0..100 {
            assert!(client.reply().await.error().contains("leader"));
        }
    };
    tokio::time::timeout(Duration::from_secs(60), all).await.expect("they end together");
}
