//! Reads of locks, sessions and the cluster. The answers are what the command line prints with `-o json`.

use leasehold_json::{HistoryJson, LockJson, SessionJson, StatusJson, some_text};
use leasehold_proto::v1;
use serde::Serialize;

use super::error::HttpError;
use super::fields::Fields;
use super::{Answer, Handler};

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

impl Handler<'_> {
    pub(super) async fn locks(&self, mut fields: Fields) -> Result<Answer, HttpError> {
        let message = v1::ListRequest {
            namespace: fields.text("namespace")?,
            prefix: fields.text("prefix")?,
            longest_wait_first: fields.flag("longest_wait_first")?,
            all_namespaces: fields.flag("all_namespaces")?,
            page_size: fields.small("page_size")?,
            page_token: fields.text("page_token")?,
            stale: false,
        };
        fields.end()?;
        let page = self.calls.list(message, self.time, self.caller.who).await?;
        let locks = page.locks.iter().map(Into::into).collect();
        Ok(Answer::ok(&LocksJson { locks, next_page_token: some_text(&page.next_page_token) }))
    }

    pub(super) async fn lock(&self, mut fields: Fields) -> Result<Answer, HttpError> {
        let (namespace, name) = (fields.text("namespace")?, fields.text("name")?);
        fields.end()?;
        let found =
            self.calls.get(v1::GetRequest { namespace, name, stale: false }, self.time, self.caller.who).await?;
        Ok(Answer::ok(&LockJson::from(&found.lock.unwrap_or_default())))
    }

    pub(super) async fn history(&self, mut fields: Fields) -> Result<Answer, HttpError> {
        let (namespace, name, limit) = (fields.text("namespace")?, fields.text("name")?, fields.small("limit")?);
        fields.end()?;
        let history =
            self.calls.history(v1::HistoryRequest { namespace, name, limit }, self.time, self.caller.who).await?;
        Ok(Answer::ok(&HistoryJson::from(&history)))
    }

    pub(super) async fn sessions(&self, mut fields: Fields) -> Result<Answer, HttpError> {
        let message = v1::ListSessionsRequest {
            namespace: fields.text("namespace")?,
            page_size: fields.small("page_size")?,
            page_token: fields.text("page_token")?,
            stale: false,
        };
        fields.end()?;
        let page = self.calls.list_sessions(message, self.time, self.caller.who).await?;
        let sessions = page.sessions.iter().map(Into::into).collect();
        Ok(Answer::ok(&SessionsJson { sessions, next_page_token: some_text(&page.next_page_token) }))
    }

    pub(super) async fn cluster(&self, fields: Fields) -> Result<Answer, HttpError> {
        fields.end()?;
        if self.caller.who.principal.is_some() && self.calls.check_status(&self.caller.who).is_err() {
            // This node may not have applied the grant of the token yet.
            self.calls.barrier(self.time).await?;
        }
        self.calls.check_status(&self.caller.who)?;
        Ok(Answer::ok(&StatusJson::from(&self.calls.cluster_status().await)))
    }
}
