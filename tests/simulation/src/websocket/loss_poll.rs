//! Opens the loss poll of a hold, and checks that it reports the end of the grant.
//!
//! No time limit would hold under faults, so the check uses pings on the poll's connection instead. A poll whose node
//! has the grant both before the poll and after a following ping is subscribed to that grant. Once this node has applied
//! the end, the poll's response must precede that of a later ping.

use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use serde_json::json;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::checker::HoldChecker;
use super::connection::Connection;

const STATE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Ends the poll of a connection that has gone silent. It exceeds the longest hold.
const POLL_TIMEOUT: Duration = Duration::from_secs(15);

/// The loss polls of one worker. A poll outlives its hold, so that it sees the release or the expiry.
#[derive(Default)]
pub(super) struct LossPolls {
    tasks: JoinSet<()>,
    /// The poll of the current hold.
    current: Option<(Rc<Connection>, AbortHandle)>,
}

impl LossPolls {
    /// Opens a poll for the current hold, unless it has one on this connection.
    pub(super) fn follow(&mut self, connection: Rc<Connection>, checker: &HoldChecker, id: &str, token: &str) {
        if self.current.as_ref().is_some_and(|(used, task)| Rc::ptr_eq(used, &connection) && !task.is_finished()) {
            return;
        }
        self.end_current();
        while self.tasks.try_join_next().is_some() {}
        let poll = run(Rc::clone(&connection), checker.clone(), id.to_owned(), token.to_owned());
        let task = self.tasks.spawn_local(async { timeout(POLL_TIMEOUT, poll).await.unwrap_or_default() });
        self.current = Some((connection, task));
    }

    pub(super) fn end_current(&mut self) {
        if let Some((_, task)) = self.current.take() {
            task.abort();
        }
    }

    /// Leaves the poll of the current hold open.
    pub(super) fn detach_current(&mut self) {
        self.current = None;
    }
}

async fn run(connection: Rc<Connection>, checker: HoldChecker, id: String, token: String) {
    let (node, body) = (connection.node, json!({ "id": id, "token": token }));
    let node_has_grant = || checker.node_has_grant(node, &id);
    let had_grant = node_has_grant();
    let ping = async || connection.socket.call("ping", json!({})).await.is_some();
    let overdue = async {
        if !(had_grant && ping().await && node_has_grant()) {
            pending::<()>().await;
        }
        while node_has_grant() {
            sleep(STATE_CHECK_INTERVAL).await;
        }
        // The first ping may be handled together with the end, for example when a paused node resumes.
        if !(ping().await && ping().await) {
            pending::<()>().await;
        }
    };
    let response = tokio::select! {
        biased;
        response = connection.socket.call("await-loss", body.clone()) => response,
        () = overdue => return checker.record_unreported_end(&id, node),
    };
    checker.trace(format_args!("await-loss {body} sent to node {node}: {response:?}"));
    match response {
        Some(response) if response.status == 200 => checker.record_polled_loss(&id, node, &response.body),
        Some(response) if response.status < 500 => checker.record_rejection(&body, &response.body),
        _ => {}
    }
}
