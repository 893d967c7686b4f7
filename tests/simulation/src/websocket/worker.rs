//! Runs one hold after another like the real clients (tests/vectors/README.md), and sometimes like a client that stalls
//! or crashes. An abandoned hold expires, which reveals whether its last response overstated the TTL.
//!
//! Most holds renew after a quarter of their TTL, and have a loss poll. The others renew with long polls.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use leasehold_testkit::clock::Moment;
use rand::RngExt;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::checker::{HoldChecker, WebSocketEvent};
use super::connection::{Connection, Connector};
use super::loss_poll::LossPolls;
use crate::random::SeededRng;

/// The kind of holds that a worker runs.
pub(super) struct Profile {
    locks: Range<u32>,
    ttls_ms: &'static [u64],
    /// The share of the holds that renew.
    renewing_share: f64,
    /// The share of those that renew with long polls.
    long_polling_share: f64,
}

pub(super) const BRIEF_HOLDS: Profile =
    Profile { locks: 0..3, ttls_ms: &[400, 900, 2_400], renewing_share: 0.2, long_polling_share: 0.5 };
/// A node may delay these renewals by dozens of ms. The holds have their own locks, so that they block no brief ones.
pub(super) const LONG_HOLDS: Profile =
    Profile { locks: 3..6, ttls_ms: &[3_000, 5_000], renewing_share: 1.0, long_polling_share: 0.0 };

/// How long to wait for a response beyond its `wait_ms`. This is enough for a commit across distant sites.
const RESPONSE_SLACK_MS: u64 = 1_000;
/// One in this many requests has its connection dropped while it is in flight.
const CALLS_PER_DISCONNECT: u32 = 50;

#[derive(Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
enum HoldState {
    Held { locks: [Grant; 1], ttl_ms: u64 },
    Waiting { ttl_ms: u64 },
    Lost { reason: String },
}

#[derive(Deserialize)]
struct Grant {
    token: String,
}

pub(super) struct HoldWorker<'a> {
    connector: &'a Connector,
    checker: &'a HoldChecker,
    profile: &'a Profile,
    random: SeededRng,
    loss_polls: LossPolls,
}

impl<'a> HoldWorker<'a> {
    pub(super) fn new(
        connector: &'a Connector,
        checker: &'a HoldChecker,
        profile: &'a Profile,
        random: SeededRng,
    ) -> Self {
        Self { connector, checker, profile, random, loss_polls: LossPolls::default() }
    }

    pub(super) async fn run(mut self) {
        loop {
            self.run_hold().await;
            self.loss_polls.detach_current();
            self.sleep_random(0..100).await;
        }
    }

    async fn run_hold(&mut self) {
        let id = format!("{:032x}", self.random.random::<u128>());
        let lock = format!("websocket-{}", self.random.random_range(self.profile.locks.clone()));
        let ttl_ms = self.profile.ttls_ms[self.random.random_range(0..self.profile.ttls_ms.len())];
        let mut renewals =
            if self.random.random_bool(self.profile.renewing_share) { self.random.random_range(1..4) } else { 0 };
        let has_loss_poll = renewals > 0 && !self.random.random_bool(self.profile.long_polling_share);
        let mut body = json!({ "id": id, "lock": lock, "ttl_ms": ttl_ms, "owner": "websocket" });
        let (mut wait_ms, mut failed) = (0, None);
        self.checker.record_started(&id, &lock);
        for send in 1_u32.. {
            (body["send"], body["wait_ms"]) = (send.into(), wait_ms.into());
            let is_routine_renewal = has_loss_poll && body.get("token").is_some();
            if is_routine_renewal {
                body.as_object_mut().expect("the body is an object").remove("wait_ms");
            }
            let Some((connection, sent, response)) = self.call("hold", &body, wait_ms, &mut failed).await else {
                self.loss_polls.end_current();
                wait_ms = 0;
                continue;
            };
            match HoldState::deserialize(&response).unwrap_or_else(|error| panic!("{error}: {response}")) {
                HoldState::Lost { reason } => return self.checker.record_lost(&id, &reason),
                HoldState::Waiting { ttl_ms: left_ms } => {
                    self.checker.record_waiting(&id, sent.plus_ms(left_ms));
                    match self.random.random_range(0..40) {
                        0 => return self.checker.record_event(WebSocketEvent::Abandoned),
                        // Delay the next long poll. The later it is sent, the more time the node must deduct from the
                        // TTL that it reports.
                        1..10 => self.sleep_random(0..ttl_ms / 4).await,
                        _ => {}
                    }
                }
                HoldState::Held { locks: [Grant { token }], ttl_ms: left_ms } => {
                    self.checker.record_held(&id, token.parse().expect("a token is a number"), sent.plus_ms(left_ms));
                    match (body.get("token"), send, wait_ms) {
                        _ if is_routine_renewal => self.checker.record_routine_renewal(connection.node),
                        (Some(_), ..) => self.checker.record_event(WebSocketEvent::Renewed),
                        (None, 2, 1..) => self.checker.record_event(WebSocketEvent::GrantedInFirstLongPoll),
                        (None, ..) => self.checker.record_event(WebSocketEvent::Granted),
                    }
                    if has_loss_poll {
                        // The real clients wait for 250 ms. An earlier poll may reach a node that lacks the grant.
                        self.loss_polls.follow(connection, self.checker, &id, &token);
                    }
                    body["token"] = token.into();
                    if renewals == 0 {
                        break;
                    }
                    renewals -= 1;
                    if has_loss_poll {
                        let renew_at = sent.plus_ms(left_ms / 4);
                        sleep(renew_at.duration_since(Moment::now())).await;
                        wait_ms = 0;
                        continue;
                    }
                }
            }
            wait_ms = ttl_ms / 6;
        }
        if self.random.random_ratio(1, 6) {
            return self.checker.record_event(WebSocketEvent::Abandoned);
        }
        self.sleep_random(0..30).await;
        self.checker.record_releasing(&id);
        while self.call("release", &json!({ "id": id }), 0, &mut failed).await.is_none() {}
    }

    /// Makes one attempt and returns its connection, send time and response. On failure, stores the connection in `failed`.
    async fn call(
        &mut self,
        call: &'static str,
        body: &Value,
        wait_ms: u64,
        failed: &mut Option<Rc<Connection>>,
    ) -> Option<(Rc<Connection>, Moment, Value)> {
        let connection = self.connector.get_or_reconnect(failed.take()).await;
        let should_disconnect = self.random.random_ratio(1, CALLS_PER_DISCONNECT);
        let limit_ms = if should_disconnect { self.random.random_range(1..20) } else { wait_ms + RESPONSE_SLACK_MS };
        let sent = Moment::now();
        let response = timeout(Duration::from_millis(limit_ms), connection.socket.call(call, body.clone())).await;
        if should_disconnect {
            connection.socket.abort();
            self.checker.record_event(WebSocketEvent::Cut);
        }
        let response = response.ok().flatten();
        self.checker.trace(format_args!("{call} {body} sent to node {} at {sent}: {response:?}", connection.node));
        match response {
            Some(response) if response.status == 200 => return Some((connection, sent, response.body)),
            Some(response) if response.status < 500 => self.checker.record_rejection(body, &response.body),
            _ => {}
        }
        *failed = Some(connection);
        None
    }

    async fn sleep_random(&mut self, ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(ms))).await;
    }
}
