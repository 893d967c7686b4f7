//! Kills a process with SIGKILL while it writes checkpoints. Afterwards the checkpoint must be complete, absent, or
//! reported as unusable. A checkpoint always holds a state that was written, and is never older than the last flush.
//!
//! It can be older than the last write that returned: sled buffers a batch until the next batch or flush, and writes
//! the buffer on a background thread.

use std::io::{BufRead, BufReader, Lines};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::tables::{TestLog, assert_same_state};
use super::*;

const DIR_ENV_VAR: &str = "LEASEHOLD_CRASH_DIR";
/// Environment variable with the number of writes after which the writer exits without closing sled.
const WRITES_ENV_VAR: &str = "LEASEHOLD_CRASH_WRITES";
/// For each of the first rounds, the number of writes after which the writer is killed. Later rounds use random
/// numbers.
const FIRST_KILL_POINTS: [usize; 3] = [1, 2, 10];
const ROUNDS: usize = 8;
const ROW_COUNT: u32 = 400;
/// Number of writes between flushes.
const WRITES_PER_FLUSH: usize = 10;

/// Entry point of the child process that is killed; not a test.
#[test]
#[ignore = "child process of other tests: cargo test -p leasehold-state-machine random_kill"]
fn write_rows_until_killed() {
    write_until_killed(|checkpoint, generation| {
        let rows = sample_rows(ROW_COUNT, generation as u32);
        if generation.is_multiple_of(WRITES_PER_FLUSH) {
            checkpoint.replace(rows).unwrap();
        } else {
            checkpoint.write(rows_to_changes(&rows)).unwrap();
        }
    });
}

/// Entry point of a child process that writes real states; not a test.
#[test]
#[ignore = "child process of another test: cargo test -p leasehold-state-machine random_kill"]
fn write_states_until_killed() {
    let mut log = TestLog::bootstrapped();
    write_until_killed(|checkpoint, generation| {
        apply_generation(&mut log, generation);
        checkpoint.write(log.state.take_changes()).unwrap();
        if generation.is_multiple_of(WRITES_PER_FLUSH) {
            checkpoint.flush().unwrap();
        }
    });
}

#[allow(clippy::print_stdout)]
fn write_until_killed(mut write: impl FnMut(&Checkpoint, usize)) {
    let Some(dir) = std::env::var_os(DIR_ENV_VAR) else { return };
    let writes_max = std::env::var(WRITES_ENV_VAR).map_or(usize::MAX, |writes| writes.parse().unwrap());
    let checkpoint = Checkpoint::open(Path::new(&dir)).unwrap();
    for generation in 1..=writes_max {
        write(&checkpoint, generation);
        println!("\nwritten");
    }
    std::process::exit(0);
}

#[test]
fn random_kill_never_leaves_partial_checkpoint() {
    let mut found = 0;
    for (path, written, context) in run_kill_rounds("write_rows_until_killed") {
        let checkpoint = match Checkpoint::open(&path) {
            Ok(checkpoint) => checkpoint,
            Err(error) => {
                assert!(error.is_discardable(), "{context}: {error}");
                continue;
            }
        };
        // An interrupted replacement is detected. Otherwise the rows are exactly one generation.
        if checkpoint.is_replacing() {
            assert!((written + 1).is_multiple_of(WRITES_PER_FLUSH), "{context}: nothing was being replaced");
            assert!(checkpoint.load().unwrap().is_none());
            continue;
        }
        let generation = generation_of(&checkpoint_rows(&checkpoint).unwrap(), &context);
        assert_generation_in_range(generation, written, &context);
        found += usize::from(generation > 0);
    }
    assert!(found > 0, "no round left a usable checkpoint");
}

#[test]
fn random_kill_recovers_only_previously_written_state() {
    let mut found = 0;
    for (path, written, context) in run_kill_rounds("write_states_until_killed") {
        let checkpoint = match Checkpoint::open(&path).and_then(|checkpoint| checkpoint.load()) {
            Ok(checkpoint) => checkpoint,
            Err(error) => {
                assert!(error.is_discardable(), "{context}: {error}");
                continue;
            }
        };
        let Some(mut state) = checkpoint else {
            assert_generation_in_range(0, written, &context);
            continue;
        };
        // Replay the same entries up to the checkpoint's last applied entry.
        let mut log = TestLog::bootstrapped();
        let mut generation = 0;
        while log.state.last_applied() < state.last_applied() {
            generation += 1;
            apply_generation(&mut log, generation);
        }
        assert_generation_in_range(generation, written, &context);
        assert_same_state(&mut state, &mut log.state);
        found += 1;
    }
    assert!(found > 0, "no round left a usable checkpoint");
}

