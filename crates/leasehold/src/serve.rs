//! `leasehold serve`: runs one node of a cluster.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::signals::Signals;
use leasehold_command_io::{output, output_queue};
use leasehold_consensus::{Node, StartError, StopReason, belongs_to_cluster, runtime};
use leasehold_frontend::{DaprAddresses, DaprListeners, Frontend, FrontendError, ListenError, RedisListeners};
use leasehold_os as os;
use leasehold_platform::net::Listener;
use leasehold_platform::tls::Protocol;
use leasehold_platform::{descriptors, names};
use rustix::process::{Pid, getppid};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::field::display;
use tracing::{error, info, warn};

use crate::config::{self, Settings};
use crate::systemd::SystemdNotifier;
use crate::{certificate_warning, logging, service_user, shutdown_noise};

pub(crate) use crate::config::ServeArgs;

/// The log filter used if `LEASEHOLD_LOG` is not set.
const LOG_FILTER_DEFAULT: &str = "info,openraft=error";
/// The open file limit below which the node logs a warning at startup. Each client connection needs a file descriptor.
const OPEN_FILES_RECOMMENDED_MIN: u64 = 4_096;
/// How long to wait for the node to stop before exiting anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after the start of shutdown the process is forced to exit. A hung disk blocks threads, which keeps the
/// runtime from shutting down.
const FORCED_EXIT_TIMEOUT: Duration = STOP_TIMEOUT.saturating_add(Duration::from_secs(2));
/// Like `FORCED_EXIT_TIMEOUT`, but measured from the signal. It is longer because the node first moves its Redis
/// clients and finishes in-flight requests, and may still be starting.
const FORCED_EXIT_TIMEOUT_AFTER_SIGNAL: Duration = FORCED_EXIT_TIMEOUT.saturating_add(Duration::from_secs(7));

/// Runs a node until it receives a shutdown signal or fails.
///
/// | exit code | when |
/// | --- | --- |
/// | 0 | the node was stopped by SIGTERM, SIGINT or SIGQUIT |
/// | 64 | a setting is invalid, or an address or directory cannot be used |
/// | 65 | the cluster has another data directory on record for this node id, or its format level is unsupported |
/// | 70 | the node failed, took more than 19 s to stop, or the listen address is not available yet |
pub(crate) async fn run(args: ServeArgs) -> Result<Exit, Failure> {
    let is_check = args.flags.check;
    if let Some(parent) = args.flags.end_with_parent {
        os::die_with_parent();
        if parent.is_some_and(|parent| Pid::from_raw(parent) != getppid()) {
            return Err(Failure::internal("the parent process has exited"));
        }
    }
    let mut settings = Settings::load(args).map_err(|error| Failure::usage(error.to_string()))?;
    let tls = settings.frontend.security.as_ref().map(|security| &security.tls);
    let certificate_error = tls.and_then(|tls| tls.check_certificate().err()).map(|why| format!("tls-cert: {why}"));
    // Only a warning, because nodes ignore the expiry of a CA that they trust.
    if certificate_error.is_none() && tls.is_some_and(|tls| tls.expires_in() == Some(Duration::ZERO)) {
        settings.warnings.push("tls-ca: the CA certificate has expired, so some clients reject it: renew it".into());
    }
    if is_check {
        if let Some(reason) = certificate_error {
            return Err(Failure::usage(reason));
        }
        // A start only warns, because the node may join a cluster instead.
        if let Some(Err(problem)) = &settings.node.rehearse_from
            && !belongs_to_cluster(&settings.node.data_dir)
        {
            return Err(Failure::usage(format!("rehearse-from: {problem}")));
        }
        let file_warnings = service_user::check_files(&settings.files, &settings.node.data_dir)?;
        for warning in settings.warnings.iter().chain(&file_warnings) {
            output::print_notice(&format!("leasehold: {warning}"));
        }
        output::print_output(&settings.summary());
        output::print_output(&settings.list_effective());
        return Ok(Exit::Ok);
    }
    logging::init(settings.log_format, LOG_FILTER_DEFAULT).map_err(Failure::usage)?;
    settings.warnings.iter().chain(&certificate_error).for_each(|warning| warn!("{warning}"));
    #[cfg(feature = "failpoints")]
    leasehold_failpoints::registry::arm_from_environment().map_err(|error| Failure::usage(error.to_string()))?;
    crate::data_dir::create(&settings.node.data_dir).map_err(|error| {
        Failure::usage(format!("data-dir: {} cannot be used: {error}", settings.node.data_dir.display()))
    })?;
    config::write_tls_only_marker(&settings.node.data_dir, settings.frontend.security.as_ref())
        .map_err(|error| Failure::usage(format!("data-dir: not writable: {error}")))?;
    let sentinel = match &settings.sentinel_listen {
        Some(address) => Some(bind("redis-sentinel-listen", address).await?),
        None => None,
    };
    let listeners = Listeners {
        client: bind("listen", &settings.listen).await?,
        peer: bind("peer-listen", &settings.peer_listen).await?,
        http: bind("http-listen", &settings.http_listen).await?,
        dapr: DaprListeners::bind(&settings.frontend.dapr.listeners).await.map_err(|error| listen_failure(&error))?,
        redis: match &settings.redis_listen {
            Some(address) => Some(RedisListeners { data: bind("redis-listen", address).await?.into(), sentinel }),
            None => None,
        },
    };
    log_and_ignore_signals(Signals::for_logging()?);
    let mut running = RunningNode::start(settings, listeners, Signals::for_node_termination()?).await?;
    running.run_until_stopped().await
}

