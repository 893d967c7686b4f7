//! `leasehold chaos`: runs copies of the user's program on a local cluster, and injects faults while they hold locks.
//!
//! The nodes are ordinary `serve` processes. They log each grant with the port of its client, and every connection
//! of a copy passes through a proxy of this process, so it knows which copy holds a lock before that copy does.

mod aim;
mod chart;
mod check;
mod close_up;
mod cluster;
mod command_line;
mod events;
mod groups;
mod html;
mod inject;
mod network;
mod operator;
mod plan;
mod processes;
mod program;
mod report;
mod takeover;
mod timeline;
mod tls;
mod verdict;
mod warnings;
mod watchdog;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, try_join_all};
use leasehold_command_io::args::{OutputArgs, parse_nonzero_duration};
use leasehold_command_io::exit::{self, Exit, Failure};
use leasehold_command_io::output::is_plain_in_shell;
use leasehold_command_io::output::{Format, format_duration_ms, print_notice};
use leasehold_command_io::signals::{self, Signals};
use leasehold_command_io::user_file::{self, Access, StagedFile};
use leasehold_local_cluster::{LocalCluster, LocalSecret, NODES_MAX};
use leasehold_os as os;
use leasehold_platform::descriptors;
use leasehold_reaper::descendants::Descendants;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::aim::Budget;
pub use self::check::{CheckArgs, check};
pub use self::cluster::GRANT_LOG_TARGET;
use self::command_line::CommandLine;
use self::groups::Groups;
use self::inject::Injector;
use self::network::Network;
use self::operator::Operator;
use self::plan::{FAULTS, FaultSet};
use self::program::{Copy, Program, ensure_executable};
use self::report::Report;
use self::timeline::{Recorder, Timeline};
use self::tls::Encryption;
use self::verdict::{CheckResult, Run, count};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The copies have this long to take their first lock, or `--duration` if that is longer.
const FIRST_GRANT_WAIT_MIN: Duration = Duration::from_secs(30);
/// The run ends early once every copy has failed this often before any has taken a lock.
const FAILED_STARTS_MAX: usize = 3;
/// How long the log lines of the last releases may take.
const LOG_DELAY: Duration = Duration::from_millis(500);
const CHECK_LINES_MAX: usize = 50;

#[derive(Debug, clap::Args)]
pub struct ChaosArgs {
    /// Number of copies of CMD; one that exits is started again
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32))]
    copies: u8,
    /// How long the copies run after the first grant; the wait for that grant is limited to the same time, but at least 30s
    #[arg(long, default_value = "60s", value_name = "DUR", value_parser = parse_nonzero_duration)]
    duration: Duration,
    /// Fixes the order of the faults, their nodes and their moments within a hold (default: random)
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Faults to inject, comma-separated: holder, cluster, or the names below; or none
    #[arg(long, default_value = "all", value_name = "LIST", value_parser = FaultSet::parse)]
    faults: FaultSet,
    /// Shell command that checks your data once the copies have stopped; any exit code but 0 fails the run. Without it, no run passes
    #[arg(long, value_name = "LINE")]
    check: Option<String>,
    /// A lock or a group, as the report names it, that gets no faults and needs no takeovers; repeat it for several
    #[arg(long, value_name = "LOCKS")]
    exclude: Vec<String>,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=NODES_MAX))]
    nodes: u64,
    /// Encrypt the cluster with the secret in this file, which is created if it does not exist
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Config file for the nodes, as for `dev`
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// File to create or replace with the HTML timeline, or - for stdout (default: a new file chaos-SEED.html in the current directory)
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub fn help() -> String {
    let faults: Vec<_> = FAULTS.iter().map(|(_, name, description)| format!("  {name:<16}{description}")).collect();
    format!(
        "Faults:\n{}\n\nCMD gets LEASEHOLD_COPY (its number, from 1), LEASEHOLD_ENDPOINTS, LEASEHOLD_HTTP, \
         LEASEHOLD_REDIS_URL, LEASEHOLD_REDIS_SENTINELS, DAPR_GRPC_ENDPOINT and DAPR_HTTP_ENDPOINT. With a secret, it \
         also gets LEASEHOLD_SECRET_FILE and LEASEHOLD_TLS_CA. Other LEASEHOLD_ variables are removed.\n\nExit code: 0 passed; 1 failed; 2 inconclusive, because there was no --check, no lock was taken, or one had too few \
         takeovers of a working holder.",
        faults.join("\n")
    )
}

/// Checks the user's config file, which needs server code, and returns the one for the nodes.
pub type LoadConfig = fn(Option<&Path>) -> Result<String, Failure>;

pub fn run(args: ChaosArgs, load_config: LoadConfig) -> LocalBoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(run_command(args, load_config))
}

