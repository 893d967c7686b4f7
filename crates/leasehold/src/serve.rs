//! `leasehold serve`: runs one node of a cluster.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use leasehold_cli::exit::{Exit, Failure, report};
use leasehold_cli::output;
use leasehold_cli::signals::Signals;
use leasehold_consensus::{Node, StartError, StopReason, check_restore, runtime};
use leasehold_frontend::{DaprAddresses, DaprListeners, Frontend, FrontendError, ListenError};
use leasehold_platform::descriptors;
use leasehold_platform::names;
use leasehold_platform::net::Listener;
use leasehold_platform::tls::Protocol;
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::field::display;
use tracing::{error, info, warn};

use crate::config::{self, Settings};
use crate::service_manager::ServiceManager;
use crate::{logging, orderly_stop};

pub(crate) use crate::config::ServeArgs;

/// The filter of the log if `LEASEHOLD_LOG` is not set.
const LOG_DEFAULT: &str = "info,openraft=error";
/// Each client takes an open file. A node that may open fewer than this warns at its start.
const FILES_FEW: u64 = 4_096;
/// How long a node may take to stop. After that the process ends without it.
const STOP_MAX: Duration = Duration::from_secs(10);
/// How long the process may live after its node was told to stop. A disk that hangs keeps threads alive, and the
/// runtime with them.
const END_MAX: Duration = STOP_MAX.saturating_add(Duration::from_secs(2));
/// The same, counted from the signal. Before a node stops it finishes calls, and it may still be starting.
const SIGNALLED_END_MAX: Duration = END_MAX.saturating_add(Duration::from_secs(4));

/// Runs a node until it is told to stop.
///
/// | exit code | when |
/// | --- | --- |
/// | 0 | SIGTERM, SIGINT or SIGQUIT told it to stop |
/// | 64 | a setting is wrong, or an address or folder cannot be used |
/// | 65 | the cluster knows this node id by another folder, or has a higher format level than this node supports |
/// | 70 | the node failed, took more than 16 s to stop, or this machine does not have the address yet |
pub(crate) async fn run(args: ServeArgs) -> ExitCode {
    report(serve(args).await)
}

async fn serve(args: ServeArgs) -> Result<Exit, Failure> {
    let is_check = args.check;
    if args.end_with_parent {
        // If the kernel refuses this, the node goes on without it.
        let _refused = set_parent_process_death_signal(Some(Signal::TERM));
    }
    let settings = Settings::load(args).map_err(|error| Failure::usage(error.to_string()))?;
    let refused = settings.frontend.security.as_ref().and_then(|security| security.tls.check().err());
    let refused = refused.map(|why| format!("tls-cert: {why}"));
    if is_check {
        if let Some(why) = refused {
            return Err(Failure::usage(why));
        }
        let warnings = check_restore(&settings.node).await.map_err(|error| start_failure(&error))?;
        settings.remarks.iter().chain(&warnings).for_each(|remark| output::note(&format!("leasehold: {remark}")));
        output::data(&settings.summary());
        return Ok(Exit::Ok);
    }
    logging::init(settings.log_format, LOG_DEFAULT).map_err(Failure::usage)?;
    settings.remarks.iter().chain(&refused).for_each(|remark| warn!("{remark}"));
    #[cfg(feature = "failpoints")]
    leasehold_failpoints::registry::arm_from_environment().map_err(|error| Failure::usage(error.to_string()))?;
    crate::data_dir::create(&settings.node.data_dir).map_err(|error| {
        Failure::usage(format!("data-dir: {} cannot be used: {error}", settings.node.data_dir.display()))
    })?;
    config::note_protection(&settings.node.data_dir, settings.frontend.security.as_ref())
        .map_err(|error| Failure::usage(format!("data-dir: not writable: {error}")))?;
    let listeners = Listeners {
        client: bind("listen", &settings.listen).await?,
        peer: bind("peer-listen", &settings.peer_listen).await?,
        http: bind("http-listen", &settings.http_listen).await?,
        dapr: DaprListeners::bind(&settings.frontend.dapr.listeners).await.map_err(|error| cannot_listen(&error))?,
        redis: match &settings.redis_listen {
            Some(address) => Some(bind("redis-listen", address).await?),
            None => None,
        },
    };
    pass_over(Signals::for_others()?);
    let mut running = Running::start(settings, listeners, Signals::that_end_a_node()?).await?;
    running.until_stopped().await
}

