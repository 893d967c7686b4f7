//! `cluster.sh check`: runs clients against the script's cluster while the user's command injects faults, and judges
//! their history with the checker that the tests use.

mod exits;
mod faults;
mod json;
mod operations;
mod page;
mod pauses;
mod report;
mod resume;
mod run;
mod verdict;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use leasehold_checker::clock::Moment;
use leasehold_checker::history::{History, Recorder};
use leasehold_checker::workload::{POOL_TTL, Probes, Workload, WorkloadOptions};
use leasehold_client::{ClientOptions, cluster_status};
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{self, Exit, Failure};
use leasehold_command_io::output::{Format, print_notice};
use leasehold_command_io::signals::{self, Signals};
use leasehold_local_cluster::{ClusterDir, JournalEntry};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::exits::ExitWatcher;
use self::run::Run;
use self::verdict::Verdict;
use crate::program::ensure_executable;
use crate::verdict::{Outcome, seconds};
use crate::write_report;

/// The file in the cluster's directory in which `failed` of the scenario library leaves its message.
const FAILED_EXPECTATION_FILE: &str = "failed";

#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// The program that injects the faults, and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

/// The files that a run has written.
struct Files {
    timeline: Option<PathBuf>,
    history: Option<PathBuf>,
}

pub fn check(args: CheckArgs) -> LocalBoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(async move {
        if args.output.output == Format::Json {
            exit::enable_json_errors();
        }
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
            result = Box::pin(run_and_judge(&cluster, &args, &interrupt)) => result,
        };
        result.map_err(inconclusive).map(|exit| first_signal.map_or(exit, signals::terminate_with_signal))
    })
}

/// Gives an error the exit code of a run without a verdict. The other verbs fail with 1, which here means a violation.
fn inconclusive(failure: Failure) -> Failure {
    Failure::new(Outcome::Inconclusive.exit(), failure.message)
}

async fn run_and_judge(cluster: &ClusterDir, args: &CheckArgs, interrupt: &CancellationToken) -> Result<Exit, Failure> {
    let id = rand::random_range(100_000..1_000_000);
    let run = run_scenario(cluster, args, id, interrupt).await?;
    let verdict = Verdict::of(&run);
    let if_written = |name: &str, path: io::Result<PathBuf>| {
        path.inspect_err(|error| print_notice(&format!("leasehold: cannot write the {name}: {error}"))).ok()
    };
    let timeline = if_written("timeline", write_report(None, id, &page::render(&run, &verdict)));
    let history = (verdict.outcome == Outcome::Failed).then(|| {
        let path = cluster.path().join(format!("history-{id}.jsonl"));
        File::create(&path).and_then(|file| run.history.write(BufWriter::new(file))).map(|()| path)
    });
    let files = Files { timeline, history: history.and_then(|path| if_written("history", path)) };
    match args.output.output {
        Format::Table => report::print(&run, &verdict, &files),
        Format::Json => json::print(&run, &verdict, &files)?,
    }
    Ok(verdict.outcome.exit())
}

