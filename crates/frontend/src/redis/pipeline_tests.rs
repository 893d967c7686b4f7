//! Compares pipelined and sequential execution of random commands against a model log with delayed apply.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use futures_util::future::FutureExt;
use leasehold_redis_semantics::{Command, Effect, Entry, HeldKey, KeyCommand, Reply, Request, parse};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{PIPELINE_DEPTH_MAX, Pipeline, RESUME_INTERVAL, Turn};

/// The fencing token and owner of a held lock.
type ModelHolder = (usize, Bytes);

#[derive(Default)]
struct ModelNode {
    holders: BTreeMap<Bytes, ModelHolder>,
    log: Vec<ModelEntry>,
    /// For each applied entry, whether it took effect.
    apply_results: Vec<bool>,
    /// Every submission and linearizable read, in order.
    history: Vec<String>,
}

struct ModelEntry {
    effect: Effect,
    keys: Vec<Bytes>,
    observed_holders: Vec<Option<ModelHolder>>,
}

impl ModelNode {
    fn read_holders(&self, keys: &[Bytes]) -> Vec<Option<ModelHolder>> {
        keys.iter().map(|key| self.holders.get(key).cloned()).collect()
    }

    /// Applies the next entry. It takes effect only if the locks that it modifies are unchanged since they were read.
    fn apply_next(&mut self) {
        let token = self.apply_results.len();
        let Some(ModelEntry { effect, keys, observed_holders }) = self.log.get(token) else { return };
        let modified = match effect {
            Effect::None | Effect::Recount { .. } | Effect::DeleteLatch { .. } => [].as_slice(),
            Effect::Acquire { keys, .. } | Effect::Extend { keys, .. } | Effect::Release { keys, .. } => keys,
        };
        let is_current = modified.iter().all(|key| self.holders.get(&keys[*key]) == observed_holders[*key].as_ref());
        for key in modified.iter().filter(|_| is_current).map(|key| keys[*key].clone()) {
            match effect {
                Effect::Acquire { value, .. } => drop(self.holders.insert(key, (token, value.clone()))),
                Effect::Release { .. } => drop(self.holders.remove(&key)),
                Effect::None | Effect::Extend { .. } | Effect::Recount { .. } | Effect::DeleteLatch { .. } => {}
            }
        }
        self.apply_results.push(is_current);
    }
}

/// Models [`super::super::execute`]. The effect of the first read is submitted immediately, and everything else waits
/// for the command's turn.
async fn execute(node: &RefCell<ModelNode>, command: &KeyCommand, turn: Turn) -> Reply {
    let entry = |held: &Option<ModelHolder>| match held {
        Some((_, owner)) => Entry::Held(HeldKey { owner: owner.clone(), remaining_ms: 1_000, hold_count: None }),
        None => Entry::Absent,
    };
    let mut is_fresh = false;
    loop {
        if is_fresh {
            turn.wait().await;
            let mut node = node.borrow_mut();
            while node.apply_results.len() < node.log.len() {
                node.apply_next();
            }
            node.history.push(format!("{command:?} looks"));
        }
        let observed_holders = node.borrow().read_holders(command.keys());
        let entries: Vec<Entry> = observed_holders.iter().map(entry).collect();
        let (reply, effect) = match command.evaluate(&entries) {
            Ok(evaluation) => (evaluation.reply, evaluation.effect),
            Err(rejection) => (Reply::Error(rejection.message), Effect::None),
        };
        if effect != Effect::None {
            let index = {
                let mut node = node.borrow_mut();
                node.history.push(format!("{command:?} submits {effect:?}"));
                node.log.push(ModelEntry { effect, keys: command.keys().to_vec(), observed_holders });
                node.log.len() - 1
            };
            let applied = || node.borrow().apply_results.get(index).copied();
            if poll_fn(|_| applied().map_or(Poll::Pending, Poll::Ready)).await {
                return reply;
            }
        } else if is_fresh {
            return reply;
        }
        is_fresh = true;
    }
}

