//! Pipelined commands share log entries, but appear to the client to run sequentially.

use leasehold_state_machine::HolderSummary;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::resp::{RespClient, Value, encode_line, encode_request, ok, start_and_connect};
use crate::server::Server;

const RELEASE_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// The runtime is single-threaded, so the connection submits its buffered commands before any other task runs.
#[tokio::test]
async fn commands_on_different_locks_share_log_entries() {
    let (server, mut client) = start_and_connect().await;
    let applied = server.node.watch_applied();
    let before = *applied.borrow();
    let all: Vec<u8> = (0..1_000).flat_map(|number| encode_line(&format!("SET k{number} me NX PX 3600000"))).collect();
    client.send(&all).await;
    for _ in 0..1_000 {
        assert_eq!(client.read_reply().await, ok());
    }
    let entries = *applied.borrow() - before;
    assert!(entries < 250, "1,000 commands took {entries} entries");
}

/// Flushing a grant reads ahead, so a request that arrives during a pipeline is no longer in the socket afterwards.
#[tokio::test]
async fn request_that_arrives_during_a_pipeline_gets_its_reply() {
    // This many grants are flushed before the pipeline ends.
    const GRANTS: usize = 64;
    let (_server, mut client) = start_and_connect().await;
    for yields in 0..8 {
        let acquire = |number| encode_line(&format!("SET k{yields}-{number} me NX PX 3600000"));
        client.send(&(0..GRANTS).flat_map(acquire).collect::<Vec<_>>()).await;
        for _ in 0..yields {
            tokio::task::yield_now().await;
        }
        client.send(&acquire(GRANTS)).await;
        for _ in 0..=GRANTS {
            assert_eq!(client.read_reply().await, ok());
        }
    }
}

/// Returns a random command on the locks of `group`. A given seed yields the same commands for every group.
fn random_command(random: &mut StdRng, group: &str) -> Vec<u8> {
    let mut key = || format!("{group}-{}", random.random_range(0..12));
    let (one, another) = (key(), key());
    let owner = ["me", "you"][random.random_range(0..2)];
    encode_line(&match random.random_range(0..14) {
        0..=3 => format!("SET {one} {owner} NX PX 3600000"),
        4 | 5 => format!("DELEX {one} IFEQ {owner}"),
        6 => format!("SET {one} {owner} PX 3600000"),
        7 => format!("MSETNX {one} {owner} {another} {owner}"),
        8 => format!("GET {one}"),
        9 => format!("EXISTS {one} {another}"),
        10 => "ECHO between".to_owned(),
        11 => format!("SET {one}"),
        12 => return encode_request(&[b"EVAL", RELEASE_SCRIPT.as_bytes(), b"1", one.as_bytes(), owner.as_bytes()]),
        _ => {
            return [
                encode_line("MULTI"),
                encode_line(&format!("SET {one} {owner} NX PX 3600000")),
                encode_line("EXEC"),
            ]
            .concat();
        }
    })
}

#[tokio::test]
async fn pipeline_replies_match_sequential_execution() {
    let (server, mut pipelined) = start_and_connect().await;
    let mut sequential = RespClient::connect_to(&server).await;
    for seed in 0..30 {
        let commands = |group: &str| {
            let mut random = StdRng::seed_from_u64(seed);
            (0..60).map(|_| random_command(&mut random, group)).collect::<Vec<_>>()
        };
        let mut expected = Vec::new();
        for command in commands(&format!("{seed}-a")) {
            sequential.send(&command).await;
            // A transaction has three replies.
            for _ in 0..command.iter().filter(|byte| **byte == b'*').count() {
                expected.push(sequential.read_reply().await);
            }
        }
        pipelined.send(&commands(&format!("{seed}-b")).concat()).await;
        for (number, expected) in expected.iter().enumerate() {
            let reply = format!("{:?}", pipelined.read_reply().await).replace("-b-", "-a-");
            assert_eq!(reply, format!("{expected:?}"), "seed {seed}, reply {number}");
        }
    }
}

/// Returns the indices of the released locks among the `count` that were held in this round.
fn released_locks(server: &Server, round: u32, count: u32) -> Vec<u32> {
    let state = server.node.state();
    (0..count)
        .filter(|lock| state.holder_summary("default", &format!("{round}-{lock}")) == HolderSummary::Free)
        .collect()
}

#[tokio::test]
async fn interrupted_pipeline_executes_only_a_prefix() {
    const LOCK_COUNT: u32 = 400;
    let (server, mut holder) = start_and_connect().await;
    let mut partial_runs = 0;
    for round in 0..20 {
        let all = |command: &str| -> Vec<u8> {
            (0..LOCK_COUNT).flat_map(|lock| encode_line(&command.replace("KEY", &format!("{round}-{lock}")))).collect()
        };
        holder.send(&all("SET KEY me NX PX 3600000")).await;
        for _ in 0..LOCK_COUNT {
            assert_eq!(holder.read_reply().await, ok());
        }
        let mut client = RespClient::connect_to(&server).await;
        client.send(&all("DELEX KEY IFEQ me")).await;
        for _ in 0..round * 5 {
            assert_eq!(client.read_reply().await, Value::Integer(1));
        }
        client.stream.set_zero_linger().unwrap();
        drop(client);
        let mut is_disconnected = false;
        while !is_disconnected {
            is_disconnected = holder.call("INFO clients").await.expect_text().contains("connected_clients:1\r\n");
            let released = released_locks(&server, round, LOCK_COUNT);
            assert!(released.iter().copied().eq((0..).take(released.len())), "round {round}: {released:?}");
            partial_runs += u32::from(is_disconnected && !released.is_empty() && released.len() < LOCK_COUNT as usize);
        }
    }
    assert!(partial_runs > 0, "no pipeline was interrupted");
}
