//! Read-only endpoints for locks, sessions and the cluster. The responses match the CLI's `-o json` output.

use leasehold_consensus::runtime;
use leasehold_json::{HistoryJson, LockJson, SessionJson, StatusJson, TopJson, TrackedJson, TrendsJson, non_empty};
use leasehold_proto::v1;
use leasehold_state_machine::Role;
use prost::Message;
use serde::Serialize;

use super::fields::JsonFields;
use super::{EndpointResult, LabeledResponse, RequestHandler};
use crate::error::CallError;

/// The largest result, as protobuf, that is converted to JSON on a thread of the runtime.
const INLINE_BYTES_MAX: usize = 8 * 1024;

#[derive(Debug, Serialize)]
struct LocksJson<'a> {
    locks: Vec<LockJson<'a>>,
    next_page_token: Option<&'a str>,
}

#[derive(Debug, Serialize)]
struct SessionsJson<'a> {
    sessions: Vec<SessionJson<'a>>,
    next_page_token: Option<&'a str>,
}

#[derive(Debug, Serialize)]
struct ClusterJson<'a> {
    #[serde(flatten)]
    status: StatusJson<'a>,
    console: ConsoleJson,
}

/// Which node serves the console, who is signed in, and which credentials could authorize a force-release.
#[derive(Debug, Serialize)]
struct ConsoleJson {
    node_id: u64,
    principal: Option<String>,
    requires_tokens: bool,
    has_password: bool,
    has_admin_token: bool,
}

impl RequestHandler<'_> {
    pub(super) async fn list_locks(&self, mut fields: JsonFields) -> EndpointResult {
        let message = v1::ListRequest {
            namespace: fields.take_string("namespace")?,
            prefix: fields.take_string("prefix")?,
            longest_wait_first: fields.take_bool("longest_wait_first")?,
            all_namespaces: fields.take_bool("all_namespaces")?,
            page_size: fields.take_u32("page_size")?,
            page_token: fields.take_string("page_token")?,
            stale: false,
        };
        fields.finish()?;
        let page = self.calls.reads.list(message, self.timing, self.client.identity).await?;
        respond_with(page, |page| {
            let locks = page.locks.iter().map(Into::into).collect();
            LabeledResponse::ok(&LocksJson { locks, next_page_token: non_empty(&page.next_page_token) })
        })
        .await
    }

    pub(super) async fn get_lock(&self, mut fields: JsonFields) -> EndpointResult {
        let (namespace, name) = (fields.take_string("namespace")?, fields.take_string("name")?);
        fields.finish()?;
        let found = self
            .calls
            .reads
            .get(v1::GetRequest { namespace, name, stale: false }, self.timing, self.client.identity)
            .await?;
        respond_with(found.lock.unwrap_or_default(), |lock| LabeledResponse::ok(&LockJson::from(lock))).await
    }

    pub(super) async fn history(&self, mut fields: JsonFields) -> EndpointResult {
        let (namespace, name, limit) =
            (fields.take_string("namespace")?, fields.take_string("name")?, fields.take_u32("limit")?);
        fields.finish()?;
        let history = self
            .calls
            .reads
            .history(v1::HistoryRequest { namespace, name, limit }, self.timing, self.client.identity)
            .await?;
        respond_with(history, |history| LabeledResponse::ok(&HistoryJson::from(history))).await
    }

    pub(super) async fn list_tracked(&self, mut fields: JsonFields) -> EndpointResult {
        let message =
            v1::ListTrackedRequest { namespace: fields.take_string("namespace")?, runs: fields.take_u32("runs")? };
        fields.finish()?;
        let tracked = self.calls.statistics.list_tracked(message, self.timing, self.client.identity).await?;
        respond_with(tracked, |tracked| LabeledResponse::ok(&TrackedJson::from(tracked))).await
    }

    pub(super) async fn top(&self, mut fields: JsonFields) -> EndpointResult {
        let message = v1::TopRequest { namespace: fields.take_string("namespace")?, limit: fields.take_u32("limit")? };
        fields.finish()?;
        let top = self.calls.statistics.top(message, self.timing, self.client.identity).await?;
        respond_with(top, |top| LabeledResponse::ok(&TopJson::from(top))).await
    }

    pub(super) async fn trends(&self, fields: JsonFields) -> EndpointResult {
        fields.finish()?;
        let trends = self.calls.statistics.trends(v1::TrendsRequest {}, self.timing, self.client.identity).await?;
        respond_with(trends, |trends| LabeledResponse::ok(&TrendsJson::from(trends))).await
    }

    pub(super) async fn list_sessions(&self, mut fields: JsonFields) -> EndpointResult {
        let message = v1::ListSessionsRequest {
            namespace: fields.take_string("namespace")?,
            page_size: fields.take_u32("page_size")?,
            page_token: fields.take_string("page_token")?,
            stale: false,
        };
        fields.finish()?;
        let page = self.calls.reads.list_sessions(message, self.timing, self.client.identity).await?;
        respond_with(page, |page| {
            let sessions = page.sessions.iter().map(Into::into).collect();
            LabeledResponse::ok(&SessionsJson { sessions, next_page_token: non_empty(&page.next_page_token) })
        })
        .await
    }

    pub(super) async fn cluster_status(&self, fields: JsonFields) -> EndpointResult {
        fields.finish()?;
        if self.client.identity.principal.is_some() && self.calls.admin.authorize_status(&self.client.identity).is_err()
        {
            // This node may not have applied the token's creation yet.
            self.calls.context.read_barrier(self.timing).await?;
        }
        self.calls.admin.authorize_status(&self.client.identity)?;
        let status = self.calls.admin.status_with_api_reports(&self.client.identity).await;
        let console = self.console_json(status.node_id);
        Ok(LabeledResponse::ok(&ClusterJson { status: StatusJson::from(&status), console }))
    }

    fn console_json(&self, node_id: u64) -> ConsoleJson {
        let state = self.calls.context.state();
        let has_admin_token = state.access_entries().any(|entry| entry.role == Role::Admin && !entry.tokens.is_empty());
        ConsoleJson {
            node_id,
            principal: self.client.identity.principal.map(|principal| state.principal_name(&principal).to_owned()),
            requires_tokens: state.is_token_required(),
            has_password: self.calls.context.options().console_password.is_some(),
            has_admin_token,
        }
    }
}

/// Converts the result of a read to JSON. Serializing cannot yield, and takes milliseconds for a full page, so a large
/// result goes to another thread.
async fn respond_with<M: Message + 'static>(result: M, to_json: fn(&M) -> LabeledResponse) -> EndpointResult {
    if result.encoded_len() <= INLINE_BYTES_MAX {
        return Ok(to_json(&result));
    }
    Ok(runtime::spawn_blocking(move || to_json(&result)).await.map_err(|_| CallError::Stopping)?)
}
