//! This crate's fuzz target (`tests/fuzz`), and its seed inputs, which are built from real messages.
//!
//! Compiled only for tests and with `--cfg fuzzing`, never into the product.

use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use prost::Message;
use tokio::sync::mpsc;

use crate::api::client::Client;
use crate::connection::Connection;
use crate::connection::stream::Stream;
use crate::error::Error;
use crate::hold::inner::ClientInner;
use crate::ids::{LeaseId, SessionId, Token};
use crate::options::ClientOptions;
use crate::runtime::with_timeout;
use crate::types::Convert;
use crate::{Wait, WatchTarget};

/// A fuzz target: its name, a function that runs one input and returns whether it was accepted, and a function that
/// returns the seeds.
pub type Target = (&'static str, fn(&[u8]) -> bool, fn() -> Vec<Vec<u8>>);

/// The fuzz targets of this crate.
pub const TARGETS: &[Target] = &[("answers", fuzz_responses, response_seeds)];

/// Timeout for one client call. A call that takes longer is waiting for a response that the input does not contain.
const CALL_TIMEOUT: Duration = Duration::from_millis(if cfg!(fuzzing) { 2 } else { 500 });
const SESSION_ID: &str = "00112233445566778899aabbccddeeff";
/// A response with this id is delivered to the open watch. All others go to the most recently sent operation.
const WATCH_RESPONSE_ID: u64 = 1;

/// Runs one client call against scripted responses. The first byte selects the call, and the rest encodes the responses
/// in order.
fn fuzz_responses(data: &[u8]) -> bool {
    let Some((kind, bytes)) = data.split_first() else { return false };
    let Ok(message) = v1::ConnectResponse::decode(bytes) else { return false };
    // Many inputs leave the call without a response. Tests pause time to avoid waiting for those timeouts.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(cfg!(test))
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let (stream, sent) = Stream::new(0, String::new(), None);
        let stream = Arc::new(stream);
        let options = ClientOptions { call_timeout: CALL_TIMEOUT, ..ClientOptions::new(["127.0.0.1:1"]) };
        let client = Client::from_inner(ClientInner::new(Connection::with_stream(options, stream.clone())));
        let responding = deliver_responses(&stream, sent, message.answers);
        let call_succeeded = async {
            tokio::select! {
                result = run_call(&client, *kind) => result.is_ok(),
                () = responding => false,
            }
        };
        with_timeout(CALL_TIMEOUT, call_succeeded).await.unwrap_or(false)
    })
}

async fn deliver_responses(stream: &Stream, mut sent: mpsc::Receiver<v1::Operation>, answers: Vec<v1::Answer>) {
    let (mut watch, mut last) = (None, None);
    for v1::Answer { id, answer } in answers {
        if last.is_none() || id != WATCH_RESPONSE_ID {
            let Some(operation) = sent.recv().await else { return };
            if matches!(operation.operation, Some(Operation::Watch(_))) {
                watch = Some(operation.id);
            }
            last = Some(operation.id);
        }
        let target_id = if id == WATCH_RESPONSE_ID { watch } else { last };
        stream.deliver(v1::ConnectResponse {
            answers: vec![v1::Answer { id: target_id.unwrap_or(id), answer }],
            leader: None,
        });
        // Let the task that receives the response run first.
        tokio::task::yield_now().await;
    }
    // Discard all further operations without responding.
    while sent.recv().await.is_some() {}
}

async fn run_call(client: &Client, kind: u8) -> Result<(), Error> {
    let session: SessionId = SESSION_ID.parse()?;
    let (token, lease) = (Token(5), LeaseId::from("0000000000000009"));
    match kind % 18 {
        0 => drop(client.raw(["a"]).run(Wait::Try).await?),
        1 => drop(client.raw(["a", "b"]).session(session).run(Wait::For(CALL_TIMEOUT)).await?),
        2 => {
            let guard = client.lock("a").acquire().await?;
            let _ = (guard.token(), guard.loss());
            guard.release().await?;
        }
        3 => {
            let guard = client.lock("a").shared().own_lease().acquire().await?;
            drop(guard.try_upgrade().await);
        }
        4 => drop(client.release("a", token).await?),
        5 => drop(client.release_all(&[("a".into(), token), ("b".into(), token)], true).await?),
        6 => {
            client.renew(&lease, Some(Duration::from_secs(1))).await?;
        }
        7 => drop(client.close_lease(&lease).await?),
        8 => {
            let session = client.session().open().await?;
            let _ = session.close().await?;
        }
        9 => drop(client.convert_raw("a", token, Convert::ToShared, Wait::Try).await?),
        10 => drop(client.set_value("a", token, 0, vec![1]).await?),
        11 => drop(client.force_release("a", token, "why").await?),
        12 => drop(client.get("a").await?),
        13 => drop(client.check_token("a", token).await?),
        14 => drop(client.list("a").await?),
        15 => drop(client.get_session(session).await?),
        16 => drop(client.list_sessions().await?),
        _ => {
            let mut watch = client.watch(WatchTarget::Lock("a".into()));
            for _ in 0..3 {
                let Some(item) = watch.next().await else { break };
                item?;
                let _ = watch.revision();
            }
        }
    }
    Ok(())
}

