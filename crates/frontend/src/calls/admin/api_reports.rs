//! Adds to the cluster status what only one API can observe, such as the commands that the Redis port has rejected.

use futures_util::future::{BoxFuture, join_all};
use leasehold_proto::v1;

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::calls::context::CallContext;

/// An API's part of the cluster status.
#[derive(Debug, Default)]
pub(crate) struct ApiReport {
    pub(crate) redis_rejections: Option<v1::RedisRejections>,
    pub(crate) warnings: Vec<String>,
}

pub(crate) trait ApiReporter: Send + Sync {
    /// The report must cover only the namespaces that `client` may read.
    fn report<'a>(&'a self, context: &'a CallContext, client: &'a ClientContext) -> BoxFuture<'a, ApiReport>;
}

impl AdminCalls {
    pub(crate) async fn status_with_api_reports(&self, client: &ClientContext) -> v1::StatusResponse {
        let reports = join_all(self.api_reporters.iter().map(|reporter| reporter.report(&self.context, client)));
        // Both wait for the other nodes, and an unreachable one should delay the response only once.
        let (mut status, reports) = tokio::join!(Box::pin(self.cluster_status()), reports);
        let mut advice = vec![std::mem::take(&mut status.advice)];
        for report in reports {
            status.redis_rejections = report.redis_rejections.or(status.redis_rejections);
            advice.extend(report.warnings);
        }
        advice.retain(|text| !text.is_empty());
        status.advice = advice.join("; ");
        status
    }
}
