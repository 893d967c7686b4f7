//! Invalid input. The node must report the invalid field or close the connection, and keep running.

use std::net::SocketAddr;

use leasehold_proto::v1;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::{Code, Request};

use crate::server::{
    Server, acquire_request, code_and_reason, connect, invalid_field, open_session_request, release_request,
    renew_request, with_timeout,
};

#[tokio::test]
async fn invalid_field_is_reported_and_nothing_is_logged() {
    let server = Server::start().await;
    let before = server.node.state().last_applied();
    type Mutation = fn(&mut v1::AcquireRequest);
    let session = crate::server::session_id(1);
    let cases: [(&str, Mutation); 28] = [
        ("locks", |m| m.locks.clear()),
        ("locks[0].name", |m| m.locks[0].name.clear()),
        ("locks[0].name", |m| m.locks[0].name = "x".repeat(513)),
        ("locks[0].name", |m| m.locks[0].name = "a\u{1b}[2J".into()),
        ("locks[0].mode", |m| m.locks[0].mode = 99),
        ("owner", |m| m.owner.clear()),
        ("ttl_ms", |m| m.ttl_ms = 1),
        ("ttl_ms", |m| m.ttl_ms = u64::MAX),
        ("wait_ms", |m| m.wait_ms = Some(0)),
        ("wait_ms", |m| m.wait_ms = Some(u64::MAX)),
        ("metadata", |m| m.metadata = "x".repeat(1025)),
        ("namespace", |m| m.namespace = "x\0".into()),
        ("locks[0].permits", |m| m.locks[0].permits = 1),
        ("locks[0].limit", |m| m.locks[0].mode = v1::Mode::Permits.into()),
        ("locks[0].permits", |m| (m.locks[0].mode, m.locks[0].limit) = (v1::Mode::Permits.into(), 3)),
        ("locks[0].permits", |m| m.locks[0] = permits_lock(4, 3)),
        ("session", |m| m.session = "0000000000000001".into()),
        ("session", |m| (m.session, m.ttl_ms) = ("f".repeat(31), 0)),
        ("ttl_ms", |m| m.session = "f".repeat(32)),
        ("ttl_ms", |m| m.replaces = 5),
        ("session", |m| (m.replaces, m.session) = (5, "f".repeat(32))),
        ("owner", |m| (m.replaces, m.ttl_ms) = (5, 0)),
        ("actor", |m| m.actor = "task".into()),
        ("actor", |m| (m.session, m.ttl_ms, m.actor) = ("f".repeat(32), 0, "x".repeat(129))),
        ("lock_delay_ms", |m| m.lock_delay_ms = 60_001),
        ("lock_delay_ms", |m| (m.replaces, m.ttl_ms, m.owner, m.lock_delay_ms) = (5, 0, String::new(), 1)),
        ("value", |m| m.value = vec![0; 4_097]),
        ("locks", |m| {
            m.locks = (0..65).map(|i| v1::LockRequest { name: i.to_string(), ..Default::default() }).collect()
        }),
    ];
    for (field, change) in cases {
        let mut message = acquire_request("a", None);
        change(&mut message);
        assert_eq!(invalid_field(server.lock_client().acquire(message).await), field);
    }
    let leases = vec![v1::RenewLease { lease: "g".repeat(16), ttl_ms: 0, exact_for_token: 0 }];
    assert_eq!(invalid_field(server.lock_client().renew(renew_request(leases)).await), "leases[0].lease");
    assert_eq!(invalid_field(server.lock_client().renew(v1::RenewRequest::default()).await), "leases");
    let close = v1::CloseLeaseRequest { lease: "0".into() };
    assert_eq!(invalid_field(server.lock_client().close_lease(close).await), "lease");
    let cancel = v1::CancelAcquireRequest::default();
    assert_eq!(invalid_field(server.lock_client().cancel_acquire(cancel).await), "request_id");
    assert_eq!(invalid_field(server.lock_client().get(v1::GetRequest::default()).await), "name");
    let open = |change: fn(&mut v1::OpenSessionRequest)| {
        let mut message = open_session_request(1);
        change(&mut message);
        message
    };
    for (field, message) in [
        ("session", open(|m| m.session.clear())),
        ("session", open(|m| m.session = "x".repeat(32))),
        ("session", open(|m| m.session = format!("{:032x}", 7))),
        ("owner", open(|m| m.owner.clear())),
        ("ttl_ms", open(|m| m.ttl_ms = 99)),
        ("metadata", open(|m| m.metadata = "x".repeat(1_025))),
        ("namespace", open(|m| m.namespace = "\n".into())),
    ] {
        assert_eq!(invalid_field(server.lock_client().open_session(message).await), field);
    }
    let set = |name: &str, token, value: usize| v1::SetValueRequest {
        name: name.into(),
        token,
        value: vec![0; value],
        ..Default::default()
    };
    for (field, message) in [("name", set("", 1, 0)), ("token", set("a", 0, 0)), ("value", set("a", 1, 4_097))] {
        assert_eq!(invalid_field(server.lock_client().set_value(message).await), field);
    }
    let force = |name: &str, token, reason: &str| v1::ForceReleaseRequest {
        name: name.into(),
        token,
        reason: reason.into(),
        ..Default::default()
    };
    for (field, message) in [
        ("name", force("", 1, "x")),
        ("token", force("a", 0, "x")),
        ("reason", force("a", 1, "")),
        ("reason", force("a", 1, &"x".repeat(513))),
    ] {
        assert_eq!(invalid_field(server.lock_client().force_release(message).await), field);
    }
    let check = |name: &str, token| v1::CheckTokenRequest { name: name.into(), token, ..Default::default() };
    for (field, message) in [("name", check("", 1)), ("token", check("a", 0))] {
        assert_eq!(invalid_field(server.lock_client().check_token(message).await), field);
    }
    let both =
        v1::ReleaseRequest { locks: vec![v1::HeldLock { name: "a".into(), token: 1 }], ..release_request("a", 1) };
    assert_eq!(invalid_field(server.lock_client().release(both).await), "name");
    let exact = v1::RenewLease { lease: session.clone(), ttl_ms: 0, exact_for_token: 1 };
    assert_eq!(invalid_field(server.lock_client().renew(renew_request(vec![exact])).await), "leases[0].ttl_ms");
    let get = v1::GetSessionRequest { session: session.to_uppercase() + "0", stale: true };
    assert_eq!(invalid_field(server.lock_client().get_session(get).await), "session");
    let list = v1::ListSessionsRequest { page_size: 1_001, ..Default::default() };
    assert_eq!(invalid_field(server.lock_client().list_sessions(list).await), "page_size");
    use v1::watch_request::Target;
    for (field, target) in [
        ("name", Target::Name(String::new())),
        ("prefix", Target::Prefix("x".repeat(513))),
        ("session", Target::Session("0000000000000001".into())),
    ] {
        let message = v1::WatchRequest { target: Some(target), ..Default::default() };
        assert_eq!(invalid_field(server.lock_client().watch(message).await.map(drop)), field);
    }
    assert_eq!(server.node.state().last_applied(), before, "nothing reached the log");
}

