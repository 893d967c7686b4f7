//! Expiry times that are Unix times.

use crate::resp::{Value, start_and_connect};

#[tokio::test]
async fn unix_time_becomes_a_ttl_with_a_margin() {
    let (server, mut client) = start_and_connect().await;
    let now_ms = || i64::try_from(server.node.wall_clock().0.as_millis()).unwrap();
    let commands = [("SET k me NX PXAT", 1), ("SET k me EXAT", 1_000), ("PEXPIREAT k", 1), ("EXPIREAT k", 1_000)];
    for (hours, (command, unit_ms)) in (1..).zip(commands) {
        let sent_ms = now_ms();
        let deadline_ms = (sent_ms / 1_000 + hours * 3_600) * 1_000;
        client.call(&format!("{command} {}", deadline_ms / unit_ms)).await;
        let ttl_ms = client.call("PTTL k").await.expect_integer();
        let expected = deadline_ms - now_ms() + 1_900..deadline_ms - sent_ms + 2_100;
        assert!(expected.contains(&ttl_ms), "{command}: {ttl_ms} is not in {expected:?}");
    }
}

#[tokio::test]
async fn time_in_the_past_neither_grants_nor_releases() {
    let (_server, mut client) = start_and_connect().await;
    assert!(client.call("SET k me NX PXAT 30000").await.expect_error().contains("check the clocks"));
    client.call("SET k me NX PX 60000").await;
    assert!(client.call("PEXPIREAT k 30000").await.expect_error().contains("check the clocks"));
    assert_eq!(client.call("EXISTS k").await, Value::Integer(1));
}
