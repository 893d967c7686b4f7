//! A node without a quorum must respond before the client's deadline and report that the call had no effect.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt;

use crate::server::{Server, acquire_request, code_and_reason, release_request, with_timeout};

fn with_deadline<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

fn assert_no_leader<T: std::fmt::Debug>(result: Result<T, Status>) {
    let status = result.unwrap_err();
    assert!(status.get_details_retry_info().is_some(), "should have retry info: {status:?}");
    let cause = &status.get_details_error_info().unwrap().metadata["cause"];
    assert_eq!(&status.get_details_error_info().unwrap().metadata["cause"], cause);
    assert!(cause.contains("unreachable: node 2 at 127.0.0.1:1"), "should name the down node: {cause}");
    assert!(status.message().contains(cause), "{status:?}");
    assert_eq!(code_and_reason::<()>(Err(status)), (Code::Unavailable, "NO_LEADER".into()));
}

#[tokio::test]
async fn writes_and_reads_return_unavailable_before_client_deadline() {
    let server = Server::start_without_quorum(FrontendOptions::default()).await;
    // Long enough for the node to respond on a busy machine. Once the deadline passes, tonic returns its own error
    // instead of the node's.
    let timeout = Duration::from_secs(3);
    let to_release = release_request("a", 1);
    let get = v1::GetRequest { name: "a".into(), ..Default::default() };
    let mut locks = [(); 5].map(|()| server.lock_client());
    let [one, two, three, four, five] = &mut locks;
    let (tried, waited, released, got, listed) = with_timeout(Box::pin(async {
        tokio::join!(
            one.acquire(with_deadline(acquire_request("a", None), timeout)),
            two.acquire(with_deadline(acquire_request("a", Some(30_000)), timeout)),
            three.release(with_deadline(to_release, timeout)),
            four.get(with_deadline(get, timeout)),
            five.list(with_deadline(v1::ListRequest::default(), timeout)),
        )
    }))
    .await;
    assert_no_leader(tried);
    assert_no_leader(waited);
    assert_no_leader(released);
    assert_no_leader(got);
    assert_no_leader(listed);
}

#[tokio::test]
async fn call_without_deadline_uses_default_timeout() {
    let options = FrontendOptions { default_timeout: Duration::from_millis(300), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    assert_no_leader(with_timeout(server.lock_client().acquire(acquire_request("a", Some(30_000)))).await);
}

#[tokio::test]
async fn stale_read_succeeds_without_leader() {
    let server = Server::start_without_quorum(FrontendOptions::default()).await;
    let get = v1::GetRequest { name: "a".into(), stale: true, ..Default::default() };
    let lock = with_timeout(server.lock_client().get(get)).await.unwrap().into_inner().lock.unwrap();
    assert!(lock.holders.is_empty());
}