fn permits_lock(permits: u32, limit: u32) -> v1::LockRequest {
    v1::LockRequest { name: "a".into(), mode: v1::Mode::Permits.into(), permits, limit }
}

#[tokio::test]
async fn error_message_includes_limit() {
    let server = Server::start().await;
    let mut locks = server.lock_client();
    let rejected = [
        (
            locks
                .acquire(v1::AcquireRequest { value: vec![0; 9_000], ..acquire_request("a", None) })
                .await
                .unwrap_err(),
            "4096",
        ),
        (
            locks
                .acquire(v1::AcquireRequest { lock_delay_ms: 70_000, ..acquire_request("a", None) })
                .await
                .unwrap_err(),
            "60000",
        ),
        (locks.acquire(v1::AcquireRequest { ttl_ms: 1, ..acquire_request("a", None) }).await.unwrap_err(), "100"),
    ];
    for (status, limit) in rejected {
        assert!(status.message().contains(limit), "{status:?}");
    }
}

#[tokio::test]
async fn release_with_unissued_token_is_rejected() {
    let server = Server::start().await;
    assert_eq!(
        code_and_reason(server.lock_client().release(release_request("a", u64::MAX)).await),
        (Code::FailedPrecondition, "WRONG_TOKEN".into())
    );
}

#[tokio::test]
async fn oversized_request_is_rejected() {
    let server = Server::start().await;
    let mut message = acquire_request("a", None);
    message.metadata = "x".repeat(5 << 20);
    let status = server.lock_client().acquire(message).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    server.hold_lock("a").await;
}

/// The client neither completes its request nor resets it.
#[tokio::test]
async fn call_ends_at_its_grpc_timeout() {
    let server = Server::start().await;
    let mut client = crate::http2::FrameClient::connect(server.grpc_addr).await;
    for path in ["/leasehold.v1.MutexService/Lock", "/leasehold.v1.LockService/Get"] {
        client.post(path, &[("grpc-timeout", "1S")], None).await;
        tokio::time::timeout(std::time::Duration::from_secs(2), client.wait_for_response()).await.expect(path);
    }
}

/// Sends bytes and reads until the server closes the connection.
async fn send_and_drain(address: SocketAddr, bytes: &[u8]) {
    let mut stream = connect(address).await;
    // The server may close the connection before it has read everything.
    let _closed = stream.write_all(bytes).await;
    let _half = stream.shutdown().await;
    let mut sink = Vec::new();
    let _reset = with_timeout(stream.read_to_end(&mut sink)).await;
}

#[tokio::test]
async fn garbage_on_any_port_closes_connection_and_node_survives() {
    let server = Server::start().await;
    let noise: Vec<u8> = (0..64 * 1024_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let mut frames = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    frames.extend_from_slice(&noise);
    let mut huge_header = b"GET / HTTP/1.1\r\nx: ".to_vec();
    huge_header.extend(std::iter::repeat_n(b'a', 1 << 20));
    for port in [server.grpc_addr, server.peer_addr, server.http_addr] {
        send_and_drain(port, b"").await;
        send_and_drain(port, b"\0").await;
        send_and_drain(port, &noise).await;
        send_and_drain(port, b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
        send_and_drain(port, &frames).await;
        send_and_drain(port, &huge_header).await;
    }
    let (grant, _) = server.hold_lock("a").await;
    server.release("a", grant.token).await;
}

#[tokio::test]
async fn malformed_protobuf_is_rejected() {
    let server = Server::start().await;
    let mut grpc = tonic::client::Grpc::new(server.channel());
    grpc.ready().await.unwrap();
    let path = "/leasehold.v1.LockService/Acquire".parse().unwrap();
    // The field types do not match `AcquireRequest`. Field 2 is a name instead of a lock list, and field 3 is a number
    // instead of an owner.
    let garbage = v1::GetRequest { namespace: String::new(), name: "\u{fff}".into(), stale: true };
    let codec = tonic_prost::ProstCodec::<v1::GetRequest, v1::AcquireResponse>::default();
    let status = grpc.unary(Request::new(garbage), path, codec).await.unwrap_err();
    assert!(matches!(status.code(), Code::Internal | Code::InvalidArgument), "{status:?}");
    server.hold_lock("a").await;
}