/// The bound listeners of a node.
pub(crate) struct Listeners {
    pub(crate) client: TcpListener,
    pub(crate) peer: TcpListener,
    pub(crate) http: TcpListener,
    pub(crate) dapr: DaprListeners,
    pub(crate) redis: Option<RedisListeners>,
}

/// Binds `address`. The error names the setting `field`.
pub(crate) async fn bind(field: &str, address: &str) -> Result<TcpListener, Failure> {
    let listening = names::bind(address).await;
    listening.map_err(|source| listen_failure(&ListenError { field: field.into(), address: address.into(), source }))
}

fn listen_failure(error: &ListenError) -> Failure {
    match error.source.kind() {
        ErrorKind::AddrInUse => {
            let flag = error.field.rsplit('.').next().unwrap_or_default();
            // Dapr listeners have no flags.
            let is_dapr = error.field.starts_with("dapr.");
            let hint = if is_dapr { "in the config file".to_owned() } else { format!("with --{flag}") };
            Failure::usage(format!("{error}: another process is using that port. Choose a different port {hint}"))
        }
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput => Failure::usage(error.to_string()),
        // During boot, the network or DNS may not be ready yet. This exit code makes a service manager restart the
        // node.
        _ => Failure::internal(error.to_string()),
    }
}

/// A running node with its frontend.
pub(crate) struct RunningNode {
    pub(crate) node: Node,
    frontend: tokio::task::JoinHandle<Result<(), FrontendError>>,
    stop_token: CancellationToken,
    notifier: Arc<SystemdNotifier>,
}

impl RunningNode {
    /// Starts the node and its frontend on the given listeners.
    pub(crate) async fn start(settings: Settings, listeners: Listeners, signals: Signals) -> Result<Self, Failure> {
        let Settings { mut node, mut frontend, .. } = settings;
        let redis =
            listeners.redis.as_ref().map(|redis| redis.data.local_addr()).transpose().map_err(local_address_failure)?;
        let sentinel =
            listeners.redis.as_ref().and_then(|redis| redis.sentinel.as_ref()).map(local_address).transpose()?;
        let advertised = if node.client_address.is_empty() { &node.peer_address } else { &node.client_address };
        frontend.redis.node_address.clone_from(advertised);
        let client = local_address(&listeners.client)?;
        if node.client_address.is_empty() {
            node.client_address = config::client_address(client, &node.peer_address);
        }
        let peer = local_address(&listeners.peer)?;
        let http = local_address(&listeners.http)?;
        (frontend.http_port, frontend.redis_port) = (http.port(), redis.map_or(0, |address| address.port()));
        let dapr = listeners.dapr.addresses().map_err(local_address_failure)?;
        let served = leasehold_frontend::Listeners {
            grpc: listeners.client.into(),
            http: listeners.http.into(),
            dapr: listeners.dapr,
            redis: listeners.redis,
        };
        let (node_id, data_dir) = (node.node_id, node.data_dir.clone());
        let files_max = descriptors::raise_limit();
        if files_max.is_some_and(|max| max < OPEN_FILES_RECOMMENDED_MIN) {
            warn!(
                files_max,
                "the open file limit is low, and each client connection needs a file descriptor: raise LimitNOFILE or \
                 ulimit -n"
            );
        }
        if let Some(security) = &frontend.security {
            runtime::spawn(certificate_warning::run(node_id, security.tls.clone()));
        }
        let peer_port = Listener::from(listeners.peer);
        let peer_port = match &frontend.security {
            Some(security) => peer_port.with_tls(security.port(Protocol::Peers, "peers")),
            None => peer_port,
        };
        let frontend = Frontend::new(frontend).map_err(|error| Failure::usage(error.to_string()))?;
        // Handle signals from here on, including while the node replays its log.
        let stop_token = CancellationToken::new();
        let started = Arc::new(OnceLock::new());
        let notifier = Arc::new(SystemdNotifier::from_env());
        spawn_shutdown_handler(signals, Arc::clone(&started), &stop_token, Arc::clone(&notifier));
        let node = Node::start(node, peer_port, frontend.observer()).await.map_err(|error| start_failure(&error))?;
        // Cannot fail: the cell is set nowhere else.
        let _first = started.set(node.clone());
        let (redis, sentinel) = (redis.map(display), sentinel.map(display));
        info!(node_id, %client, %peer, %http, redis, sentinel, data_dir = %data_dir.display(), "node started");
        for DaprAddresses { grpc, http, app_id } in dapr {
            info!(grpc = grpc.map(display), http = http.map(display), app_id, "Dapr-only listener started");
        }
        let frontend = runtime::spawn(frontend.run(served, node.clone(), stop_token.clone()));
        runtime::spawn(leasehold_frontend::measure_cpu_wait());
        let (task_notifier, task_node, task_stop) = (Arc::clone(&notifier), node.clone(), stop_token.clone());
        runtime::spawn(async move { task_notifier.report_status(&task_node, &task_stop).await });
        Ok(Self { node, frontend, stop_token, notifier })
    }

