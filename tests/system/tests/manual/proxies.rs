//! Runs the proxy settings of docs/reference/grpc.md with the real proxies, in front of three nodes.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use leasehold_proto::v1::{GetRequest, MutexLockRequest, MutexRenewRequest, MutexUnlockRequest};
use leasehold_system_tests::code_blocks;
use leasehold_testkit::cluster::{
    CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually, free_port, leasehold_binary, send_http,
};
use leasehold_testkit::workspace_root;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};

use crate::recipes::host::Host;

const LOCK: &str = "orders";
const TTL_MS: u32 = 300_000;
/// More than the streams per connection that nginx and HAProxy allow by default.
const GRPC_WAITS: u32 = 150;
/// Enough for every node to serve one.
const HTTP_WAITS: u32 = 6;
/// After this time, an HTTP wait is repeated. Envoy would leave it on a frozen node.
const HTTP_TIMEOUT: Duration = Duration::from_secs(5);
/// Keeps nginx from writing to the directories of its package.
const NGINX_PATHS: &str = "http { access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; \
                           uwsgi_temp_path .; scgi_temp_path .;";

struct ProxyProgram {
    /// The heading of its settings on the page. The program has the same name, in lower case.
    heading: &'static str,
    /// The arguments that precede the path of the config file.
    arguments: &'static [&'static str],
    has_health_checks: bool,
}

#[tokio::test]
async fn locks_work_through_nginx() -> Result<()> {
    let arguments = &["-e", "stderr", "-p", ".", "-g", "daemon off; master_process off; pid nginx.pid;", "-c"];
    check_proxy(ProxyProgram { heading: "nginx", arguments, has_health_checks: false }).await
}

#[tokio::test]
async fn locks_work_through_haproxy() -> Result<()> {
    check_proxy(ProxyProgram { heading: "HAProxy", arguments: &["-db", "-f"], has_health_checks: true }).await
}

#[tokio::test]
async fn locks_work_through_envoy() -> Result<()> {
    let arguments = &["--concurrency", "1", "--disable-hot-restart", "--log-level", "warn", "-c"];
    check_proxy(ProxyProgram { heading: "Envoy", arguments, has_health_checks: true }).await
}

async fn check_proxy(proxy: ProxyProgram) -> Result<()> {
    let name = proxy.heading.to_lowercase();
    if Command::new(&name).arg("-h").output().is_err() {
        let reason = format!("{name} is not installed; its settings in docs/reference/grpc.md are not run");
        leasehold_testkit::report_skipped(&reason);
        return Ok(());
    }
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let [grpc, http] = [free_port()?, free_port()?].map(|port| format!("127.0.0.1:{port}"));
    let page = std::fs::read_to_string(workspace_root().join("docs/reference/grpc.md"))?;
    let block = code_blocks(&page).into_iter().find(|block| block.heading == proxy.heading).context("no settings")?;
    let mut hosts = vec![("10.0.0.8".to_owned(), [grpc.clone(), http.clone()])];
    for id in cluster.ids() {
        hosts.push((format!("10.0.0.{id}"), [cluster.node(id).client_address(), cluster.node(id).http_address()]));
    }
    let dir = tempfile::tempdir()?;
    let config = dir.path().join(format!("proxy.{}", block.language));
    std::fs::write(&config, localize(&block.text, &hosts)?.replace("\nhttp {", &format!("\n{NGINX_PATHS}")))?;
    let mut command = Command::new(&name);
    command.args(proxy.arguments).arg(config);
    let process = Host::start_unconfigured(&name, dir.path(), command)?;

    let client = ProxyClient { grpc: MutexServiceClient::new(connect(&grpc)?), grpc_address: grpc, http_address: http };
    let result = timeout(4 * CLUSTER_TIMEOUT, run_scenario(&mut cluster, client, proxy.has_health_checks)).await;
    result.context("a call hangs").flatten().with_context(|| process.output())
}

/// Replaces the page's addresses with local ones. Each of `hosts` has its local gRPC and HTTP address. A port belongs
/// to the host on the same line.
fn localize(config: &str, hosts: &[(String, [String; 2])]) -> Result<String> {
    let localize_line = |line: &str| {
        let Some((host, addresses)) = hosts.iter().find(|(host, _)| line.contains(host)) else {
            return format!("{line}\n");
        };
        let [grpc, http] = addresses.each_ref().map(|address| address.trim_start_matches("127.0.0.1:"));
        let parts: Vec<_> = line.split("7400").map(|part| part.replace("7402", http)).collect();
        parts.join(grpc).replace(host, "127.0.0.1") + "\n"
    };
    let config: String = config.lines().map(localize_line).collect();
    ensure!(!config.contains("10.0.0."), "an address of the page is not mapped to loopback:\n{config}");
    Ok(config)
}