async fn run_scenario(
    cluster: &ClusterDir,
    args: &CheckArgs,
    id: u64,
    interrupt: &CancellationToken,
) -> Result<Run, Failure> {
    let mut exits = ExitWatcher::new(cluster).await?;
    let (base, start) = (cluster.client_options()?, Moment::now());
    let cannot_start = |error| {
        Failure::internal(format!(
            "the cluster must grant locks before the scenario begins (see cluster.sh status): {error}"
        ))
    };
    let ttls = allowed_ttls(&base).await.map_err(|error| cannot_start(error.into()))?;
    let level = cluster_status(&base).await.map_err(|error| cannot_start(error.into()))?.level;
    // A lock that the history does not account for would look like a violation, so no earlier run and no other program
    // may have used these names.
    let (scope, http_endpoints) =
        (format!("check-{id}/"), cluster.addresses().into_iter().map(|node| node.http).collect());
    let options =
        WorkloadOptions { scope, http_endpoints, level, pool_ttl: Some(POOL_TTL), ..WorkloadOptions::new(id) };
    let options = options.with_ttls_in(&ttls);
    let probes = Probes::start(&base, &options.scope, &ttls).await.map_err(cannot_start)?;
    let mut workload = Workload::start_with(&base, &options, &Recorder::new()).await.map_err(cannot_start)?;

    let scenario = async {
        let mut run = run_faults(cluster, args, start, interrupt).await?;
        print_notice("Ending all faults, and waiting for every node to serve");
        let stop_load = async {
            sleep(resume::LOAD_DURATION_MAX).await;
            workload.stop();
            probes.stop_visits();
            std::future::pending().await
        };
        (run.nodes, run.launch_error) = tokio::select! {
            resumed = resume::resume(cluster, &base, &probes) => resumed,
            never = stop_load => never,
        };
        Ok::<_, Failure>(Run { ended: start.elapsed(), held_token: probes.held_token(), ..run })
    };
    let run = tokio::select! {
        run = Box::pin(scenario) => run,
        never = Box::pin(exits.watch(&base)) => never,
    };
    if run.is_err() {
        // This removes the workload's stored limits.
        workload.finish().await;
    }
    let mut run = run?;
    let observations = probes.observations(start);
    run.leaders = run::leaders(&observations);
    run.write_waits = observations.into_iter().map(|node| node.write_waits).collect();

    let (history, probe_calls): (History, _) = tokio::join!(workload.finish(), probes.finish());
    run.history = history;
    run.history.records.extend(probe_calls);
    run.history.count_time_from(start);
    run.faults = faults::from_journal(&journal(cluster, start)?, run.faults_ended);
    run.exits = exits.finish(start, &run.faults, &run.nodes).await?;
    Ok(run)
}

/// Runs the user's command, and then keeps its faults until the cluster has had to react to them. Otherwise a fault in
/// the command's last line would end before any client has met it.
async fn run_faults(
    cluster: &ClusterDir,
    args: &CheckArgs,
    start: Moment,
    interrupt: &CancellationToken,
) -> Result<Run, Failure> {
    let expectation_file = cluster.path().join(FAILED_EXPECTATION_FILE);
    let _is_absent = fs::remove_file(&expectation_file);
    let command_started = start.elapsed();
    let status = run_command(cluster, args, interrupt).await?;
    let command = command_started..start.elapsed();
    let failed_expectation = fs::read_to_string(&expectation_file).ok().map(|message| message.trim_end().to_owned());
    let faults = faults::from_journal(&journal(cluster, start)?, command.end);
    let rest = faults::reaction_deadline(&faults, command.end).and_then(|deadline| deadline.checked_sub(command.end));
    // After a failed command, the run cannot pass anyway.
    if let Some(rest) = rest.filter(|_| status.success()) {
        print_notice(&format!("Keeping the faults for {}, so that the cluster has to react", seconds(rest)));
        interrupt.run_until_cancelled(sleep(rest)).await;
    }
    Ok(Run { status, failed_expectation, command, faults_ended: start.elapsed(), ..Run::default() })
}

/// Returns the entries of the journal, each with its time in the run.
fn journal(cluster: &ClusterDir, start: Moment) -> Result<Vec<(Duration, JournalEntry)>, Failure> {
    Ok(cluster.journal()?.into_iter().map(|entry| (run::from_wall_clock(entry.at, start), entry)).collect())
}

/// Runs the user's command. It gets no reaper, because the nodes that it starts must outlive it.
async fn run_command(
    cluster: &ClusterDir,
    args: &CheckArgs,
    interrupt: &CancellationToken,
) -> Result<ExitStatus, Failure> {
    let command = &args.command;
    let failed = |error| Failure::usage(format!("cannot run {:?}: {error}", command[0]));
    let mut child = tokio::process::Command::new(&command[0]);
    child.args(&command[1..]).envs(cluster.client_variables()).kill_on_drop(true);
    if args.output.output == Format::Json {
        // Only the verdict may go to stdout.
        child.stdout(io::stderr());
    }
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
