//! Endpoints that are host names: stale addresses and slow lookups.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_client::{Client, ClientOptions, cluster_status, raise_level};
use leasehold_platform::names::{AddressCache, Resolve, ResolveError};
use leasehold_platform::net::{ByteStream, Dial, Dialer};
use tokio::net::TcpStream;

use crate::support::FakeCluster;

/// A host whose address changes on the next lookup.
struct MovingHostDialer {
    current_address: Mutex<String>,
    next_address: String,
}

impl Dial for MovingHostDialer {
    fn dial(&self, _: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let known = self.current_address.lock().unwrap().clone();
        async move { Ok(Box::new(TcpStream::connect(known).await?) as Box<dyn ByteStream>) }.boxed()
    }

    fn look_up(&self, _: String) -> BoxFuture<'static, io::Result<()>> {
        self.current_address.lock().unwrap().clone_from(&self.next_address);
        async { Ok(()) }.boxed()
    }
}

#[tokio::test]
async fn client_skips_stale_address_of_foreign_cluster() {
    let mut cluster = FakeCluster::start(3).await;
    for (node, id) in [(0, "c1"), (1, "c2"), (2, "c1")] {
        cluster.cluster_status[node].lock().unwrap().cluster_id = id.to_owned();
    }
    let host = Arc::new(MovingHostDialer {
        current_address: Mutex::new(cluster.endpoints[0].clone()),
        next_address: cluster.endpoints[2].clone(),
    });
    let options = ClientOptions { dialer: Dialer::new(host.clone()), ..ClientOptions::new(["node:7400"]) };
    let client = Client::connect(options.without_discovery()).await.unwrap();
    let guard = cluster.acquire_guard(&client, "a", 7).await;
    let releasing = tokio::spawn(guard.release());
    let (_, call) = cluster.next_release().await;
    assert_eq!(call.node, 0);
    cluster.mute_node(0);
    host.current_address.lock().unwrap().clone_from(&cluster.endpoints[1]);
    call.break_stream().await;
    let (_, call) = cluster.next_release().await;
    assert_eq!(call.node, 2, "node 1 is a foreign node");
    call.reply_released(true, leasehold_proto::v1::LossReason::Unspecified).await;
    assert!(releasing.await.unwrap().unwrap().released);
}

/// Resolves every name to the loopback address, after this delay.
struct SlowResolver(Duration);

impl Resolve for SlowResolver {
    fn resolve(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        tokio::time::sleep(self.0).map(|()| Ok(vec![Ipv4Addr::LOCALHOST.into()])).boxed()
    }
}

struct CachingTcpDialer(AddressCache);

impl Dial for CachingTcpDialer {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let hosts = self.0.clone();
        async move { Ok(Box::new(hosts.connect(&address, TcpStream::connect).await?) as Box<dyn ByteStream>) }.boxed()
    }

    fn look_up(&self, address: String) -> BoxFuture<'static, io::Result<()>> {
        let hosts = self.0.clone();
        async move { hosts.look_up(&address).await }.boxed()
    }
}

fn options_with_slow_lookup(cluster: &FakeCluster, delay: Duration) -> ClientOptions {
    let hosts = AddressCache::new(Arc::new(SlowResolver(delay)));
    ClientOptions {
        dialer: Dialer::new(Arc::new(CachingTcpDialer(hosts.clone()))).with_hosts(hosts),
        connect_timeout: Duration::from_secs(1),
        ..ClientOptions::new([cluster.endpoints[0].replace("127.0.0.1", "stack_locks")])
    }
}

#[tokio::test]
async fn dns_lookup_may_exceed_connect_timeout() {
    let cluster = FakeCluster::start(1).await;
    let [first, second, third] = [(); 3].map(|()| options_with_slow_lookup(&cluster, Duration::from_millis(1_200)));
    let (client, status, raised) =
        tokio::join!(Client::connect(first), cluster_status(&second), raise_level(&third, None));
    client.unwrap();
    status.unwrap();
    // The fake node does not implement this call, so its rejection proves that it was reached.
    let rejection = raised.unwrap_err().to_string();
    assert!(rejection.contains("does not support this call"), "{rejection}");
}

#[tokio::test(start_paused = true)]
async fn dns_timeout_error_mentions_name_servers() {
    let options = options_with_slow_lookup(&FakeCluster::start(1).await, Duration::from_secs(3_600));
    for error in [cluster_status(&options).await.unwrap_err(), Client::connect(options).await.unwrap_err()] {
        assert!(error.to_string().contains("no response from any name server"), "{error}");
    }
}
