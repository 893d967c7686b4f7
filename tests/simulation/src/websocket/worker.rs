//! Runs one hold after another like the real clients (tests/vectors/README.md), and sometimes like a client that stalls
//! or crashes. An abandoned hold expires, which reveals whether its last response overstated the TTL.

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
use crate::random::SeededRng;

const LOCK_COUNT: u32 = 3;
const TTLS_MS: [u64; 3] = [400, 900, 2_400];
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
    random: SeededRng,
}

impl<'a> HoldWorker<'a> {
    pub(super) fn new(connector: &'a Connector, checker: &'a HoldChecker, random: SeededRng) -> Self {
        Self { connector, checker, random }
    }

    pub(super) async fn run(mut self) {
        loop {
            self.run_hold().await;
            self.sleep_random(0..100).await;
        }
    }

    async fn run_hold(&mut self) {
        let id = format!("{:032x}", self.random.random::<u128>());
        let lock = format!("websocket-{}", self.random.random_range(0..LOCK_COUNT));
        let ttl_ms = TTLS_MS[self.random.random_range(0..TTLS_MS.len())];
        let mut renewals = if self.random.random_ratio(1, 5) { self.random.random_range(1..4) } else { 0 };
        let mut body = json!({ "id": id, "lock": lock, "ttl_ms": ttl_ms, "owner": "websocket" });
        let (mut wait_ms, mut failed) = (0, None);
        self.checker.record_started(&id, &lock);
        for send in 1_u32.. {
            (body["send"], body["wait_ms"]) = (send.into(), wait_ms.into());
            let Some((sent, response)) = self.call("hold", &body, wait_ms, &mut failed).await else {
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
                    self.checker.record_event(match (body.get("token"), send, wait_ms) {
                        (Some(_), ..) => WebSocketEvent::Renewed,
                        (None, 2, 1..) => WebSocketEvent::GrantedInFirstLongPoll,
                        (None, ..) => WebSocketEvent::Granted,
                    });
                    body["token"] = token.into();
                    if renewals == 0 {
                        break;
                    }
                    renewals -= 1;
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

    /// Makes one attempt and returns its send time and response. On failure, stores the connection in `failed`.
    async fn call(
        &mut self,
        call: &'static str,
        body: &Value,
        wait_ms: u64,
        failed: &mut Option<Rc<Connection>>,
    ) -> Option<(Moment, Value)> {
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
            Some(response) if response.status == 200 => return Some((sent, response.body)),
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
