//! `cluster.sh check`: runs clients against the script's cluster while the user's command injects faults, and judges
//! their history with the checker that the tests use.

mod faults;
mod page;
mod report;
mod resume;
mod verdict;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::ops::RangeInclusive;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use leasehold_checker::clock::Moment;
use leasehold_checker::history::{History, Recorder};
use leasehold_checker::workload::{Probes, Workload, WorkloadOptions};
use leasehold_client::ClientOptions;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use leasehold_command_io::signals::{self, Signals};
use leasehold_local_cluster::ClusterDir;
use rustix::process::{Pid, Signal, kill_process};
use tokio_util::sync::CancellationToken;

use self::verdict::{Run, Verdict};
use crate::program::ensure_executable;
use crate::verdict::Outcome;
use crate::write_report;

/// The file in the cluster's directory in which `failed` of the scenario library leaves its message.
const FAILED_EXPECTATION_FILE: &str = "failed";

#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    /// The program that injects the faults, and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub fn check(args: CheckArgs) -> LocalBoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(async move {
        ensure_executable(&args.command[0])?;
        let cluster = ClusterDir::from_env().map_err(inconclusive)?;
        let mut signals = Signals::for_termination()?;
        let (interrupt, mut first_signal) = (CancellationToken::new(), None);
        let handle_signals = async {
            first_signal = Some(signals.next().await);
            print_notice("leasehold: stopping early; interrupt again to exit immediately");
            interrupt.cancel();
            signals.next().await
        };
        let result = tokio::select! {
            biased;
            _ = handle_signals => Ok(Exit::Ok),
            result = Box::pin(run_and_judge(&cluster, &args.command, &interrupt)) => result,
        };
        result.map_err(inconclusive).map(|exit| first_signal.map_or(exit, signals::terminate_with_signal))
    })
}

/// Gives an error the exit code of a run without a verdict. The other verbs fail with 1, which here means a violation.
fn inconclusive(failure: Failure) -> Failure {
    Failure::new(Outcome::Inconclusive.exit(), failure.message)
}

async fn run_and_judge(
    cluster: &ClusterDir,
    command: &[OsString],
    interrupt: &CancellationToken,
) -> Result<Exit, Failure> {
    let id = rand::random_range(100_000..1_000_000);
    let run = run_scenario(cluster, command, id, interrupt).await?;
    let verdict = Verdict::of(&run);
    let timeline = write_report(None, id, &page::render(&run, &verdict));
    let mut files = vec![("Timeline", timeline)];
    if verdict.outcome == Outcome::Failed {
        let path = cluster.path().join(format!("history-{id}.jsonl"));
        let written = File::create(&path).and_then(|file| run.history.write(BufWriter::new(file)));
        files.push(("All operations", written.map(|()| path)));
    }
    report::print(&run, &verdict, &files);
    Ok(verdict.outcome.exit())
}

async fn run_scenario(
    cluster: &ClusterDir,
    command: &[OsString],
    id: u64,
    interrupt: &CancellationToken,
) -> Result<Run, Failure> {
    let (base, start) = (cluster.client_options()?, Moment::now());
    let cannot_start = |error| {
        Failure::internal(format!(
            "the cluster must grant locks before the scenario begins (see cluster.sh status): {error}"
        ))
    };
    let ttls = allowed_ttls(&base).await.map_err(|error| cannot_start(error.into()))?;
    // A lock that the history does not account for would look like a violation, so no earlier run and no other program
    // may have used these names.
    let options = WorkloadOptions { scope: format!("check-{id}/"), ..WorkloadOptions::new(id) }.with_ttls_in(&ttls);
    let probes = Probes::start(&base, &options.scope, &ttls).await.map_err(cannot_start)?;
    let mut workload = Workload::start_with(&base, &options, &Recorder::new()).await.map_err(cannot_start)?;

    let expectation_file = cluster.path().join(FAILED_EXPECTATION_FILE);
    let _is_absent = fs::remove_file(&expectation_file);
    let command_started = start.elapsed();
    let status = run_command(cluster, command, interrupt).await?;
    let command_ended = start.elapsed();
    let failed_expectation = fs::read_to_string(&expectation_file).ok().map(|message| message.trim_end().to_owned());
    print_notice("Ending all faults, and waiting for every node to serve");
    let (nodes, launch_error) = resume::resume(cluster, &base, &probes).await;
    let ended = start.elapsed();

    let held_token = probes.held_token();
    let (mut history, probe_calls): (History, _) = tokio::join!(workload.finish(), probes.finish());
    history.records.extend(probe_calls);
    history.count_time_from(start);
    // The journal has wall-clock times. They only place the faults on the timeline, and play no part in the verdict.
    let journal = cluster.journal()?;
    let times = journal.iter().map(|entry| start.elapsed().saturating_sub(entry.at.elapsed().unwrap_or_default()));
    let faults = faults::from_journal(times.zip(&journal), command_ended);
    let command = command_started..command_ended;
    Ok(Run { history, faults, held_token, status, failed_expectation, command, ended, nodes, launch_error })
}

/// Runs the user's command. It gets no reaper, because the nodes that it starts must outlive it.
async fn run_command(
    cluster: &ClusterDir,
    command: &[OsString],
    interrupt: &CancellationToken,
) -> Result<ExitStatus, Failure> {
    let failed = |error| Failure::usage(format!("cannot run {:?}: {error}", command[0]));
    let mut child = tokio::process::Command::new(&command[0]);
    child.args(&command[1..]).envs(cluster.client_variables()).kill_on_drop(true);
    let mut child = child.spawn().map_err(|error| match error.kind() {
        // The file itself has been found.
        io::ErrorKind::NotFound => Failure::usage(format!(
            "cannot run {:?}: its #! line names no program, or has a Windows line end",
            command[0]
        )),
        _ => failed(error),
    })?;
    if interrupt.run_until_cancelled(child.wait()).await.is_none()
        && let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()))
    {
        let _has_exited = kill_process(pid, Signal::TERM);
    }
    child.wait().await.map_err(failed)
}

/// Returns the TTLs that the cluster accepts.
async fn allowed_ttls(options: &ClientOptions) -> Result<RangeInclusive<Duration>, leasehold_client::Error> {
    let limits = leasehold_client::limits(options, Some("default")).await?.limits;
    let find = |name| limits.iter().find(|limit| limit.name == name).map(|limit| Duration::from_millis(limit.value));
    Ok(find("ttl_ms_min").unwrap_or_default()..=find("ttl_ms_max").unwrap_or(Duration::MAX))
}
