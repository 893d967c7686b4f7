//! Compressed gRPC requests. The messages are framed here, because our build of tonic does not compress.

use std::io::Write as _;

use axum::http::{self, HeaderMap};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use leasehold_proto::v1;
use leasehold_state_machine::{ChangeAccess, Role};
use prost::Message;
use tonic::client::GrpcService as _;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::server::{Server, acquire_request, expect_granted, with_timeout};

const ACQUIRE: &str = "leasehold.v1.LockService/Acquire";
const RELEASE: &str = "leasehold.v1.LockService/Release";
const GZIP: (&str, &str) = ("grpc-encoding", "gzip");

fn frame(flag: u8, payload: &[u8]) -> Vec<u8> {
    [&[flag][..], &(payload.len() as u32).to_be_bytes(), payload].concat()
}

fn compressed(message: &impl Message) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&message.encode_to_vec()).unwrap();
    frame(1, &encoder.finish().unwrap())
}

/// Returns a request that is exactly this long when it is encoded.
fn release_of_size(bytes: usize) -> v1::ReleaseRequest {
    let request = v1::ReleaseRequest { name: "a".repeat(bytes - 4), ..Default::default() };
    assert_eq!(request.encoded_len(), bytes);
    request
}

/// Sends `body` in chunks that split its messages. Returns the status, the headers and the body of the response.
async fn send(server: &Server, method: &str, headers: &[(&str, &str)], body: Vec<u8>) -> (Status, HeaderMap, Bytes) {
    let chunks: Vec<_> =
        body.chunks(61).map(|chunk| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(chunk)))).collect();
    let request = http::Request::post(format!("/{method}")).header("content-type", "application/grpc");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let request = request.body(tonic::body::Body::new(StreamBody::new(futures_util::stream::iter(chunks)))).unwrap();
    let mut channel = server.channel();
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.unwrap();
    let (head, body) = with_timeout(channel.call(request)).await.unwrap().into_parts();
    let body = with_timeout(body.collect()).await.unwrap();
    let status = Status::from_header_map(body.trailers().unwrap_or(&head.headers)).unwrap();
    (status, head.headers, body.to_bytes())
}

#[tokio::test]
async fn compressed_acquire_is_granted() {
    let server = Server::start().await;
    let (status, _, body) = send(&server, ACQUIRE, &[GZIP], compressed(&acquire_request("a", None))).await;
    assert_eq!((status.code(), body[0]), (Code::Ok, 0), "{status:?}");
    let granted = expect_granted(v1::AcquireResponse::decode(&body[5..]).unwrap());
    assert_eq!(server.get_lock("a").await.holders[0].token, granted.grants[0].token);
}

#[tokio::test]
async fn every_service_treats_a_compressed_request_like_a_plain_one() {
    let server = Server::start().await;
    for method in [
        "leasehold.v1.HoldService/Hold",
        "leasehold.v1.MutexService/Lock",
        "leasehold.v1.ClusterService/Status",
        "leasehold.v1.AccessService/List",
        "dapr.proto.runtime.v1.Dapr/TryLockAlpha1",
        "grpc.health.v1.Health/Check",
        "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    ] {
        let (plain, ..) = send(&server, method, &[], frame(0, &[])).await;
        let (gzip, ..) = send(&server, method, &[GZIP], compressed(&())).await;
        assert_ne!(plain.code(), Code::Unimplemented, "{method}");
        assert_eq!((gzip.code(), gzip.message()), (plain.code(), plain.message()), "{method}");
    }
}

#[tokio::test]
async fn stream_can_mix_compressed_and_plain_messages() {
    let server = Server::start().await;
    let ping = |id| v1::ConnectRequest { operations: vec![v1::Operation { id, ..Default::default() }] };
    let messages = [compressed(&ping(1)), frame(0, &ping(2).encode_to_vec()), compressed(&ping(3))].concat();
    let (_, _, mut body) = send(&server, "leasehold.v1.LockService/Connect", &[GZIP], messages).await;
    let mut answered = Vec::new();
    while !body.is_empty() {
        let length = u32::from_be_bytes(body.split_to(5)[1..].try_into().unwrap());
        let response = v1::ConnectResponse::decode(body.split_to(length as usize)).unwrap();
        answered.extend(response.answers.iter().map(|answer| answer.id));
    }
    assert_eq!(answered, [1, 2, 3]);
}

