//! Connects to a cluster and diagnoses failures, with error messages that suggest what to do next.
//!
//! Functions that connect return boxed futures. An `async fn` is compiled again in every crate that awaits it, whereas
//! a boxed future is compiled only in this one.

use std::io::ErrorKind;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use leasehold_client::{Client, ClientOptions, Error, StatusResponse, cluster_status};
use leasehold_command_io::broken_pipe;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use leasehold_platform::names::{self, ResolveError};

use crate::args::{ClientArgs, ConnectionArgs, ENDPOINT_DEFAULT};

/// How long to retry when nothing is listening on any endpoint and `--timeout` is not set. A node restart takes less
/// than this.
const UNREACHABLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for the probes and status requests that diagnose a failure.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a response before printing the reason for the delay.
const SLOW_RESPONSE_THRESHOLD: Duration = Duration::from_millis(1_500);
const ENDPOINTS_VARIABLE: &str = "LEASEHOLD_ENDPOINTS";

/// The options for the cluster that this process uses. A process uses at most one cluster.
static CLIENT_OPTIONS: OnceLock<ClientOptions> = OnceLock::new();

/// Connects with the options from the command line.
pub async fn connect(client: &ClientArgs) -> Result<Client, Failure> {
    connect_with_options(client.options(), &client.connection).await
}

/// Like `connect`, but with the given options.
pub fn connect_with_options(
    options: ClientOptions,
    connection: &ConnectionArgs,
) -> BoxFuture<'static, Result<Client, Failure>> {
    let unreachable_timeout = connection.explicit_timeout().unwrap_or(UNREACHABLE_TIMEOUT_DEFAULT);
    Box::pin(async move {
        let endpoints = options.endpoints.clone();
        let _already_set = CLIENT_OPTIONS.set(options.clone());
        tokio::select! {
            client = Client::connect(options) => client.map_err(|error| to_failure(&endpoints, error)),
            nobody = wait_until_unreachable(&endpoints, unreachable_timeout) => Err(nobody),
        }
    })
}

/// Fetches the cluster status. Returns `None` if this process has not tried to connect yet.
async fn fetch_status() -> Option<Result<StatusResponse, Error>> {
    let mut options = CLIENT_OPTIONS.get()?.clone();
    options.connect_timeout = DIAGNOSIS_TIMEOUT;
    options.call_timeout = DIAGNOSIS_TIMEOUT;
    Some(cluster_status(&options).await)
}

/// Returns the reason why the cluster is unavailable, or `None` if it is available.
pub fn unavailable_reason() -> BoxFuture<'static, Option<String>> {
    Box::pin(async {
        match fetch_status().await? {
            Ok(status) => Some(status.trouble).filter(|reason| !reason.is_empty()),
            Err(Error::Unavailable { message }) => Some(message),
            Err(error) => Some(error.to_string()),
        }
    })
}

/// Prints a warning if the response is slow and the cluster reports a reason. Never returns.
pub async fn warn_if_slow() -> Result<Exit, Failure> {
    tokio::time::sleep(SLOW_RESPONSE_THRESHOLD).await;
    if let Some(reason) = unavailable_reason().await {
        let timeout_suffix =
            CLIENT_OPTIONS.get().map_or(String::new(), |options| format!(" (timeout: {:?})", options.call_timeout));
        print_notice(&format!("leasehold: {reason}. Still trying{timeout_suffix}"));
        broken_pipe::record_wait_notice();
    }
    std::future::pending().await
}

/// If the failure is due to unavailability, adds the reason that the cluster reports.
pub fn add_unavailable_reason(failure: Failure) -> BoxFuture<'static, Failure> {
    Box::pin(async move {
        if failure.exit != Exit::Unavailable {
            return failure;
        }
        let Some(Ok(status)) = fetch_status().await else { return failure };
        let reason = &status.trouble;
        if reason.is_empty() || failure.message.contains(&format!("unavailable: {reason}")) {
            failure
        } else if failure.outcome_unknown && !status.cluster_id.is_empty() {
            Failure { message: format!("outcome unknown, it may have been applied: {reason}"), ..failure }
        } else {
            // Either the outcome is known, or the cluster was never bootstrapped and cannot have applied anything.
            Failure::unavailable(format!("{reason}; nothing was changed"))
        }
    })
}