async fn run_command(args: ChaosArgs, load_config: LoadConfig) -> Result<Exit, Failure> {
    if args.output.output == Format::Json {
        exit::enable_json_errors();
    }
    let config = args.validate(load_config)?;
    let mut signals = Signals::for_termination()?;
    descriptors::raise_limit();
    // If this fails, a reaper that is killed below may leave orphans, which their parent-death signal then ends.
    os::become_subreaper();
    let (interrupt, mut first_signal) = (CancellationToken::new(), None);
    let handle_signals = async {
        first_signal = Some(signals.next().await);
        print_notice("leasehold: stopping early; interrupt again to exit immediately");
        interrupt.cancel();
        signals.next().await
    };
    let result = tokio::select! {
        result = Box::pin(run_experiment(&args, &config, &interrupt)) => result,
        _ = handle_signals => Ok(Exit::Ok),
    };
    let _are_all_gone =
        tokio::time::timeout(signals::CLEANUP_TIMEOUT, Descendants::new(None).kill_and_reap_all()).await;
    result.map(|exit| first_signal.map_or(exit, signals::terminate_with_signal))
}

impl ChaosArgs {
    /// Finds the mistakes that would otherwise show only at the end. Returns the nodes' config file.
    fn validate(&self, load_config: LoadConfig) -> Result<String, Failure> {
        ensure_executable(&self.command[0])?;
        let check_program = self.check.as_ref().map(|check| check.split_whitespace().next().unwrap_or_default());
        match check_program {
            Some("") => return Err(Failure::usage("--check: the command is empty, and would always succeed")),
            // Any other first word may mean something to the shell.
            Some(path) if path.contains('/') && path.chars().all(is_plain_in_shell) && !path.contains('=') => {
                ensure_executable(path.as_ref())
                    .map_err(|failure| Failure::usage(format!("--check: {}", failure.message)))?;
            }
            _ => {}
        }
        user_file::check("--report", self.report.as_deref())?;
        load_config(self.config.as_deref())
    }
}

async fn run_experiment(args: &ChaosArgs, config: &str, interrupt: &CancellationToken) -> Result<Exit, Failure> {
    let failed = |error: io::Error| Failure::internal(format!("cannot run the experiment: {error}"));
    let seed = args.seed.unwrap_or_else(|| rand::random_range(1..1_000_000));
    let duration = format_duration_ms(args.duration.as_millis() as u64);
    let copies = if args.copies == 1 { "1 copy".to_owned() } else { format!("{} copies", args.copies) };
    print_notice(&format!("Starting {} nodes, then {copies} for {duration}, with seed {seed}", args.nodes));
    let (mut network, recorder) =
        (Network::default(), Recorder::new(args.copies.into(), Groups::excluding(args.exclude.clone())));
    let (mut cluster, encryption) = cluster::launch(args, config, &network, &recorder).await?;
    let (secret, dialer) = (encryption.as_ref().map(|tls| &tls.secret), Encryption::dialer(encryption.as_ref()));
    let mut copies = Vec::new();
    for number in 1..=args.copies.into() {
        let processes = watch::Sender::default();
        let addresses = network
            .add_copy(number, processes.subscribe(), &cluster.addresses(), encryption.as_ref())
            .map_err(failed)?;
        let mut program = Program::new(args.command.clone(), &addresses.nodes, &addresses.load_balancer, secret);
        program.variables.push(("LEASEHOLD_COPY", number.to_string()));
        copies.push(Copy { number, program, processes });
    }

    if interrupt.is_cancelled() {
        return Ok(Exit::Ok);
    }
    recorder.start_clock();
    let stop = CancellationToken::new();
    let operator = &Operator::new(cluster.endpoints(), dialer.clone());
    let run_copies =
        async { try_join_all(copies.iter().map(|copy| copy.keep_running(&recorder, &stop))).await.map_err(failed) };
    let run_faults = async {
        let first_grant = wait_for_first_grant(&recorder, args.duration.max(FIRST_GRANT_WAIT_MIN));
        if let Some(start) = interrupt.run_until_cancelled(first_grant).await.flatten() {
            recorder.print_progress("a copy has taken the first lock");
            let budget = Budget { faults: &args.faults, start, duration: args.duration };
            let injector = Injector {
                cluster: &mut cluster,
                dialer: &dialer,
                network: &network,
                copies: &copies,
                recorder: &recorder,
                operator,
                budget,
            };
            inject_faults(injector, seed, interrupt).await?;
        }
        recorder.print_progress("stopping the copies");
        recorder.update(|timeline, _| timeline.is_stopping = true);
        stop.cancel();
        Ok(recorder.now())
    };
    let (_, stopped) = tokio::try_join!(run_copies, run_faults)?;
    let all_ended = |timeline: &Timeline| timeline.open.is_empty().then_some(());
    let _is_lock_left_held = timeout(LOG_DELAY, recorder.wait_for(all_ended)).await;

    let mut check = None;
    if let Some(line) = args.check.as_ref().filter(|_| recorder.read(|timeline| timeline.locks_taken > 0)) {
        recorder.print_progress("running the check");
        check = Some(run_check(line, &cluster, secret).await.map_err(failed)?);
    }
    drop(cluster);
    recorder.read(|timeline| {
        let run = Run { timeline, faults: &args.faults, stopped, check };
        let report =
            Report { run: &run, verdict: run.judge(), nodes: args.nodes, seed, command: CommandLine::current(seed) };
        let path = write_report(args.report.as_deref(), seed, &html::render(&report));
        let path = path.inspect_err(|error| {
            print_notice(&format!("leasehold: cannot write the timeline (set --report): {error}"))
        });
        match args.output.output {
            Format::Table => report.print_text(path.ok().as_deref()),
            Format::Json => report.print_json(path.ok().as_deref())?,
        }
        Ok(report.verdict.outcome.exit())
    })
}