async fn run_scenario(cluster: &mut Cluster, client: ProxyClient, has_health_checks: bool) -> Result<()> {
    let holder = MutexLockRequest { shared: false, ..new_waiter() };
    let lock = || async { client.grpc.clone().lock(holder.clone()).await.ok() };
    let handle = eventually(CLUSTER_TIMEOUT, "the proxy serves", lock).await?.into_inner().handle;

    // The command line sends its requests on a stream, which a proxy that buffers requests would never forward.
    let mut acquire = tokio::process::Command::new(leasehold_binary()?);
    acquire.args(["acquire", "invoices", "--endpoints", &client.grpc_address]).env("LEASEHOLD_DISCOVER", "false");
    let output = acquire.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let (mut waits, mut departing) = (JoinSet::new(), JoinSet::new());
    client.start_waits(&mut waits, GRPC_WAITS, HTTP_WAITS);
    wait_for_waiters(cluster, GRPC_WAITS + HTTP_WAITS).await.context("the proxy limits the waits")?;
    client.renew(&handle).await.context("a renewal beside the waits")?;

    // The cancelled gRPC call shares its connections with calls that continue.
    client.start_waits(&mut departing, 1, 1);
    wait_for_waiters(cluster, GRPC_WAITS + HTTP_WAITS + 2).await?;
    departing.shutdown().await;
    wait_for_waiters(cluster, GRPC_WAITS + HTTP_WAITS).await.context("the proxy hides a cancellation")?;

    // The loss of a follower causes no election, so no call needs a retry by the client.
    let leader = cluster.wait_for_leader().await?;
    let [killed, frozen] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    cluster.node_mut(killed).kill()?;
    for _ in cluster.ids() {
        client.renew(&handle).await.context("a renewal without one node")?;
    }
    if has_health_checks {
        // The gRPC waits on the frozen node get the lock only if the proxy ends or moves them.
        cluster.node_mut(killed).start()?;
        cluster.wait_until_ready().await?;
        cluster.node_mut(frozen).pause()?;
    }

    let unlock = MutexUnlockRequest { request_id: holder.request_id, ..MutexUnlockRequest::default() };
    let unlock = || async { client.grpc.clone().unlock(unlock.clone()).await.ok() };
    eventually(CLUSTER_TIMEOUT, "the holder unlocks", unlock).await?;
    waits.join_all().await.into_iter().collect()
}

/// One gRPC connection to the proxy, and its addresses.
#[derive(Clone)]
struct ProxyClient {
    grpc: MutexServiceClient<Channel>,
    grpc_address: String,
    http_address: String,
}

impl ProxyClient {
    /// Starts tasks that each repeat one `Lock` until it is granted.
    fn start_waits(&self, tasks: &mut JoinSet<Result<()>>, grpc_count: u32, http_count: u32) {
        for index in 0..grpc_count + http_count {
            let (client, request) = (self.clone(), new_waiter());
            tasks.spawn(async move {
                let body = json!({"name": LOCK, "request_id": request.request_id, "ttl_ms": TTL_MS, "shared": true});
                let lock = || async {
                    if index < grpc_count {
                        client.grpc.clone().lock(request.clone()).await.ok().map(drop)
                    } else {
                        timeout(HTTP_TIMEOUT, client.post("lock", &body)).await.ok()?.ok()
                    }
                };
                eventually(4 * CLUSTER_TIMEOUT, "a waiter gets the lock", lock).await
            });
        }
    }

    /// Renews once over each protocol.
    async fn renew(&self, handle: &str) -> Result<()> {
        self.grpc.clone().renew(MutexRenewRequest { handle: handle.to_owned() }).await?;
        self.post("renew", &json!({"handle": handle})).await
    }

    async fn post(&self, call: &str, body: &Value) -> Result<()> {
        let mut stream =
            send_http(&self.http_address, &format!("POST /v1/mutex/{call}"), "", &body.to_string()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
        Ok(())
    }
}

/// The lock is shared, so that one release ends all waits.
fn new_waiter() -> MutexLockRequest {
    let request_id = format!("{:032x}", rand::random::<u128>());
    MutexLockRequest { name: LOCK.to_owned(), request_id, ttl_ms: TTL_MS, shared: true, ..MutexLockRequest::default() }
}

fn connect(address: &str) -> Result<Channel> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?.connect_lazy())
}

/// Reads the length of the queue from a node, without the proxy.
async fn wait_for_waiters(cluster: &Cluster, count: u32) -> Result<()> {
    let node = LockServiceClient::new(connect(&cluster.node(1).client_address())?);
    let has_count = || async {
        let response = node.clone().get(GetRequest { name: LOCK.to_owned(), ..GetRequest::default() }).await.ok()?;
        (response.into_inner().lock?.waiter_count == count).then_some(())
    };
    eventually(CLUSTER_TIMEOUT, &format!("{count} requests are queued"), has_count).await
}
