//! A minimal etcd client, with only the RPCs and fields that the benchmarks need.

use std::path::Path;

use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

/// Returns the command-line arguments for an etcd node with default settings.
///
/// `client` and `peer` are the node's addresses, as `HOST:PORT`. `cluster` lists the peer URLs of all nodes, as
/// `NAME=URL`.
#[must_use]
pub(super) fn server_args(name: &str, data_dir: &Path, client: &str, peer: &str, cluster: &str) -> Vec<String> {
    let (client, peer) = (format!("http://{client}"), format!("http://{peer}"));
    [
        ("--name", name),
        ("--data-dir", &data_dir.to_string_lossy()),
        ("--listen-client-urls", &client),
        ("--advertise-client-urls", &client),
        ("--listen-peer-urls", &peer),
        ("--initial-advertise-peer-urls", &peer),
        ("--initial-cluster", cluster),
        ("--initial-cluster-state", "new"),
    ]
    .into_iter()
    .flat_map(|(flag, value)| [flag.to_owned(), value.to_owned()])
    .collect()
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub(super) member_id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LeaseGrantRequest {
    #[prost(int64, tag = "1")]
    ttl_s: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LeaseGrantResponse {
    #[prost(int64, tag = "2")]
    id: i64,
    #[prost(int64, tag = "3")]
    ttl_s: i64,
    #[prost(string, tag = "4")]
    error: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LeaseIdRequest {
    #[prost(int64, tag = "1")]
    id: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LockRequest {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct LockResponse {
    /// The key that represents ownership of the lock.
    #[prost(bytes = "vec", tag = "2")]
    pub(super) key: Vec<u8>,
}

/// An unlock or delete request.
#[derive(Clone, PartialEq, prost::Message)]
struct KeyRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

/// A transaction condition. Used only to check that a key's create revision is 0, which means that the key does not
/// exist.
#[derive(Clone, PartialEq, prost::Message)]
struct Compare {
    #[prost(int32, tag = "1")]
    result: i32,
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "vec", tag = "3")]
    key: Vec<u8>,
    #[prost(oneof = "CompareOperand", tags = "5")]
    operand: Option<CompareOperand>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum CompareOperand {
    #[prost(int64, tag = "5")]
    CreateRevision(i64),
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
    #[prost(int64, tag = "3")]
    lease: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct DeleteRangeResponse {
    #[prost(int64, tag = "2")]
    deleted: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    pub(super) leader: u64,
}

/// A client for one etcd node. Clones share the connection. Errors are human-readable messages.
#[derive(Debug, Clone)]
pub(super) struct EtcdClient(Grpc<Channel>);

impl EtcdClient {
    /// Creates a client on an existing channel.
    #[must_use]
    pub(super) fn new(channel: Channel) -> Self {
        Self(Grpc::new(channel))
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A, String>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        self.0.ready().await.map_err(|error| error.to_string())?;
        let codec = ProstCodec::<Q, A>::default();
        let response = self.0.unary(tonic::Request::new(request), PathAndQuery::from_static(path), codec).await;
        Ok(response.map_err(|status| status_message(&status))?.into_inner())
    }

    pub(super) async fn status(&mut self) -> Result<StatusResponse, String> {
        self.call("/etcdserverpb.Maintenance/Status", Empty {}).await
    }

    /// Grants a lease with a TTL of `ttl_s` seconds and returns its id.
    pub(super) async fn lease_grant(&mut self, ttl_s: i64) -> Result<i64, String> {
        let granted: LeaseGrantResponse =
            self.call("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl_s }).await?;
        if !granted.error.is_empty() {
            return Err(format!("cannot get a lease: {}", granted.error));
        }
        if granted.ttl_s != ttl_s {
            return Err(format!("requested a lease TTL of {ttl_s}s, but etcd granted {}s", granted.ttl_s));
        }
        Ok(granted.id)
    }

    /// Revokes a lease, which deletes all keys attached to it.
    pub(super) async fn lease_revoke(&mut self, id: i64) -> Result<(), String> {
        self.call::<_, Empty>("/etcdserverpb.Lease/LeaseRevoke", LeaseIdRequest { id }).await.map(drop)
    }

    /// Creates the key unless it exists. Returns whether it was created.
    pub(super) async fn create_if_absent(&mut self, key: &str, lease: i64) -> Result<bool, String> {
        let key = key.as_bytes().to_vec();
        let operand = Some(CompareOperand::CreateRevision(0));
        let compare = vec![Compare { result: 0, target: 1, key: key.clone(), operand }];
        let success = vec![RequestOp { put: Some(PutRequest { key, value: Vec::new(), lease }) }];
        let response: TxnResponse = self.call("/etcdserverpb.KV/Txn", TxnRequest { compare, success }).await?;
        Ok(response.succeeded)
    }

    /// Deletes the key. Returns whether it existed.
    pub(super) async fn delete(&mut self, key: &str) -> Result<bool, String> {
        let key = key.as_bytes().to_vec();
        let response: DeleteRangeResponse = self.call("/etcdserverpb.KV/DeleteRange", KeyRequest { key }).await?;
        Ok(response.deleted > 0)
    }

    /// Acquires a lock, waiting until it is available.
    pub(super) async fn lock(&mut self, name: &str, lease: i64) -> Result<LockResponse, String> {
        self.call("/v3lockpb.Lock/Lock", LockRequest { name: name.as_bytes().to_vec(), lease }).await
    }

    /// Releases the lock owned by `key`.
    pub(super) async fn unlock(&mut self, key: Vec<u8>) -> Result<(), String> {
        self.call::<_, Empty>("/v3lockpb.Lock/Unlock", KeyRequest { key }).await.map(drop)
    }
}

fn status_message(status: &tonic::Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// The expected bytes are those that etcd's own client sends. Revision 0 is encoded even though it is the default
    /// value.
    #[test]
    fn compare_encodes_zero_create_revision_explicitly() {
        let operand = Some(CompareOperand::CreateRevision(0));
        let compare = Compare { result: 0, target: 1, key: b"k".to_vec(), operand };
        assert_eq!(compare.encode_to_vec(), [0x10, 1, 0x1a, 1, b'k', 0x28, 0]);
    }
}