/// Returns the time of the first grant, unless the program keeps failing or `limit` passes.
async fn wait_for_first_grant(recorder: &Recorder, limit: Duration) -> Option<Duration> {
    tokio::select! {
        biased;
        time = recorder.wait_for(|timeline| timeline.first_grant) => Some(time),
        () = recorder.wait_for(|timeline| cannot_start(timeline).then_some(())) => None,
        () = sleep(limit) => None,
        never = print_totals(recorder) => match never {},
    }
}

async fn print_totals(recorder: &Recorder) -> Infallible {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let (locks, takeovers) = recorder
            .read(|timeline| (timeline.locks_taken, timeline.groups.iter().map(|(_, group)| group.takeovers).sum()));
        recorder.print_progress(&format!("{} taken, {}", count(locks, "lock"), count(takeovers, "takeover")));
    }
}

/// Follows the plan until the run's time is up, and leaves everything healed.
async fn inject_faults(mut injector: Injector<'_>, seed: u64, interrupt: &CancellationToken) -> Result<(), Failure> {
    let (recorder, operator, budget) = (injector.recorder, injector.operator, injector.budget);
    let follow_plan = async {
        injector.follow_plan(seed).await?;
        std::future::pending().await
    };
    let result = tokio::select! {
        biased;
        () = sleep(budget.duration) => Ok(()),
        () = interrupt.cancelled() => Ok(()),
        result = follow_plan => result,
        never = print_totals(recorder) => match never {},
        never = watchdog::run(recorder, operator, budget) => match never {},
    };
    result.and(injector.heal().await)
}

/// Returns whether every copy keeps failing.
fn cannot_start(timeline: &Timeline) -> bool {
    timeline.copy_records().all(|(_, copy)| {
        let failures = copy.executions.iter().filter(|execution| execution.exit.is_some_and(|(_, code)| code != 0));
        failures.count() >= FAILED_STARTS_MAX
    })
}

async fn run_check(line: &str, cluster: &LocalCluster, secret: Option<&LocalSecret>) -> io::Result<CheckResult> {
    let (addresses, mut output) = (cluster.addresses(), VecDeque::new());
    let program = Program::new(["sh", "-c", line].map(Into::into).into(), &addresses, &addresses[0], secret);
    let keep_last = |line| {
        output.push_back(line);
        output.drain(..output.len().saturating_sub(CHECK_LINES_MAX));
        true
    };
    let exit_code = program.run(drop, keep_last).await?;
    Ok(CheckResult { exit_code, output: output.into() })
}

/// Writes the page to `path`, or else to a new file in the current or the temporary directory. Returns the absolute path.
fn write_report(path: Option<&Path>, seed: u64, page: &str) -> io::Result<PathBuf> {
    let write_new = |dir: &Path| {
        let (mut path, mut number) = (dir.join(format!("chaos-{seed}.html")), 1);
        loop {
            match File::create_new(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
                file => return file?.write_all(page.as_bytes()).map(|()| path),
            }
            path.set_file_name(format!("chaos-{seed}-{number}.html"));
        }
    };
    let written = match path {
        Some(path) => StagedFile::new(path, page.as_bytes(), Access::Umask)?.commit().map(|()| path.to_owned())?,
        None => write_new(Path::new(".")).or_else(|_| write_new(&std::env::temp_dir()))?,
    };
    if user_file::is_stdout(&written) { Ok(written) } else { std::path::absolute(written) }
}
