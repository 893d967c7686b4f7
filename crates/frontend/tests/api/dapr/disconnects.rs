//! Clients that disconnect before they receive a response.

use leasehold_proto::dapr;
use leasehold_proto::dapr::dapr_client::DaprClient;
use tokio::io::AsyncWriteExt;

use super::app::{STORE_NAME, default_options, post_request};
use crate::server::{Server, connect, http_get, with_timeout};

/// Returns whether the metrics report an abandoned try-lock on this API.
async fn is_counted_as_abandoned(server: &Server, api: &str) -> bool {
    let line = format!(r#"leasehold_calls_total{{call="try_lock",result="given_up",api="{api}"}}"#);
    http_get(server.http_addr, "/metrics").await.body.contains(&line)
}

/// Without a leader, the call would block for several seconds. If the disconnect ends it immediately, the handler was
/// dropped, and with it the guard that cancels the acquire.
#[tokio::test]
async fn http_disconnect_cancels_call() {
    let server = Server::start_without_quorum(default_options()).await;
    let mut stream = connect(server.http_addr).await;
    let body = r#"{"resourceId":"r","lockOwner":"o","expiryInSeconds":60}"#;
    stream.write_all(&post_request("/v1.0-alpha1/lock/lockstore", &[], body)).await.unwrap();
    stream.flush().await.unwrap();
    drop(stream);
    with_timeout(async { while !is_counted_as_abandoned(&server, "dapr-http").await {} }).await;
}

#[tokio::test]
async fn grpc_disconnect_cancels_call() {
    let server = Server::start_without_quorum(default_options()).await;
    let channel = server.channel();
    // A call may be dropped before it reaches the server, so retry until one is counted.
    let calls = async {
        loop {
            let message = dapr::TryLockRequest {
                store_name: STORE_NAME.into(),
                resource_id: "r".into(),
                lock_owner: "o".into(),
                expiry_in_seconds: 60,
            };
            let mut client = DaprClient::new(channel.clone());
            tokio::select! {
                answer = client.try_lock_alpha1(message) => panic!("nobody can answer: {answer:?}"),
                counted = is_counted_as_abandoned(&server, "dapr-grpc") => if counted { return },
            }
        }
    };
    with_timeout(calls).await;
}