/// Converts the error of a call made without a `Client` into a failure, probing the endpoints if the cluster was
/// unavailable.
pub fn diagnose_error(options: &ClientOptions, error: Error) -> BoxFuture<'_, Failure> {
    let endpoints = &options.endpoints;
    Box::pin(async move {
        match unreachable_error(endpoints).await.filter(|_| matches!(error, Error::Unavailable { .. })) {
            Some(failure) => failure,
            None => to_failure(endpoints, error),
        }
    })
}

/// Converts a client error into a failure that names the relevant flag or environment variable.
fn to_failure(endpoints: &[String], error: Error) -> Failure {
    let from_env = is_from_env(endpoints);
    match error {
        Error::Options { field: "endpoints", problem } => {
            Failure::usage(format!("{}: {problem}", if from_env { ENDPOINTS_VARIABLE } else { "--endpoints" }))
        }
        Error::Options { field: "dialer", problem } => Failure::usage(problem),
        Error::Unavailable { message } if from_env => {
            Failure::unavailable(format!("{message} (from {ENDPOINTS_VARIABLE})"))
        }
        error => error.into(),
    }
}

/// Returns whether these endpoints were set by `LEASEHOLD_ENDPOINTS` rather than by a flag.
fn is_from_env(endpoints: &[String]) -> bool {
    std::env::var(ENDPOINTS_VARIABLE).is_ok_and(|value| ClientOptions::new([value]).endpoints == endpoints)
}

/// Returns once every endpoint has been definitely unreachable for `timeout`. An endpoint that merely does not respond
/// is not counted, because the network may be slow.
async fn wait_until_unreachable(endpoints: &[String], timeout: Duration) -> Failure {
    let mut elapsed = Duration::ZERO;
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        match unreachable_error(endpoints).await {
            Some(failure) if elapsed + PROBE_INTERVAL >= timeout => return failure,
            Some(_) => elapsed += PROBE_INTERVAL,
            None => elapsed = Duration::ZERO,
        }
    }
}

/// A connection error that proves that no node is listening at an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbeError {
    ConnectionRefused,
    UnknownHost,
}

async fn probe_endpoint(endpoint: &str) -> Option<ProbeError> {
    match tokio::time::timeout(DIAGNOSIS_TIMEOUT, names::connect(endpoint)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Some(ProbeError::ConnectionRefused),
        // While a machine is booting, the name server may not respond yet. That is a different error from an unknown
        // host.
        Ok(Err(error)) if ResolveError::find(&error) == Some(ResolveError::Unknown) => Some(ProbeError::UnknownHost),
        _ => None,
    }
}

/// Returns a failure if every endpoint fails with "connection refused" or an unknown host name.
async fn unreachable_error(endpoints: &[String]) -> Option<Failure> {
    let probe_errors = join_all(endpoints.iter().map(|endpoint| probe_endpoint(endpoint))).await;
    let probe_errors: Vec<ProbeError> = probe_errors.into_iter().collect::<Option<_>>()?;
    let describe = |kind, cause: &str| {
        let matching = endpoints.iter().zip(&probe_errors).filter(|(_, found)| **found == kind);
        let list = matching.map(|(endpoint, _)| endpoint.as_str()).collect::<Vec<_>>().join(" or ");
        (!list.is_empty()).then(|| format!("{cause} {list}"))
    };
    let refused = describe(ProbeError::ConnectionRefused, "connection refused by");
    let causes: Vec<_> = refused.into_iter().chain(describe(ProbeError::UnknownHost, "cannot resolve")).collect();
    let hint = if is_from_env(endpoints) {
        " (from LEASEHOLD_ENDPOINTS): check that the cluster is running, set --endpoints, or unset the variable"
    } else if endpoints == [ENDPOINT_DEFAULT] {
        ": start a node with `leasehold dev`, or set --endpoints to use your cluster"
    } else {
        ": check that the cluster is running, or set --endpoints to use another"
    };
    Some(Failure::unavailable(format!("{}{hint}", causes.join(", and "))))
}
