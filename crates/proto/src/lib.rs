//! Leasehold's protobuf messages, generated from `proto/` by `src/bin/generate`.
//!
//! Clients use [`v1`], and Dapr clients use [`dapr`]. The only hand-written logic is [`codec`], which encodes and
//! decodes the messages, and `stop_queue`, the names that `cluster can-stop` and the nodes agree on.

/// Encodes and decodes client API messages.
pub mod codec;
#[doc(hidden)]
pub mod stop_queue;

/// The client API, package `leasehold.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod v1 {
    include!("generated/leasehold.v1.rs");
}

/// The lock methods of the Dapr runtime API, package `dapr.proto.runtime.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod dapr {
    include!("generated/dapr.proto.runtime.v1.rs");
}

/// The API between nodes, package `leasehold.peer.v1`. It is no public interface, and changes in any release.
#[doc(hidden)]
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod peer {
    include!("generated/leasehold.peer.v1.rs");
}

/// The header of the `Connect` response that carries the node's cluster id.
pub const CLUSTER_HEADER: &str = "leasehold-cluster-id";

/// The encoded `FileDescriptorSet` of the client API, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/leasehold.bin");

/// The encoded `FileDescriptorSet` of the Dapr API.
pub const DAPR_FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/dapr.bin");