/// Runs the commands with at most `depth_max` in flight. Returns the replies, the history, and the number of commands
/// that overlapped with an earlier one.
fn run_pipeline(commands: &[KeyCommand], depth_max: usize, rng: &mut StdRng) -> (Vec<Reply>, Vec<String>, usize) {
    let (node, mut replies, mut overlapped) = (RefCell::new(ModelNode::default()), Vec::new(), 0);
    let mut commands = commands.iter().peekable();
    while commands.peek().is_some() {
        let (mut pipeline, mut in_flight) = (Pipeline::default(), 0);
        while let Some(command) =
            commands.next_if(|command| in_flight == 0 || in_flight < depth_max && pipeline.can_admit(command.keys()))
        {
            let turn = pipeline.next_turn();
            let begin = pipeline.start(command.keys().to_vec(), execute(&node, command, turn));
            begin.now_or_never().expect("should not block");
            overlapped += usize::from(in_flight > 0);
            in_flight += 1;
            if rng.random() {
                node.borrow_mut().apply_next();
            }
        }
        while in_flight > 0 {
            match pipeline.next().now_or_never() {
                Some(reply) => {
                    replies.push(reply.expect("one reply per command"));
                    in_flight -= 1;
                }
                None => node.borrow_mut().apply_next(),
            }
            if rng.random_ratio(1, 8) {
                pipeline.resume().now_or_never().expect("should not block");
            }
        }
        assert_eq!(pipeline.next().now_or_never(), Some(None));
    }
    (replies, node.into_inner().history, overlapped)
}

fn parse_command(line: &str) -> KeyCommand {
    let argv = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    match parse(&Request { argv }) {
        Ok(Command::Keyspace(command)) => command,
        other => panic!("{line}: {other:?}"),
    }
}

fn random_command(rng: &mut StdRng, keys: u32) -> KeyCommand {
    let mut key = || format!("k{}", rng.random_range(0..keys));
    let (one, another) = (key(), key());
    let owner = ["me", "you"][rng.random_range(0..2)];
    parse_command(&match rng.random_range(0..9) {
        0..=2 => format!("SET {one} {owner} NX PX 1000"),
        3 | 4 => format!("DELEX {one} IFEQ {owner}"),
        5 => format!("SET {one} {owner} IFEQ {owner} PX 1000"),
        6 => format!("SET {one} {owner} PX 1000"),
        7 => format!("MSETNX {one} {owner} {another} {owner}"),
        _ => format!("EXISTS {one} {another}"),
    })
}

#[test]
fn pipelined_execution_matches_sequential_execution() {
    let mut total_overlapped = 0;
    for seed in 0..500 {
        let mut rng = StdRng::seed_from_u64(seed);
        let keys = rng.random_range(1..40);
        let commands: Vec<KeyCommand> = (0..60).map(|_| random_command(&mut rng, keys)).collect();
        let (replies, history, overlapped) = run_pipeline(&commands, usize::MAX, &mut rng);
        let (expected, sequential_history, _) = run_pipeline(&commands, 1, &mut rng);
        assert_eq!(replies, expected, "seed {seed}");
        assert_eq!(history, sequential_history, "seed {seed}");
        total_overlapped += overlapped;
    }
    assert!(total_overlapped > 2_000, "only {total_overlapped} commands overlapped");
}

/// The commands stall before their first submission, as while a node registers its passwords.
#[tokio::test(start_paused = true)]
async fn stalled_commands_resume_together_but_never_pass_a_barrier() {
    let started = RefCell::new(Vec::new());
    let execute = async |position: usize, turn: Turn| {
        tokio::time::sleep(RESUME_INTERVAL).await;
        if position == 3 {
            turn.wait().await;
        }
        started.borrow_mut().push(position);
        tokio::time::sleep(RESUME_INTERVAL * position as u32).await;
    };
    let mut pipeline = Pipeline::default();
    for position in 0..6 {
        let turn = pipeline.next_turn();
        pipeline.start(Vec::new(), execute(position, turn)).await;
    }
    for started_count in [3, 3, 4, 6] {
        pipeline.next().await.unwrap();
        assert_eq!(*started.borrow(), Vec::from_iter(0..started_count));
    }
}

#[test]
fn pipeline_depth_is_bounded() {
    let commands: Vec<KeyCommand> =
        (0..1_000).map(|number| parse_command(&format!("SET k{number} me NX PX 1000"))).collect();
    let (replies, _, overlapped) = run_pipeline(&commands, usize::MAX, &mut StdRng::seed_from_u64(1));
    assert_eq!(replies.len(), commands.len());
    assert_eq!(
        commands.len() - overlapped,
        commands.len().div_ceil(PIPELINE_DEPTH_MAX),
        "all but the first of each group"
    );
}
