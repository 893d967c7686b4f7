//! The verdicts of `cluster health` and `cluster can-stop`. The simulation acts on them, too.

mod endpoints;
mod one_cluster;
mod quorum;
mod stop_check;
mod stop_queue;

use leasehold_client::{ClientOptions, Error, NodeStatus, StatusResponse, cluster_status};
use leasehold_command_io::exit::Exit;
use serde::Serialize;

pub use self::endpoints::EndpointCheck;
pub(crate) use self::one_cluster::check_one_cluster;
use self::quorum::Quorum;
pub use self::quorum::reported_problem;
pub use self::stop_check::{StopCheck, Verdict};
pub use self::stop_queue::RESERVATION_TTL;

/// `EX_TEMPFAIL`: the check failed, but may succeed later.
pub const EXIT_TEMPFAIL: Exit = Exit::Custom(75);

/// Why a check has no verdict.
#[derive(Debug)]
pub enum CheckError {
    /// No node returned the status.
    NoStatus(Error),
    /// A retry cannot help.
    Rejected(String),
}

pub async fn fetch_status(options: &ClientOptions) -> Result<StatusResponse, CheckError> {
    let status = cluster_status(options).await.map_err(CheckError::NoStatus)?;
    // For a client without a valid token, the response lists no nodes and has advice on how to authenticate.
    if status.nodes.is_empty() { Err(CheckError::Rejected(status.advice)) } else { Ok(status) }
}

/// The result of a health check, which is also the JSON output.
#[derive(Debug, Serialize)]
pub struct HealthReport {
    pub health: &'static str,
    pub reason: String,
    #[serde(skip)]
    pub exit: Exit,
}

impl HealthReport {
    pub fn from_status(status: &StatusResponse) -> Self {
        // If only the responding node has no leader, its reason is not the cluster's.
        let Some(quorum) = Quorum::from_status(status).filter(|_| status.trouble.is_empty() || status.leader.is_none())
        else {
            return Self::unavailable(quorum::outage_reason(status));
        };
        let tolerance = failure_tolerance_text(quorum.failures_tolerated, &status.nodes);
        let mut problems = quorum.problems();
        if problems.is_empty() {
            return Self { health: "healthy", reason: format!("the cluster {tolerance}"), exit: Exit::Ok };
        }
        problems.push(format!("the cluster {tolerance}"));
        Self { health: "degraded", reason: problems.join("; "), exit: EXIT_TEMPFAIL }
    }

    /// Adds problems that the status does not show. They degrade a cluster that is available.
    #[must_use]
    pub fn with_problems(self, problems: &[String]) -> Self {
        if problems.is_empty() || self.exit == Exit::Unavailable {
            return self;
        }
        Self { health: "degraded", reason: format!("{}; {}", problems.join("; "), self.reason), exit: EXIT_TEMPFAIL }
    }

    pub fn unavailable(reason: String) -> Self {
        Self { health: "unavailable", reason, exit: Exit::Unavailable }
    }
}

pub fn failure_tolerance_text(failures: u32, nodes: &[NodeStatus]) -> String {
    match failures {
        0 if nodes.len() == 1 => "has a single node and no redundancy".to_owned(),
        0 => "cannot tolerate another node failure".to_owned(),
        1 => "tolerates 1 node failure".to_owned(),
        more => format!("tolerates {more} node failures"),
    }
}