/// Listeners that are bound.
pub(crate) struct Listeners {
    pub(crate) client: TcpListener,
    pub(crate) peer: TcpListener,
    pub(crate) http: TcpListener,
    pub(crate) dapr: DaprListeners,
    pub(crate) redis: Option<TcpListener>,
}

/// Binds a port. The error says which setting is wrong.
pub(crate) async fn bind(field: &str, address: &str) -> Result<TcpListener, Failure> {
    let listening = names::bind(address).await;
    listening.map_err(|source| cannot_listen(&ListenError { field: field.into(), address: address.into(), source }))
}

fn cannot_listen(error: &ListenError) -> Failure {
    match error.source.kind() {
        ErrorKind::AddrInUse => {
            let flag = error.field.rsplit('.').next().unwrap_or_default();
            // Dapr listeners have no flags.
            let is_dapr = error.field.starts_with("dapr.");
            let how = if is_dapr { "in the config file".to_owned() } else { format!("with --{flag}") };
            Failure::usage(format!("{error}: another process is using that port. Choose a different port {how}"))
        }
        ErrorKind::PermissionDenied | ErrorKind::InvalidInput => Failure::usage(error.to_string()),
        // When a machine boots, its network or the name may come later. This exit code tells a service manager to start
        // the node again.
        _ => Failure::internal(error.to_string()),
    }
}

/// A running node with its frontend.
pub(crate) struct Running {
    pub(crate) node: Node,
    frontend: tokio::task::JoinHandle<Result<(), FrontendError>>,
    stop: CancellationToken,
    manager: Arc<ServiceManager>,
}

impl Running {
    /// Starts the node and its frontend on bound ports.
    pub(crate) async fn start(settings: Settings, listeners: Listeners, ending: Signals) -> Result<Self, Failure> {
        let Settings { mut node, mut frontend, .. } = settings;
        let redis = listeners.redis.as_ref().map(local_address).transpose()?;
        if let Some(redis) = redis {
            let known = if node.client_address.is_empty() { &node.peer_address } else { &node.client_address };
            frontend.redis.advertise.get_or_insert_with(|| config::client_address(redis, known));
        }
        let client = local_address(&listeners.client)?;
        if node.client_address.is_empty() {
            node.client_address = config::client_address(client, &node.peer_address);
        }
        let peer = local_address(&listeners.peer)?;
        let http = local_address(&listeners.http)?;
        let dapr = listeners.dapr.addresses().map_err(unknown_address)?;
        let served = leasehold_frontend::Listeners {
            grpc: listeners.client.into(),
            http: listeners.http.into(),
            dapr: listeners.dapr,
            redis: listeners.redis,
        };
        let (node_id, data_dir) = (node.node_id, node.data_dir.clone());
        let files_max = descriptors::raise_limit();
        if files_max.is_some_and(|max| max < FILES_FEW) {
            warn!(
                files_max,
                "the open file limit is low, and each client connection needs a file descriptor: raise LimitNOFILE or \
                 ulimit -n"
            );
        }
        let peer_port = Listener::from(listeners.peer);
        let peer_port = match &frontend.security {
            Some(security) => peer_port.secured(security.port(Protocol::Peers, "peers")),
            None => peer_port,
        };
        let frontend = Frontend::new(frontend).map_err(|error| Failure::usage(error.to_string()))?;
        // From here on signals count, also while the node replays its log.
        let stop = CancellationToken::new();
        let started = Arc::new(OnceLock::new());
        let manager = Arc::new(ServiceManager::of_process());
        stop_by(ending, Arc::clone(&started), &stop, Arc::clone(&manager));
        let node = Node::start(node, peer_port, frontend.observer()).await.map_err(|error| start_failure(&error))?;
        // This is the only place that sets it.
        let _first = started.set(node.clone());
        let redis = redis.map(display);
        info!(node_id, %client, %peer, %http, redis, data_dir = %data_dir.display(), "node started");
        for DaprAddresses { grpc, http, app_id } in dapr {
            info!(grpc = grpc.map(display), http = http.map(display), app_id, "Dapr-only listener started");
        }
        let frontend = runtime::spawn(frontend.run(served, node.clone(), stop.clone()));
        let (told, looked_at, until) = (Arc::clone(&manager), node.clone(), stop.clone());
        runtime::spawn(async move { told.follow(&looked_at, &until).await });
        Ok(Self { node, frontend, stop, manager })
    }