fn response_seeds() -> Vec<Vec<u8>> {
    let grant =
        |name: &str, mode: v1::Mode| v1::Grant { name: name.into(), mode: mode.into(), token: 5, ..Default::default() };
    let granted = |lease: &str, confirm, grants| {
        let granted = v1::Granted { lease: lease.into(), grants, ttl_ms: 30_000, confirm, ..Default::default() };
        Answer::Acquire(v1::AcquireResponse {
            priority: 0,
            result: Some(v1::acquire_response::Result::Granted(granted)),
        })
    };
    let released = v1::ReleasedLock { released: true, ..Default::default() };
    let renewed = v1::RenewedLease { alive: true, ttl_ms: 1_000, ..Default::default() };
    let revision = Some(v1::Revision { index: 4, ordinal: 1 });
    let holder = v1::Holder { token: 5, owner: "o".into(), left_ms: 5, held_ms: 1, ..Default::default() };
    let busy = v1::Busy { name: "a".into(), holders: vec![holder.clone()], waiters: 1, ..Default::default() };
    let busy =
        Answer::Acquire(v1::AcquireResponse { priority: 0, result: Some(v1::acquire_response::Result::Busy(busy)) });
    let info = v1::LockInfo { name: "a".into(), holders: vec![holder], revision: 4, ..Default::default() };
    let event = v1::WatchEvent { revision, name: "a".into(), token: 5, ..Default::default() };
    let watch_response = v1::WatchResponse { from: revision, events: vec![event.clone(), event], progress: revision };
    let retryable_error = v1::Error { code: 14, reason: "NO_LEADER".into(), retry_after_ms: 1, ..Default::default() };
    let calls: [(u8, Vec<(u64, Answer)>); 15] = [
        (0, vec![(0, granted("9", false, vec![grant("a", v1::Mode::Exclusive)]))]),
        (0, vec![(0, busy)]),
        (
            0,
            vec![
                (0, granted("9", true, vec![grant("a", v1::Mode::Exclusive)])),
                (0, Answer::Renew(v1::RenewResponse { leases: vec![renewed.clone()] })),
            ],
        ),
        (
            1,
            vec![(
                0,
                granted(SESSION_ID, false, vec![grant("a", v1::Mode::Exclusive), grant("b", v1::Mode::Exclusive)]),
            )],
        ),
        (4, vec![(0, Answer::Release(v1::ReleaseResponse { released: true, ..Default::default() }))]),
        (5, vec![(0, Answer::Release(v1::ReleaseResponse { locks: vec![released; 2], ..Default::default() }))]),
        (6, vec![(0, Answer::Renew(v1::RenewResponse { leases: vec![renewed] }))]),
        (7, vec![(0, Answer::CloseLease(v1::CloseLeaseResponse { closed: true, ..Default::default() }))]),
        (10, vec![(0, Answer::SetValue(v1::SetValueResponse { set: true, version: 1, ..Default::default() }))]),
        (11, vec![(0, Answer::ForceRelease(v1::ForceReleaseResponse { released: true, ..Default::default() }))]),
        (12, vec![(0, Answer::Error(retryable_error)), (0, Answer::Get(v1::GetResponse { lock: Some(info.clone()) }))]),
        (13, vec![(0, Answer::CheckToken(v1::CheckTokenResponse::default()))]),
        (14, vec![(0, Answer::List(v1::ListResponse { locks: vec![info], ..Default::default() }))]),
        (15, vec![(0, Answer::GetSession(v1::GetSessionResponse::default()))]),
        (17, vec![(WATCH_RESPONSE_ID, Answer::Watch(watch_response))]),
    ];
    let seed = |(kind, answers): (u8, Vec<(u64, Answer)>)| {
        let answers = answers.into_iter().map(|(id, answer)| v1::Answer { id, answer: Some(answer) });
        [vec![kind], v1::ConnectResponse { answers: answers.collect(), leader: None }.encode_to_vec()].concat()
    };
    calls.into_iter().map(seed).collect()
}

#[cfg(test)]
#[path = "../../../tests/fuzz/src/replay.rs"]
mod replay;

#[test]
fn fuzz_corpus_replays_without_panic() {
    let fuzz_dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    replay::replay_corpus(&fuzz_dir, TARGETS);
}
