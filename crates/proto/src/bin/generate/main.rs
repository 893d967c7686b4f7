//! Generates `src/generated` from the .proto files: `cargo run -p leasehold-proto --features generate`.
//!
//! The protobuf compiler pulls in 40 crates. The generated code is checked in so that normal builds do not need those
//! crates. `protoc` is not required.

mod checksums;

use std::error::Error;
use std::path::{Path, PathBuf};

use protox::Compiler;

const CLIENT_PROTO_FILES: [&str; 5] = [
    "leasehold/v1/lock.proto",
    "leasehold/v1/cluster.proto",
    "leasehold/v1/access.proto",
    "leasehold/v1/hold.proto",
    "leasehold/v1/mutex.proto",
];
const DAPR_PROTO_FILES: [&str; 1] = ["dapr/proto/runtime/v1/dapr.proto"];
const PEER_PROTO_FILES: [&str; 1] = ["leasehold/peer/v1/peer.proto"];
/// Only the node's crates include their code, so it is not part of this crate's API.
const PEER_QUERY_PROTO_FILES: [&str; 2] =
    ["leasehold/peer_queries/activity.proto", "leasehold/peer_queries/redis.proto"];

/// The messages that the Rust client exports and that only a node builds. They can gain fields without breaking a
/// program. A message that is also part of a request is not listed, because programs must be able to build it.
const RESPONSES: &str = "AccessEntry CancelWaitersResponse ChangeSettingResponse CheckTokenResponse DeadlockStep \
    GetLimitsResponse GetSessionResponse HistoryEntry HistoryResponse Holder InitResponse LatencyResponse LimitChanged \
    LimitInfo ListAccessResponse ListRedisMovesResponse ListTrackedResponse LockInfo Loss MetricsLabel NodeHealth \
    NodeLatency NodeStatus PrincipalLock RaiseLevelResponse RedisRejection RedisRejections Reservation RoundTrip \
    SemaphoreInfo SessionInfo SetLimitsResponse Setting StatusResponse TopEntry TopResponse TrackedLock \
    TrackedPatternStatus TransferLeaderResponse UnnamedCalls UnnamedUse Waiter WatchEvent";
const NON_EXHAUSTIVE: &str = r#"#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]"#;

fn main() -> Result<(), Box<dyn Error>> {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = crate_dir.join("../../proto");
    let out = crate_dir.join("src/generated");
    let compile = |files: &[&str]| -> Result<Compiler, protox::Error> {
        let mut compiler = Compiler::new([&root])?;
        compiler
            .include_imports(true)
            .open_files(files.iter().map(|file| root.join(file)).collect::<Vec<PathBuf>>())?;
        Ok(compiler)
    };

    // Reflection exposes only the client API, not the peer API.
    let client = compile(&CLIENT_PROTO_FILES)?;
    std::fs::write(out.join("leasehold.bin"), client.encode_file_descriptor_set())?;
    let builder = RESPONSES.split_whitespace().fold(tonic_prost_build::configure(), |builder, name| {
        builder.message_attribute(format!(".leasehold.v1.{name}"), NON_EXHAUSTIVE)
    });
    // The `Connect` RPC would collide with a generated `connect` constructor.
    builder
        .build_transport(false)
        .codec_path("crate::codec::SliceCodec")
        .out_dir(&out)
        .compile_fds(client.file_descriptor_set())?;

    let dapr = compile(&DAPR_PROTO_FILES)?;
    std::fs::write(out.join("dapr.bin"), dapr.encode_file_descriptor_set())?;
    tonic_prost_build::configure().build_transport(false).out_dir(&out).compile_fds(dapr.file_descriptor_set())?;

    let peer = compile(&PEER_PROTO_FILES)?;
    tonic_prost_build::configure().bytes(".leasehold.peer.v1").out_dir(&out).compile_fds(peer.file_descriptor_set())?;

    let peer_queries = compile(&PEER_QUERY_PROTO_FILES)?;
    tonic_prost_build::configure()
        .btree_map(".leasehold.peer_queries")
        .message_attribute(".leasehold.peer_queries.redis.Assignment", "#[derive(PartialOrd, Ord)]")
        .out_dir(&out)
        .compile_fds(peer_queries.file_descriptor_set())?;

    std::fs::write(out.join("made-from"), checksums::manifest(crate_dir)?)?;
    Ok(())
}
