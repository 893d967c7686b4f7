//! A client of etcd, with the few calls and fields that benchmarks and tests need.

use std::path::Path;
use std::time::Duration;

use leasehold_platform::net::Dialer;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// How long the first call of a lazy connection may take to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The arguments of a node with default settings.
///
/// `client` and `peer` are its addresses, `HOST:PORT`. `cluster` lists `NAME=URL` of all nodes, for peers.
#[must_use]
pub fn server_args(name: &str, data_dir: &Path, client: &str, peer: &str, cluster: &str) -> Vec<String> {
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
pub struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub member_id: u64,
    #[prost(int64, tag = "3")]
    pub revision: i64,
    #[prost(uint64, tag = "4")]
    pub raft_term: u64,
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
struct LeaseKeepAliveResponse {
    #[prost(int64, tag = "3")]
    ttl_s: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LockRequest {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct LockResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The lock is held by this key.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
}

/// A key, for an unlock or a deletion.
#[derive(Clone, PartialEq, prost::Message)]
struct KeyRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

/// A comparison with `EQUAL` and `OP_CREATE`: the revision at which the key was created, which is 0 if there is no key.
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
struct MemberAddRequest {
    #[prost(string, repeated, tag = "1")]
    peer_urls: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MemberRemoveRequest {
    #[prost(uint64, tag = "1")]
    id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HashKvRequest {
    #[prost(int64, tag = "1")]
    revision: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HashKvResponse {
    #[prost(uint32, tag = "2")]
    hash: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    pub leader: u64,
    #[prost(uint64, tag = "7")]
    pub applied_index: u64,
}

/// A client of one node. Clones share the connection. Errors are texts for people.
#[derive(Debug, Clone)]
pub struct EtcdClient(Grpc<Channel>);

impl EtcdClient {
    /// Uses an open connection.
    #[must_use]
    pub fn new(channel: Channel) -> Self {
        Self(Grpc::new(channel))
    }

    /// Connects with the first call.
    pub fn connect_lazy(address: &str) -> Result<Self, String> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
        Ok(Self::new(Dialer::tcp().connect_lazy(&endpoint.connect_timeout(CONNECT_TIMEOUT))))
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

    pub async fn status(&mut self) -> Result<StatusResponse, String> {
        self.call("/etcdserverpb.Maintenance/Status", Empty {}).await
    }

    /// The hash of all present keys and values.
    pub async fn hash_kv(&mut self) -> Result<u32, String> {
        let response: HashKvResponse =
            self.call("/etcdserverpb.Maintenance/HashKV", HashKvRequest { revision: 0 }).await?;
        Ok(response.hash)
    }

    /// Grants a lease of this many seconds.
    pub async fn lease_grant(&mut self, ttl_s: i64) -> Result<i64, String> {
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

    /// Renews a lease. Returns whether it is alive.
    pub async fn lease_keep_alive(&mut self, id: i64) -> Result<bool, String> {
        self.0.ready().await.map_err(|error| error.to_string())?;
        let codec = ProstCodec::<LeaseIdRequest, LeaseKeepAliveResponse>::default();
        let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
        let requests = futures_util::stream::iter([LeaseIdRequest { id }]);
        let responses = self.0.streaming(tonic::Request::new(requests), path, codec).await;
        let response = responses.map_err(|status| status_message(&status))?.into_inner().message().await;
        let response = response.map_err(|status| status_message(&status))?.ok_or("no response to a keep-alive")?;
        Ok(response.ttl_s > 0)
    }

    /// Ends a lease and deletes all its keys.
    pub async fn lease_revoke(&mut self, id: i64) -> Result<(), String> {
        let _response: Empty = self.call("/etcdserverpb.Lease/LeaseRevoke", LeaseIdRequest { id }).await?;
        Ok(())
    }

    /// Creates the key if there is none. Returns whether it did.
    pub async fn create_if_absent(&mut self, key: &str, lease: i64) -> Result<bool, String> {
        let key = key.as_bytes().to_vec();
        let operand = Some(CompareOperand::CreateRevision(0));
        let compare = vec![Compare { result: 0, target: 1, key: key.clone(), operand }];
        let success = vec![RequestOp { put: Some(PutRequest { key, value: Vec::new(), lease }) }];
        let response: TxnResponse = self.call("/etcdserverpb.KV/Txn", TxnRequest { compare, success }).await?;
        Ok(response.succeeded)
    }

    /// Writes these keys in one transaction. The default settings allow 128 of them.
    pub async fn put_all(&mut self, keys: &[String], lease: i64) -> Result<(), String> {
        let put = |key: &String| PutRequest { key: key.as_bytes().to_vec(), value: Vec::new(), lease };
        let success = keys.iter().map(|key| RequestOp { put: Some(put(key)) }).collect();
        let _response: TxnResponse =
            self.call("/etcdserverpb.KV/Txn", TxnRequest { compare: Vec::new(), success }).await?;
        Ok(())
    }

    /// Lets a node at this address, `HOST:PORT`, join as a member.
    pub async fn member_add(&mut self, peer: &str) -> Result<(), String> {
        let request = MemberAddRequest { peer_urls: vec![format!("http://{peer}")] };
        let _response: Empty = self.call("/etcdserverpb.Cluster/MemberAdd", request).await?;
        Ok(())
    }

    /// Removes a member by the id that it gives itself.
    pub async fn member_remove(&mut self, id: u64) -> Result<(), String> {
        let _response: Empty = self.call("/etcdserverpb.Cluster/MemberRemove", MemberRemoveRequest { id }).await?;
        Ok(())
    }

    /// Deletes the key. Returns whether there was one.
    pub async fn delete(&mut self, key: &str) -> Result<bool, String> {
        let key = key.as_bytes().to_vec();
        let response: DeleteRangeResponse = self.call("/etcdserverpb.KV/DeleteRange", KeyRequest { key }).await?;
        Ok(response.deleted > 0)
    }

    /// Waits for a lock.
    pub async fn lock(&mut self, name: &str, lease: i64) -> Result<LockResponse, String> {
        self.call("/v3lockpb.Lock/Lock", LockRequest { name: name.as_bytes().to_vec(), lease }).await
    }

    /// Releases the lock that this key holds.
    pub async fn unlock(&mut self, key: Vec<u8>) -> Result<(), String> {
        let _response: Empty = self.call("/v3lockpb.Lock/Unlock", KeyRequest { key }).await?;
        Ok(())
    }
}

fn status_message(status: &tonic::Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// etcd's own client sends the same bytes. The revision 0 is there although it is the default.
    #[test]
    fn compare_encodes_zero_create_revision_explicitly() {
        let operand = Some(CompareOperand::CreateRevision(0));
        let compare = Compare { result: 0, target: 1, key: b"k".to_vec(), operand };
        assert_eq!(compare.encode_to_vec(), [0x10, 1, 0x1a, 1, b'k', 0x28, 0]);
    }
}