/// Deterministic variant of the kill tests: the process exits as soon as its write returns.
#[test]
fn exit_after_write_loses_only_unflushed_writes() {
    let dir = tempfile::tempdir().unwrap();
    for writes in [1, WRITES_PER_FLUSH] {
        let path = dir.path().join(writes.to_string());
        let mut writer = WriterProcess::start("write_rows_until_killed", &path, Some(writes));
        assert_eq!(writer.wait_for_writes(usize::MAX), writes);
        assert!(writer.child.wait().unwrap().success());
        let checkpoint = Checkpoint::open(&path).unwrap();
        let generation = generation_of(&checkpoint_rows(&checkpoint).unwrap(), "the only round");
        assert_generation_in_range(generation, writes, "the only round");
        if generation == 0 {
            assert!(checkpoint.load().unwrap().is_none(), "no row, no state");
        }
        // The checkpoint is usable regardless of what survived.
        checkpoint.replace(sample_rows(ROW_COUNT, 99)).unwrap();
        assert_eq!(checkpoint_rows(&checkpoint).unwrap(), sample_rows(ROW_COUNT, 99));
    }
}

/// Starts and kills a writer in each round. Yields the directory, the number of completed writes, and context for
/// assertion messages.
fn run_kill_rounds(writer: &'static str) -> impl Iterator<Item = (PathBuf, usize, String)> {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = StdRng::seed_from_u64(7);
    (0..ROUNDS).map(move |round| {
        let path = dir.path().join(format!("round-{round}"));
        let mut writer = WriterProcess::start(writer, &path, None);
        let writes = FIRST_KILL_POINTS.get(round).copied().unwrap_or_else(|| rng.random_range(1..60));
        let seen = writer.wait_for_writes(writes);
        writer.child.kill().unwrap();
        writer.child.wait().unwrap();
        assert_eq!(seen, writes, "the writer exited early");
        let written = seen + writer.wait_for_writes(usize::MAX);
        (path, written, format!("round {round}, {written} written"))
    })
}

struct WriterProcess {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl WriterProcess {
    fn start(writer: &str, dir: &Path, writes_max: Option<usize>) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", &format!("storage::tests::crash::{writer}"), "--ignored", "--nocapture"])
            .env(DIR_ENV_VAR, dir)
            .envs(writes_max.map(|writes| (WRITES_ENV_VAR, writes.to_string())))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    /// Waits for `count` writes or for the process to exit, and returns the number of writes seen.
    fn wait_for_writes(&mut self, count: usize) -> usize {
        self.lines.by_ref().map(Result::unwrap).filter(|line| line == "written").take(count).count()
    }
}

impl Drop for WriterProcess {
    fn drop(&mut self) {
        // Do not leave the process running after a failed assertion.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Applies one checkpoint's worth of entries, which cause grants, waits and expiries.
fn apply_generation(log: &mut TestLog, generation: usize) {
    let generation = u32::try_from(generation).unwrap();
    for lock in 0..6 {
        log.acquire((generation * 5 + lock) % 16, 200 + u64::from(generation % 7) * 150);
    }
}

/// Returns the generation of the rows, or 0 if there are none. All rows must be from the same generation.
fn generation_of(rows: &RowMap, context: &str) -> usize {
    let Some(row) = rows.values().next() else { return 0 };
    let generation = std::str::from_utf8(row).unwrap().rsplit(' ').next().unwrap().parse().unwrap();
    assert!(*rows == sample_rows(ROW_COUNT, generation), "{context}: wrong rows for generation {generation}: {rows:?}");
    generation as usize
}

/// Asserts that the generation is between the last flush and the last write that was started.
fn assert_generation_in_range(generation: usize, written: usize, context: &str) {
    let flushed = written - written % WRITES_PER_FLUSH;
    assert!((flushed..=written + 1).contains(&generation), "{context}: found generation {generation}");
}