#[tokio::test]
async fn size_limit_applies_after_decompression() {
    let server = Server::start().await;
    // The handler rejects the long name, so it has received the first request.
    for (bytes, expected) in [(1 << 20, Code::InvalidArgument), ((1 << 20) + 1, Code::ResourceExhausted)] {
        let (status, ..) = send(&server, RELEASE, &[GZIP], compressed(&release_of_size(bytes))).await;
        assert_eq!(status.code(), expected, "{bytes}: {status:?}");
    }
}

#[tokio::test]
async fn oversized_request_gets_a_final_code_and_the_limit_on_every_service() {
    let server = Server::start().await;
    let expanding = compressed(&release_of_size((1 << 20) + 1));
    for (method, plain_max) in [
        (RELEASE, 4_u32 << 20),
        ("leasehold.v1.LockService/Connect", 4 << 20),
        ("leasehold.v1.HoldService/Hold", 1 << 20),
        ("leasehold.v1.MutexService/Lock", 1 << 20),
        ("leasehold.v1.MutexService/Unlock", 1 << 20),
        ("leasehold.v1.ClusterService/Status", 1 << 20),
        ("leasehold.v1.AccessService/List", 1 << 20),
        ("dapr.proto.runtime.v1.Dapr/TryLockAlpha1", 1 << 20),
        ("grpc.health.v1.Health/Check", 1 << 20),
    ] {
        let prefix = [&[0][..], &(plain_max + 1).to_be_bytes()].concat();
        for (headers, body, max) in [(&[][..], prefix, plain_max), (&[GZIP][..], expanding.clone(), 1 << 20)] {
            let (status, ..) = send(&server, method, headers, body).await;
            assert_eq!(status.code(), Code::ResourceExhausted, "{method}: {status:?}");
            assert!(status.message().contains(&format!("limit of {max} bytes")), "{method}: {status:?}");
            let info = status.get_details_error_info().unwrap();
            assert_eq!((info.reason.as_str(), info.metadata["limit"].as_str()), ("TOO_LARGE", "request_bytes_max"));
        }
    }
}

#[tokio::test]
async fn large_message_is_decompressed_only_with_a_valid_token() {
    let server = Server::start().await;
    server.grant_access("team", "lht_team", Role::Admin, &["*"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    let body = compressed(&release_of_size(100_000));
    let (denied, ..) = send(&server, RELEASE, &[GZIP], body.clone()).await;
    assert!(denied.code() == Code::Unauthenticated && denied.message().contains("compressed"), "{denied:?}");
    let (status, ..) = send(&server, RELEASE, &[GZIP, ("authorization", "Bearer lht_team")], body).await;
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
}

#[tokio::test]
async fn corrupt_truncated_and_unknown_compression_acquire_nothing() {
    let server = Server::start().await;
    let valid = compressed(&acquire_request("a", None));
    let mut wrong_checksum = valid.clone();
    wrong_checksum[valid.len() - 8] ^= 1;
    for body in [wrong_checksum, valid[..valid.len() - 1].to_vec(), frame(1, b"plain")] {
        assert_eq!(send(&server, ACQUIRE, &[GZIP], body).await.0.code(), Code::Internal);
    }
    let (status, headers, _) = send(&server, ACQUIRE, &[("grpc-encoding", "snappy")], valid).await;
    assert!(status.code() == Code::Unimplemented && status.message().contains("use gzip"), "{status:?}");
    assert_eq!(headers["grpc-accept-encoding"], "gzip,identity");
    assert!(server.get_lock("a").await.holders.is_empty());
}
