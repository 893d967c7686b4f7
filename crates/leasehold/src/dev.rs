//! `leasehold dev`: runs a single node with temporary data, for experimenting.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use leasehold_command_io::signals::Signals;
use leasehold_consensus::Readiness;
use leasehold_frontend::{DaprListeners, DaprStore, RedisListeners};
use leasehold_local_cluster::DEMO_STORE_NAME;
use leasehold_platform::settings::Secret;
use tokio::net::TcpListener;
use tracing::warn;

use crate::config::{HTTP_LISTEN_DEFAULT, LISTEN_DEFAULT, PEER_LISTEN_DEFAULT, REDIS_LISTEN_DEV_DEFAULT, Settings};
use crate::logging::{self, LogFormat};
use crate::serve::{Listeners, RunningNode, bind};

/// The log filter used if `LEASEHOLD_LOG` is not set.
const LOG_FILTER_DEFAULT: &str = "warn";
/// How long to wait for the node to elect itself leader.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Arguments of `leasehold dev`.
#[derive(Debug, clap::Args)]
pub(crate) struct DevArgs {
    /// Number of nodes. With more than one, each is a separate process, and its ports are ten above the previous node's
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub(crate) nodes: u64,
    /// Serve gRPC on this port of 127.0.0.1, and peers, HTTP and Redis on the next three (default: 7400, or any free
    /// ports if those are in use)
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - 3)))]
    pub(crate) port: Option<u16>,
    /// Config file in the same format as for `serve`; only [dapr], [redis], [tuning], console-password, dapr-store,
    /// dapr-app-id and log-format are used
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Password that lets operators force-release locks over HTTP (default: random)
    #[arg(long, env = "LEASEHOLD_CONSOLE_PASSWORD", hide_env_values = true, value_name = "TEXT")]
    pub(crate) console_password: Option<Secret>,
    /// Format of the logs written to stderr; LEASEHOLD_LOG sets the log level (default: text)
    #[arg(long, env = "LEASEHOLD_LOG_FORMAT", value_enum, ignore_case = true)]
    pub(crate) log_format: Option<LogFormat>,
}

