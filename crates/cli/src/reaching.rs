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

use crate::args::{ClientArgs, ENDPOINT_DEFAULT, ReachArgs};
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::readers;

/// How long to try endpoints on which nothing listens, without --timeout. A node that restarts is back sooner.
const ABSENT_MAX: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long a cluster may take to say why it did not answer.
const EXPLAIN_MAX: Duration = Duration::from_secs(1);
/// After this time the user is told why there is no answer yet.
const SLOW: Duration = Duration::from_millis(1_500);
const ENDPOINTS_VARIABLE: &str = "LEASEHOLD_ENDPOINTS";

/// The cluster that this process uses. There is at most one.
static ASKED: OnceLock<ClientOptions> = OnceLock::new();

/// Connects as the command line says.
pub async fn connect(client: &ClientArgs) -> Result<Client, Failure> {
    connect_as(client.options(), &client.reach).await
}

/// The same, with other options.
pub fn connect_as(options: ClientOptions, reach: &ReachArgs) -> BoxFuture<'static, Result<Client, Failure>> {
    let patience = reach.patience().unwrap_or(ABSENT_MAX);
    Box::pin(async move {
        let endpoints = options.endpoints.clone();
        let _first = ASKED.set(options.clone());
        tokio::select! {
            client = Client::connect(options) => client.map_err(|error| failed(&endpoints, error)),
            nobody = nobody_is_there(&endpoints, patience) => Err(nobody),
        }
    })
}

/// Asks the cluster for its state.
async fn look() -> Option<Result<StatusResponse, Error>> {
    let options = ClientOptions { connect_timeout: EXPLAIN_MAX, call_timeout: EXPLAIN_MAX, ..ASKED.get()?.clone() };
    Some(cluster_status(&options).await)
}

/// Why the cluster takes no commands. None if it does take them.
pub fn trouble() -> BoxFuture<'static, Option<String>> {
    Box::pin(async {
        match look().await? {
            Ok(status) => Some(status.trouble).filter(|trouble| !trouble.is_empty()),
            Err(Error::Unavailable { message }) => Some(message),
            Err(error) => Some(error.to_string()),
        }
    })
}

/// If an answer takes long, this tells the user why, if the cluster knows. It never returns.
pub async fn remark_on_silence() -> Result<Exit, Failure> {
    tokio::time::sleep(SLOW).await;
    if let Some(trouble) = trouble().await {
        let patience = ASKED.get().map_or(String::new(), |asked| format!(" (timeout: {:?})", asked.call_timeout));
        note(&format!("leasehold: {trouble}. Still trying{patience}"));
        readers::note_wait();
    }
    let never: Infallible = std::future::pending().await;
    match never {}
}

/// Adds to a failure why the cluster takes no commands, if the cluster knows.
pub fn explained(failure: Failure) -> BoxFuture<'static, Failure> {
    Box::pin(async move {
        if failure.exit != Exit::Unavailable {
            return failure;
        }
        let Some(Ok(status)) = look().await else { return failure };
        let trouble = &status.trouble;
        if trouble.is_empty() || failure.message.contains(&format!("unavailable: {trouble}")) {
            failure
        } else if failure.in_doubt && !status.cluster_id.is_empty() {
            Failure { message: format!("outcome unknown, it may have been applied: {trouble}"), ..failure }
        } else {
            // A cluster that was never formed has done nothing.
            Failure::new(failure.exit, format!("unavailable: {trouble}; nothing was changed"))
        }
    })
}

/// The failure after the cluster itself was asked, without a client.
pub fn unreached(options: &ClientOptions, error: Error) -> BoxFuture<'_, Failure> {
    let endpoints = &options.endpoints;
    Box::pin(async move {
        match absent(endpoints).await.filter(|_| matches!(error, Error::Unavailable { .. })) {
            Some(nobody) => nobody,
            None => failed(endpoints, error),
        }
    })
}

/// An error of the client, in words of the command line.
fn failed(endpoints: &[String], error: Error) -> Failure {
    let variable = from_variable(endpoints);
    match error {
        Error::Options { field: "endpoints", problem } => {
            Failure::usage(format!("{}: {problem}", if variable { ENDPOINTS_VARIABLE } else { "--endpoints" }))
        }
        Error::Unavailable { message } if variable => {
            Failure::new(Exit::Unavailable, format!("unavailable: {message} (from {ENDPOINTS_VARIABLE})"))
        }
        error => error.into(),
    }
}

/// Whether these endpoints come from the variable and not from a flag.
fn from_variable(endpoints: &[String]) -> bool {
    std::env::var(ENDPOINTS_VARIABLE).is_ok_and(|said| ClientOptions::new([said]).endpoints == endpoints)
}

/// Returns once nothing has listened on any endpoint for this long. If an endpoint is only silent, the network may be
/// slow.
async fn nobody_is_there(endpoints: &[String], patience: Duration) -> Failure {
    let mut since = Duration::ZERO;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        match absent(endpoints).await {
            Some(nobody) if since + LOOK_EVERY >= patience => return nobody,
            Some(_) => since += LOOK_EVERY,
            None => since = Duration::ZERO,
        }
    }
}

/// Why no node can be at an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absence {
    Refused,
    NoSuchName,
}

async fn absence(endpoint: &str) -> Option<Absence> {
    match tokio::time::timeout(EXPLAIN_MAX, names::connect(endpoint)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Some(Absence::Refused),
        // When a machine boots, the name server may not answer yet. The error says so.
        Ok(Err(error)) => (ResolveError::find(&error) == Some(ResolveError::Unknown)).then_some(Absence::NoSuchName),
        _ => None,
    }
}

/// The failure if no endpoint can have a node.
async fn absent(endpoints: &[String]) -> Option<Failure> {
    let absences = join_all(endpoints.iter().map(|endpoint| absence(endpoint))).await;
    let absences: Vec<Absence> = absences.into_iter().collect::<Option<_>>()?;
    let those = |absence| {
        let named = endpoints.iter().zip(&absences).filter(|(_, found)| **found == absence);
        named.map(|(endpoint, _)| endpoint.as_str()).collect::<Vec<_>>().join(" or ")
    };
    let (refused, unknown) = (those(Absence::Refused), those(Absence::NoSuchName));
    let mut told = Vec::new();
    if !refused.is_empty() {
        told.push(format!("connection refused by {refused}"));
    }
    if !unknown.is_empty() {
        told.push(format!("cannot resolve {unknown}"));
    }
    let way_out = if from_variable(endpoints) {
        " (from LEASEHOLD_ENDPOINTS): check that the cluster is running, set --endpoints, or unset the variable"
    } else if endpoints == [ENDPOINT_DEFAULT] {
        ": start a node with `leasehold dev`, or set --endpoints to use your cluster"
    } else {
        ": check that the cluster is running, or set --endpoints to use another"
    };
    Some(Failure::new(Exit::Unavailable, format!("unavailable: {}{way_out}", told.join(", and "))))
}