    /// Serves until a signal arrives or the node or frontend fails, then shuts down the rest within `STOP_TIMEOUT`.
    pub(crate) async fn run_until_stopped(&mut self) -> Result<Exit, Failure> {
        let ended = tokio::select! {
            reason = self.node.wait_for_stop() => stop_result(reason),
            served = &mut self.frontend => served
                .context("the frontend failed")
                .and_then(|ended| ended.map_err(Into::into))
                .map_err(|error| Failure::internal(format!("{error:#}"))),
        };
        match &ended {
            Ok(()) => shutdown_noise::start_suppressing(),
            Err(failure) => error!(error = failure.message, "stopping"),
        }
        force_exit_after(FORCED_EXIT_TIMEOUT);
        self.stop_token.cancel();
        self.notifier.notify_stopping();
        let stopped = async {
            if !self.frontend.is_finished() {
                // Report only the first failure. A later frontend error is a consequence of it.
                let _result = (&mut self.frontend).await;
            }
            self.node.shutdown().await;
        };
        if tokio::time::timeout(STOP_TIMEOUT, stopped).await.is_err() {
            warn!(after = ?STOP_TIMEOUT, "the node did not stop in time; exiting anyway");
        }
        info!("stopped");
        ended.map(|()| Exit::Ok)
    }
}

/// Exits the process after `limit`. Uses a dedicated thread, because the runtime's threads may be hung.
fn force_exit_after(limit: Duration) {
    let force_exit = move || {
        std::thread::sleep(limit);
        error!(after = ?limit, "shutdown timed out, aborting: a disk may be stuck");
        output_queue::flush();
        std::process::exit(Exit::Internal.code().into());
    };
    if let Err(error) = std::thread::Builder::new().name("end".into()).spawn(force_exit) {
        warn!(%error, "cannot start the shutdown watchdog: this process will not be aborted if it hangs");
    }
}

fn stop_result(reason: StopReason) -> Result<(), Failure> {
    match reason {
        StopReason::Shutdown => Ok(()),
        StopReason::Fatal(message) => Err(Failure::internal(format!("the node failed: {message}"))),
        // This exit code makes a service manager restart the node.
        StopReason::LogConflict(message) => Err(Failure::internal(message)),
        StopReason::Identity(message) | StopReason::UnsupportedLevel(message) | StopReason::Diverged(message) => {
            Err(Failure::new(Exit::Rejected, message))
        }
    }
}

fn start_failure(error: &StartError) -> Failure {
    let exit = match error {
        StartError::Options(_) => Exit::Usage,
        StartError::Identity(_) | StartError::UnsupportedLevel(_) | StartError::Diverged(_) => Exit::Rejected,
        StartError::Data(_) | StartError::Raft(_) => Exit::Internal,
    };
    Failure::new(exit, error.to_string())
}

fn local_address(listener: &TcpListener) -> Result<SocketAddr, Failure> {
    listener.local_addr().map_err(local_address_failure)
}

fn local_address_failure(error: std::io::Error) -> Failure {
    Failure::internal(format!("cannot get the address of a bound port: {error}"))
}

/// Spawns a task that stops the node on the first shutdown signal. Signals that were ignored at startup stay ignored,
/// so that pressing Ctrl-C in a script does not stop the nodes that it runs in the background.
fn spawn_shutdown_handler(
    mut shutdown_signals: Signals,
    started: Arc<OnceLock<Node>>,
    stop: &CancellationToken,
    notifier: Arc<SystemdNotifier>,
) {
    let stop = stop.clone();
    runtime::spawn(async move {
        let signal = shutdown_signals.next().await;
        info!(?signal, "shutdown requested");
        // A node that is stuck on a hung disk during startup never checks the cancellation token.
        force_exit_after(FORCED_EXIT_TIMEOUT_AFTER_SIGNAL);
        notifier.notify_stopping();
        if let Some(node) = started.get() {
            node.transfer_before_shutdown().await;
        }
        stop.cancel();
    });
}

/// Spawns a task that logs `signals` and otherwise ignores them. Tools send these signals to all servers to rotate logs
/// or reload settings, so they must not stop the node.
fn log_and_ignore_signals(mut signals: Signals) {
    runtime::spawn(async move {
        loop {
            let signal = signals.next().await;
            info!(?signal, "signal ignored: logs go to stderr, and settings are read only at startup");
        }
    });
}