/// Runs the node until it receives a termination signal, then deletes its data.
pub(crate) async fn run(args: DevArgs) -> Result<Exit, Failure> {
    let temp_dir = tempfile::Builder::new()
        .prefix("leasehold-dev-")
        .tempdir()
        .and_then(|temp_dir| crate::data_dir::create(temp_dir.path()).map(|()| temp_dir))
        .map_err(|error| Failure::internal(format!("cannot create a temporary directory: {error}")))?;
    let redis = bind_with_fallback("redis-listen", REDIS_LISTEN_DEV_DEFAULT, args.port.map(|port| port + 3)).await?;
    let client = bind_with_fallback("listen", LISTEN_DEFAULT, args.port).await?;
    let peer = bind_with_fallback("peer-listen", PEER_LISTEN_DEFAULT, args.port.map(|port| port + 1)).await?;
    let http = bind_with_fallback("http-listen", HTTP_LISTEN_DEFAULT, args.port.map(|port| port + 2)).await?;
    let address = |listener: &TcpListener| listener.local_addr().map_err(|error| Failure::internal(error.to_string()));
    let addresses = [address(&client)?, address(&peer)?, address(&http)?, address(&redis)?];
    // Inspect the raw arguments: clap merges the flag with its environment variable, but only the flag exposes the
    // password in `ps`.
    let has_password_flag = std::env::args_os().any(|word| word.to_string_lossy().starts_with("--console-password"));
    let settings = Settings::for_dev(args.config.as_deref(), temp_dir.path(), addresses, args.console_password);
    let mut settings = settings.map_err(|error| Failure::usage(error.to_string()))?;
    logging::init(args.log_format.unwrap_or(settings.log_format), LOG_FILTER_DEFAULT).map_err(Failure::usage)?;
    settings.warnings.extend(has_password_flag.then(|| crate::config::PASSWORD_FLAG_WARNING.to_owned()));
    settings.warnings.iter().for_each(|warning| warn!("{warning}"));
    if settings.frontend.dapr.stores.is_empty() {
        settings.frontend.dapr.stores.push(DaprStore::with_dev_defaults(DEMO_STORE_NAME));
    }
    // Dapr SDKs work with `dev` as they are, under the app id `default`.
    settings.frontend.dapr.stores.iter_mut().for_each(|store| store.is_app_id_assumed = false);
    let password = match &settings.frontend.console_password {
        Some(_) => "(the configured console-password)".to_owned(),
        None => settings.frontend.console_password.insert(Secret::generate()).raw.clone(),
    };
    let dapr = DaprListeners::bind(&settings.frontend.dapr.listeners).await;
    let dapr = dapr.map_err(|error| Failure::usage(error.to_string()))?;
    let listeners =
        Listeners { client, peer, http, dapr, redis: Some(RedisListeners { data: redis.into(), sentinel: None }) };
    let [client, _, http, redis_address] = addresses;
    let mut running = RunningNode::start(settings, listeners, Signals::for_termination()?).await?;
    let node = running.node.clone();
    let ready = async {
        while node.readiness() != Readiness::Ready {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    };
    let print_banner = async {
        let state = match tokio::time::timeout(READY_TIMEOUT, ready).await {
            Ok(()) => "is ready",
            Err(_) => "is not ready yet (set LEASEHOLD_LOG=info to see why)",
        };
        let text = banner(state, args.port.is_some(), [client, http, redis_address], &password);
        // Keep running even if stdout is closed.
        output::print_bytes(text.as_bytes());
        std::future::pending::<()>().await;
    };
    // The data directory must exist until the node has stopped.
    let result = tokio::select! {
        result = running.run_until_stopped() => result,
        () = print_banner => Ok(Exit::Ok),
    };
    drop(temp_dir);
    result
}

/// Binds the requested port. If none was requested, binds the default address, falling back to any free port.
async fn bind_with_fallback(field: &str, default_address: &str, port: Option<u16>) -> Result<TcpListener, Failure> {
    if let Some(port) = port {
        return bind(field, &format!("127.0.0.1:{port}")).await;
    }
    match bind(field, default_address).await {
        Ok(listener) => Ok(listener),
        Err(_) => bind(field, "127.0.0.1:0").await,
    }
}

fn banner(state: &str, is_port_explicit: bool, addresses: [SocketAddr; 3], password: &str) -> String {
    let [client, http, redis] = addresses;
    let defaults = [LISTEN_DEFAULT, HTTP_LISTEN_DEFAULT, REDIS_LISTEN_DEV_DEFAULT].into_iter().zip(addresses);
    let moved = defaults.filter(|(default, actual)| actual.to_string() != *default);
    let moved: Vec<_> = moved.map(|(default, _)| default).collect();
    let (mut warning, mut export) = (String::new(), String::new());
    if !moved.is_empty() {
        export = format!("  export LEASEHOLD_ENDPOINTS={client} LEASEHOLD_HTTP={http}\n");
    }
    if !moved.is_empty() && !is_port_explicit {
        warning = format!(
            "Warning: another process, perhaps a demo or another node, is listening on {}.\n\
             Clients and examples that use those default addresses will reach that process. Use the addresses above.\n\n",
            moved.join(", ")
        );
    }
    let (leasehold, redis_port) = (output::program_command(), redis.port());
    format!(
        r#"A Leasehold node {state}. Its data is temporary and is deleted when the node stops (Ctrl-C).

  gRPC     {client}
  HTTP     http://{http}/readyz
  Redis    {redis}
  Console  http://{http}/
  Password {password}

{warning}Try this in another terminal:

{export}  {leasehold} acquire my-lock --ttl 1m
  {leasehold} get my-lock
  {leasehold} lock other-lock -- sh -c 'echo "token $LEASEHOLD_TOKEN"; sleep 5'
  curl -d '{{"name": "my-lock"}}' http://{http}/v1/lock
  grpcurl -plaintext {client} list
  redis-cli -p {redis_port} SET a-lock me NX PX 60000

Or use it as a Dapr sidecar (lock store {DEMO_STORE_NAME}; SDKs: DAPR_GRPC_ENDPOINT={client} DAPR_HTTP_ENDPOINT=http://{http}):

  curl http://{http}/v1.0-alpha1/lock/{DEMO_STORE_NAME} \
    -d '{{"resourceId":"my-lock","lockOwner":"me","expiryInSeconds":60}}'
  {leasehold} get 'lock||default||my-lock'
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn banner_prints_exports_and_warning_when_default_port_is_in_use() {
        let text = |http: &str| {
            let addresses = [LISTEN_DEFAULT, http, REDIS_LISTEN_DEV_DEFAULT].map(|address| address.parse().unwrap());
            banner("is ready", false, addresses, "password")
        };
        let (usual, moved) = (text(HTTP_LISTEN_DEFAULT), text("127.0.0.1:9"));
        assert!(!usual.contains("export") && !usual.contains("Warning"), "{usual}");
        assert!(moved.contains("export LEASEHOLD_ENDPOINTS=127.0.0.1:7400 LEASEHOLD_HTTP=127.0.0.1:9\n"), "{moved}");
        assert!(moved.contains("is listening on 127.0.0.1:7402."), "{moved}");
    }
}
