//! Storage tests: nodes that are killed while writing, nodes that restart far behind the leader, and corrupt files.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions};
use leasehold_system_tests::{TestRun, acquire_cluster_permit, test_seed};
use leasehold_testkit::checker::Invariant::{C1, C2, C4, C6, C7, C11};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

/// Sets the soft limit on open files for a process and returns the previous limit.
fn set_open_file_limit(process: Option<Pid>, files: Option<u64>) -> Result<Option<u64>> {
    let maximum = prlimit(process, Resource::Nofile, getrlimit(Resource::Nofile))?.maximum;
    Ok(prlimit(process, Resource::Nofile, Rlimit { current: files, maximum })?.current)
}

fn options_with_tuning(lines: &[&str]) -> ClusterOptions {
    ClusterOptions { tuning: lines.iter().map(ToString::to_string).collect(), ..ClusterOptions::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invariants_hold_when_killed_during_snapshot_or_checkpoint() -> Result<()> {
    let tuning = ["snapshot-entries = 20", "keep-entries = 10000000", "checkpoint-interval = \"10ms\""];
    let name = "invariants_hold_when_killed_during_snapshot_or_checkpoint";
    let mut run = TestRun::start_with("files", name, options_with_tuning(&tuning)).await?;
    let mut rng = StdRng::seed_from_u64(run.seed());
    // Each node restarts twice, and so purges its log. The checker then needs the archive to find a lost write (C6).
    let mut victims = run.cluster.ids().repeat(2);
    victims.shuffle(&mut rng);
    for victim in victims {
        let fault = run.begin_fault("kill -9", Some(victim));
        let before = file_sizes(&run.cluster.node(victim).data_dir().join("snapshots"));
        let is_writing =
            || async { (file_sizes(&run.cluster.node(victim).data_dir().join("snapshots")) != before).then_some(()) };
        eventually(CLUSTER_TIMEOUT, "a snapshot is being written", is_writing).await?;
        run.cluster.node_mut(victim).kill()?;
        run.cluster.wait_for_leader().await?;
        run.cluster.node_mut(victim).start()?;
        run.cluster.wait_until_all_applied().await?;
        run.end_fault(fault);
    }
    run.finish(&[C1, C2, C4, C6, C7, C11]).await
}

/// If a run ends right after a snapshot, the logs contain no entries for the checker to replay. That normally happens
/// in one run in a hundred; with these settings it happens in two runs out of three.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checker_has_entries_to_replay_when_snapshot_covers_whole_log() -> Result<()> {
    let name = "checker_has_entries_to_replay_when_snapshot_covers_whole_log";
    let run =
        TestRun::start_with("files", name, options_with_tuning(&["snapshot-entries = 3", "keep-entries = 0"])).await?;
    run.finish(&[C1, C11]).await
}

/// openraft stops a node whose snapshot build fails, so the build must wait for a free file descriptor instead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_out_of_file_descriptors_survives_and_snapshots_later() -> Result<()> {
    let tuning = ["snapshot-entries = 40", "keep-entries = 10000000"];
    let name = "node_out_of_file_descriptors_survives_and_snapshots_later";
    let mut run = TestRun::start_with("files", name, options_with_tuning(&tuning)).await?;
    let leader = run.cluster.wait_for_leader().await?;
    let victim = run.cluster.ids().into_iter().find(|id| *id != leader).unwrap_or(leader);
    let fault = run.begin_fault("no file descriptors for a follower", Some(victim));
    let process = run.cluster.node(victim).pid().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    let before = set_open_file_limit(process, Some(3))?;
    let is_waiting =
        || async { run.cluster.node(victim).log_text().contains("is waiting for a free file").then_some(()) };
    eventually(CLUSTER_TIMEOUT, "a snapshot waits for a file descriptor", is_waiting).await?;
    set_open_file_limit(process, before)?;
    let has_written = || async {
        let text = run.cluster.node(victim).log_text();
        text.rsplit("is waiting for a free file")
            .next()
            .is_some_and(|after| after.contains("wrote a snapshot"))
            .then_some(())
    };
    eventually(CLUSTER_TIMEOUT, "the snapshot is written", has_written).await?;
    ensure!(run.cluster.node_mut(victim).poll_exit().is_none(), "the node exited");
    run.end_fault(fault);
    run.finish(&[C1, C2, C4, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_node_catches_up_from_snapshot() -> Result<()> {
    let tuning = ["snapshot-entries = 30", "keep-entries = 5"];
    let name = "lagging_node_catches_up_from_snapshot";
    let mut run = TestRun::start_with("files", name, options_with_tuning(&tuning)).await?;
    let leader = run.cluster.wait_for_leader().await?;
    let victim = run.cluster.ids().into_iter().find(|id| *id != leader).unwrap_or(leader);
    let fault = run.begin_fault("kill -9 of a follower", Some(victim));
    run.cluster.node_mut(victim).kill()?;
    let applied_at_kill = run.cluster.applied_index(leader).await.unwrap_or(0);
    let is_far_ahead = || async { (run.cluster.applied_index(leader).await? > applied_at_kill + 150).then_some(()) };
    eventually(CLUSTER_TIMEOUT, "the log is purged past the dead node", is_far_ahead).await?;
    run.cluster.node_mut(victim).start()?;
    run.cluster.wait_until_all_applied().await?;
    run.end_fault(fault);
    run.finish(&[C1, C2, C4, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_file_stops_node_with_its_path_in_error() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("corrupt_file_stops_node_with_its_path_in_error");
    let mut cluster = Cluster::start(options_with_tuning(&["snapshot-entries = 20", "keep-entries = 5"])).await?;
    let client = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    let victim = 2;
    let data = cluster.node(victim).data_dir().to_owned();
    let mut rounds = 0;
    // Write until the log has been purged, because a node with a complete log can start without its snapshot. openraft
    // purges 256 entries at a time.
    while latest_snapshot_index(&data.join("snapshots")) < 400 {
        rounds += 1;
        ensure!(rounds < 2_000, "log not compacted after {rounds} grants");
        client.lock("a").acquire().await?.release().await?;
    }
    cluster.node_mut(victim).terminate()?;
    let backup = data.with_extension("aside");
    copy_dir(&data, &backup)?;

    let snapshot = largest_file(&data.join("snapshots")).context("no snapshot file")?;
    let log = largest_file(&data.join("log")).context("no log file")?;
    let identity = fs::read_dir(&data)?
        .filter_map(Result::ok)
        .find(|file| file.file_name().to_string_lossy().contains("identity"))
        .context("no identity file")?
        .path();
    for (what, file, position) in [
        ("a bit of the snapshot", &snapshot, BytePosition::Middle),
        ("the version of the snapshot", &snapshot, BytePosition::FormatVersion),
        ("a bit of the log", &log, BytePosition::Middle),
        ("a bit of the identity", &identity, BytePosition::Middle),
    ] {
        corrupt_byte(file, position)?;
        // Remove the checkpoint to force the node to load the snapshot.
        fs::remove_dir_all(data.join("checkpoint"))?;
        let log_offset = cluster.node(victim).log_text().len();
        cluster.node_mut(victim).start()?;
        let mut exit_status = None;
        let start = leasehold_testkit::clock::Moment::now();
        while exit_status.is_none() && start.elapsed() < CLUSTER_TIMEOUT {
            client.lock("a").acquire().await?.release().await?;
            exit_status = cluster.node_mut(victim).poll_exit();
        }
        let log_text = cluster.node(victim).log_text()[log_offset..].to_owned();
        let status = exit_status.with_context(|| format!("{what} was flipped, and the node runs:\n{log_text}"))?;
        ensure!(!status.success(), "{what} was corrupted, but the node exited with {status}:\n{log_text}");
        let dir = file.strip_prefix(&data)?.components().next().context("not in the data directory")?;
        let expected_path = data.join(dir);
        ensure!(
            log_text.contains(&*expected_path.to_string_lossy()),
            "{what}: the message does not name {}:\n{log_text}",
            expected_path.display()
        );
        fs::remove_dir_all(&data)?;
        copy_dir(&backup, &data)?;
    }
    // With its original files restored, the node starts.
    cluster.node_mut(victim).start()?;
    cluster.wait_until_all_applied().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_checkpoint_is_rebuilt() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("corrupt_checkpoint_is_rebuilt");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let client = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    for _ in 0..30 {
        client.lock("a").acquire().await?.release().await?;
    }
    let kept = client.lock("kept").acquire().await?;
    let victim = 1;
    cluster.node_mut(victim).terminate()?;
    let checkpoint = cluster.node(victim).data_dir().join("checkpoint");
    for file in all_files(&checkpoint) {
        fs::write(&file, b"this is no database, this is garbage of a length that looks like something")?;
    }
    cluster.node_mut(victim).start()?;
    cluster.wait_until_all_applied().await?;
    let is_logged = || async {
        cluster.node(victim).log_text().contains("rebuilding it from the snapshot and the log").then_some(())
    };
    eventually(CLUSTER_TIMEOUT, "the node logs the rebuild", is_logged).await?;
    let direct_client = Client::connect(ClientOptions::new([cluster.node(victim).client_address()])).await?;
    let holders = direct_client.get("kept").await?.holders;
    ensure!(
        holders.len() == 1 && holders[0].token == kept.token().0,
        "expected {holders:?} to have token {}",
        kept.token()
    );
    kept.release().await?;
    Ok(())
}

#[derive(Clone, Copy)]
enum BytePosition {
    Middle,
    /// The version byte, which follows the eight-byte magic.
    FormatVersion,
}

fn corrupt_byte(file: &Path, position: BytePosition) -> Result<()> {
    let mut bytes = fs::read(file)?;
    let offset = match position {
        BytePosition::Middle => bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2,
        BytePosition::FormatVersion => 8,
    };
    let byte = bytes.get_mut(offset).with_context(|| format!("{} is too short", file.display()))?;
    *byte ^= 0x55;
    Ok(fs::write(file, bytes)?)
}

/// Returns the path and size of every file under `dir`.
fn file_sizes(dir: &Path) -> Vec<(PathBuf, u64)> {
    all_files(dir).into_iter().map(|file| (file.clone(), fs::metadata(&file).map_or(0, |meta| meta.len()))).collect()
}

fn all_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().filter_map(Result::ok) {
        let path = entry.path();
        if path.is_dir() { files.extend(all_files(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

/// Returns the largest file under `dir`, which is the most likely to be hit by corruption.
fn largest_file(dir: &Path) -> Option<PathBuf> {
    file_sizes(dir).into_iter().max_by_key(|(_, bytes)| *bytes).map(|(file, _)| file)
}

/// Returns the last log index of the newest snapshot in `dir`, parsed from its file name. Skips partial snapshots,
/// whose names contain other numbers.
fn latest_snapshot_index(dir: &Path) -> u64 {
    let is_complete = |file: &&PathBuf| file.extension().is_some_and(|extension| extension == "snap");
    let index = |file: &PathBuf| file.file_stem()?.to_str()?.split('-').nth(1)?.parse().ok();
    all_files(dir).iter().filter(is_complete).filter_map(index).max().unwrap_or(0)
}

fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    for file in all_files(from) {
        let target = to.join(file.strip_prefix(from)?);
        fs::create_dir_all(target.parent().context("no parent directory")?)?;
        fs::copy(&file, &target)?;
    }
    Ok(())
}
