//! Reaches a cluster. If that fails, it tells the user what is missing and what to type next.
//!
//! Functions that connect return boxed futures. An `async fn` is compiled again in each crate that awaits it, a boxed
//! future only in this one.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use leasehold_client::{Client, ClientOptions, Error, StatusResponse, cluster_status};
use leasehold_platform::names::{self, ResolveError};

use crate::args::{ClientArgs, ConnectionArgs, ENDPOINT_DEFAULT};
use crate::broken_pipe;
use crate::exit::{Exit, Failure};
use crate::output::print_notice;

/// How long to try endpoints on which nothing listens, without --timeout. A node that restarts is back sooner.
const UNREACHABLE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a cluster may take to say why it did not answer.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time the user is told why there is no answer yet.
const SLOW_RESPONSE_THRESHOLD: Duration = Duration::from_millis(1_500);
const ENDPOINTS_VARIABLE: &str = "LEASEHOLD_ENDPOINTS";

/// The cluster that this process uses. There is at most one.
static CLIENT_OPTIONS: OnceLock<ClientOptions> = OnceLock::new();

/// Connects as the command line says.
pub async fn connect(client: &ClientArgs) -> Result<Client, Failure> {
    connect_with_options(client.options(), &client.connection).await
}

/// The same, with other options.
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

/// Asks the cluster for its state.
async fn fetch_status() -> Option<Result<StatusResponse, Error>> {
    let options = ClientOptions {
        connect_timeout: DIAGNOSIS_TIMEOUT,
        call_timeout: DIAGNOSIS_TIMEOUT,
        ..CLIENT_OPTIONS.get()?.clone()
    };
    Some(cluster_status(&options).await)
}

/// Why the cluster takes no commands. None if it does take them.
pub fn unavailable_reason() -> BoxFuture<'static, Option<String>> {
    Box::pin(async {
        match fetch_status().await? {
            Ok(status) => Some(status.trouble).filter(|reason| !reason.is_empty()),
            Err(Error::Unavailable { message }) => Some(message),
            Err(error) => Some(error.to_string()),
        }
    })
}

/// If an answer takes long, this tells the user why, if the cluster knows. It never returns.
pub async fn warn_if_slow() -> Result<Exit, Failure> {
    tokio::time::sleep(SLOW_RESPONSE_THRESHOLD).await;
    if let Some(reason) = unavailable_reason().await {
        let timeout_suffix =
            CLIENT_OPTIONS.get().map_or(String::new(), |options| format!(" (timeout: {:?})", options.call_timeout));
        print_notice(&format!("leasehold: {reason}. Still trying{timeout_suffix}"));
        broken_pipe::mark_wait_reported();
    }
    let never: Infallible = std::future::pending().await;
    match never {}
}

/// Adds to a failure why the cluster takes no commands, if the cluster knows.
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
            // A cluster that was never formed has done nothing.
            Failure::new(failure.exit, format!("unavailable: {reason}; nothing was changed"))
        }
    })
}

/// The failure after the cluster itself was asked, without a client.
pub fn diagnose_error(options: &ClientOptions, error: Error) -> BoxFuture<'_, Failure> {
    let endpoints = &options.endpoints;
    Box::pin(async move {
        match failure_if_unreachable(endpoints).await.filter(|_| matches!(error, Error::Unavailable { .. })) {
            Some(failure) => failure,
            None => to_failure(endpoints, error),
        }
    })
}

/// An error of the client, in words of the command line.
fn to_failure(endpoints: &[String], error: Error) -> Failure {
    let from_env = is_from_env(endpoints);
    match error {
        Error::Options { field: "endpoints", problem } => {
            Failure::usage(format!("{}: {problem}", if from_env { ENDPOINTS_VARIABLE } else { "--endpoints" }))
        }
        Error::Unavailable { message } if from_env => {
            Failure::new(Exit::Unavailable, format!("unavailable: {message} (from {ENDPOINTS_VARIABLE})"))
        }
        error => error.into(),
    }
}

/// Whether these endpoints come from the variable and not from a flag.
fn is_from_env(endpoints: &[String]) -> bool {
    std::env::var(ENDPOINTS_VARIABLE).is_ok_and(|value| ClientOptions::new([value]).endpoints == endpoints)
}

/// Returns once nothing has listened on any endpoint for this long. If an endpoint is only silent, the network may be
/// slow.
async fn wait_until_unreachable(endpoints: &[String], timeout: Duration) -> Failure {
    let mut elapsed = Duration::ZERO;
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        match failure_if_unreachable(endpoints).await {
            Some(failure) if elapsed + PROBE_INTERVAL >= timeout => return failure,
            Some(_) => elapsed += PROBE_INTERVAL,
            None => elapsed = Duration::ZERO,
        }
    }
}

/// Why no node can be at an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbeError {
    ConnectionRefused,
    UnknownHost,
}

async fn probe_endpoint(endpoint: &str) -> Option<ProbeError> {
    match tokio::time::timeout(DIAGNOSIS_TIMEOUT, names::connect(endpoint)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Some(ProbeError::ConnectionRefused),
        // When a machine boots, the name server may not answer yet. The error says so.
        Ok(Err(error)) => {
            (ResolveError::find(&error) == Some(ResolveError::Unknown)).then_some(ProbeError::UnknownHost)
        }
        _ => None,
    }
}

/// The failure if no endpoint can have a node.
async fn failure_if_unreachable(endpoints: &[String]) -> Option<Failure> {
    let probe_errors = join_all(endpoints.iter().map(|endpoint| probe_endpoint(endpoint))).await;
    let probe_errors: Vec<ProbeError> = probe_errors.into_iter().collect::<Option<_>>()?;
    let endpoints_with = |kind| {
        let matching = endpoints.iter().zip(&probe_errors).filter(|(_, found)| **found == kind);
        matching.map(|(endpoint, _)| endpoint.as_str()).collect::<Vec<_>>().join(" or ")
    };
    let (refused, unknown) = (endpoints_with(ProbeError::ConnectionRefused), endpoints_with(ProbeError::UnknownHost));
    let mut causes = Vec::new();
    if !refused.is_empty() {
        causes.push(format!("connection refused by {refused}"));
    }
    if !unknown.is_empty() {
        causes.push(format!("cannot resolve {unknown}"));
    }
    let hint = if is_from_env(endpoints) {
        " (from LEASEHOLD_ENDPOINTS): check that the cluster is running, set --endpoints, or unset the variable"
    } else if endpoints == [ENDPOINT_DEFAULT] {
        ": start a node with `leasehold dev`, or set --endpoints to use your cluster"
    } else {
        ": check that the cluster is running, or set --endpoints to use another"
    };
    Some(Failure::new(Exit::Unavailable, format!("unavailable: {}{hint}", causes.join(", and "))))
}
