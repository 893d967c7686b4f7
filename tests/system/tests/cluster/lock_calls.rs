//! `Lock` calls that their callers repeat while nodes fail.

use anyhow::{Result, ensure};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use leasehold_proto::v1::{GetRequest, MutexLockRequest, MutexUnlockRequest};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use tonic::transport::{Channel, Endpoint};

const LOCK: &str = "orders";
const WAITER_COUNT: u32 = 6;

/// Repeats each call on the next node, as a channel to all nodes does.
struct Caller {
    nodes: Vec<Channel>,
    request_id: String,
}

impl Caller {
    fn new(cluster: &Cluster, first_node: usize) -> Result<Self> {
        let connect =
            |id| Ok(Endpoint::from_shared(format!("http://{}", cluster.node(id).client_address()))?.connect_lazy());
        let mut nodes = cluster.ids().into_iter().map(connect).collect::<Result<Vec<_>>>()?;
        nodes.rotate_left(first_node % cluster.ids().len());
        Ok(Self { nodes, request_id: format!("{:032x}", rand::random::<u128>()) })
    }

    async fn call<T, F: Future<Output = Option<T>>>(&self, what: &str, call: impl Fn(Channel) -> F) -> Result<T> {
        let mut nodes = self.nodes.iter().cycle();
        eventually(4 * CLUSTER_TIMEOUT, what, move || call(nodes.next().expect("there are nodes").clone())).await
    }

    /// Returns the fencing token.
    async fn lock(&self) -> Result<u64> {
        let request_id = self.request_id.clone();
        let request = &MutexLockRequest { name: LOCK.into(), request_id, ttl_ms: 300_000, ..Default::default() };
        let lock = |node| async move { MutexServiceClient::new(node).lock(request.clone()).await.ok() };
        Ok(self.call("the lock is granted", lock).await?.into_inner().fencing_token)
    }

    async fn unlock(&self) -> Result<()> {
        let request = &MutexUnlockRequest { request_id: self.request_id.clone(), ..Default::default() };
        let unlock = |node| async move { MutexServiceClient::new(node).unlock(request.clone()).await.ok().map(drop) };
        self.call("the lock is released", unlock).await
    }

    async fn wait_for_waiters(&self, count: u32) -> Result<()> {
        let has_count = |node| async move {
            let request = GetRequest { name: LOCK.into(), ..Default::default() };
            let lock = LockServiceClient::new(node).get(request).await.ok()?.into_inner().lock?;
            (lock.waiter_count == count).then_some(())
        };
        self.call("the waiter is queued", has_count).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_keeps_the_order_of_waiters() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let holder = Caller::new(&cluster, 0)?;
    holder.lock().await?;
    let mut waiters = Vec::new();
    for position in 1..=WAITER_COUNT {
        let waiter = Caller::new(&cluster, position as usize)?;
        waiters.push(tokio::spawn(async move {
            let token = waiter.lock().await?;
            waiter.unlock().await.map(|()| token)
        }));
        holder.wait_for_waiters(position).await?;
    }
    for id in cluster.ids() {
        // Stopping a node blocks this thread, and the waiters must move meanwhile.
        tokio::task::block_in_place(|| cluster.node_mut(id).terminate())?;
        cluster.node_mut(id).start()?;
        cluster.wait_until_ready().await?;
    }
    holder.unlock().await?;
    let mut tokens = Vec::new();
    for waiter in waiters {
        tokens.push(waiter.await??);
    }
    ensure!(tokens.is_sorted(), "the tokens in the order of arrival are {tokens:?}");
    Ok(())
}