    /// Serves until a signal or a failure. Then it stops the other parts, within a time limit.
    pub(crate) async fn until_stopped(&mut self) -> Result<Exit, Failure> {
        let ended = tokio::select! {
            reason = self.node.stopped() => stop_result(reason),
            served = &mut self.frontend => served
                .context("the frontend failed")
                .and_then(|ended| ended.map_err(Into::into))
                .map_err(|error| Failure::internal(format!("{error:#}"))),
        };
        match &ended {
            Ok(()) => orderly_stop::begin(),
            Err(failure) => error!(error = failure.message, "stopping"),
        }
        end_by_force_after(END_MAX);
        self.stop.cancel();
        self.manager.tell_stopping();
        let stopped = async {
            if !self.frontend.is_finished() {
                // The first failure is the reason for the end. A later one of the frontend follows from it.
                let _ended = (&mut self.frontend).await;
            }
            self.node.shutdown().await;
        };
        if tokio::time::timeout(STOP_MAX, stopped).await.is_err() {
            warn!(after = ?STOP_MAX, "the node did not stop in time; exiting anyway");
        }
        info!("stopped");
        ended.map(|()| Exit::Ok)
    }
}

/// Ends the process after `limit`. It uses a thread of its own, because the threads of the runtime may be the ones that
/// hang.
fn end_by_force_after(limit: Duration) {
    let end = move || {
        std::thread::sleep(limit);
        error!(after = ?limit, "shutdown timed out, aborting: a disk may be stuck");
        std::process::exit(Exit::Internal.code().into());
    };
    if let Err(error) = std::thread::Builder::new().name("end".into()).spawn(end) {
        warn!(%error, "cannot start the shutdown watchdog: this process will not be aborted if it hangs");
    }
}

fn stop_result(reason: StopReason) -> Result<(), Failure> {
    match reason {
        StopReason::Shutdown => Ok(()),
        StopReason::Fatal(why) => Err(Failure::internal(format!("the node failed: {why}"))),
        // This exit code has a service manager start the node again.
        StopReason::Outrun(why) => Err(Failure::internal(why)),
        StopReason::Identity(why) | StopReason::Level(why) | StopReason::Diverged(why) => {
            Err(Failure::new(Exit::Refused, why))
        }
    }
}

fn start_failure(error: &StartError) -> Failure {
    let exit = match error {
        StartError::Options(_) => Exit::Usage,
        StartError::Identity(_) | StartError::Level(_) | StartError::Diverged(_) => Exit::Refused,
        StartError::Data(_) | StartError::Raft(_) => Exit::Internal,
    };
    Failure::new(exit, error.to_string())
}

fn local_address(listener: &TcpListener) -> Result<SocketAddr, Failure> {
    listener.local_addr().map_err(unknown_address)
}

fn unknown_address(error: std::io::Error) -> Failure {
    Failure::internal(format!("cannot get the address of a bound port: {error}"))
}

/// Stops the node at the first ending signal. A signal that the process was started to ignore stays ignored, so that
/// Ctrl-C at a script does not end nodes in its background.
fn stop_by(mut ending: Signals, started: Arc<OnceLock<Node>>, stop: &CancellationToken, manager: Arc<ServiceManager>) {
    let stop = stop.clone();
    runtime::spawn(async move {
        let signal = ending.next().await;
        info!(?signal, "shutdown requested");
        // A node that is starting from a disk that hangs does not see the token.
        end_by_force_after(SIGNALLED_END_MAX);
        manager.tell_stopping();
        if let Some(node) = started.get() {
            node.take_redis_clients(None);
            node.hand_over().await;
        }
        stop.cancel();
    });
}

/// Logs these signals and goes on. Tools send them to all servers, to rotate logs or to reload settings.
fn pass_over(mut signals: Signals) {
    runtime::spawn(async move {
        loop {
            let signal = signals.next().await;
            info!(?signal, "signal ignored: logs go to stderr, and settings are read only at startup");
        }
    });
}
