//! Command-line arguments of `sim`.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use leasehold_simulation::{Backlog, PersistentFault, Question, SimFault, SimOptions};
use leasehold_state_machine::LEVEL_MAX;
use serde::de::DeserializeOwned;

/// Printed for `--help`, and when the arguments are invalid.
pub(super) const USAGE: &str =
    "usage: sim [--seeds N] [--steps M] [--seed FIRST] [--voters N] [--clients K] [--clock-ppm N] [--lying-disks] [--fixed-members] [--level L] [--round-trip MS] [--websocket] [--mutex BOOL] [--pools BOOL] [--without FAULTS] [--only FAULT] [--persistent FAULT:ROLE] [--backlog KIND] [--rounds N] [--ask QUESTION] [--plain-raft] [--once] [--stop-at-first] [--require-coverage] [--jobs J] [--json FILE] [--trace FILE]
  --seeds N     how many seeds, each run twice and compared (1)
  --steps M     simulated milliseconds with faults, healing not counted (10000)
  --seed FIRST  the first seed (drawn from the clock)
  --voters N    1, 3 or 5 (of 13 consecutive seeds, one has 1 and five have 5)
  --clients K   concurrent clients (6)
  --clock-ppm N clocks run up to so much fast or slow (500; above half of drift-max, 1000, leases may end early)
  --lying-disks syncs are reported and not done (what was acknowledged may be lost)
  --fixed-members  no node joins, leaves or loses its data, and no leadership is transferred
  --level L     the format level of the cluster (drawn from the seed), at least 8
  --round-trip MS  between sites; 0 is a single site (drawn from the seed: up to 300 in a third of the seeds)
  --websocket   every seed has clients on /v1/connect instead of Redis, Dapr and watches (default: even seeds without access tokens)
  --mutex BOOL  whether clients call Lock, Renew and Unlock; true rules out access tokens (3 of 7 seeds without access tokens)
  --pools BOOL  whether a client changes stored limits, sets priorities and cancels waits (4 of 11 seeds)
  --without FAULTS  skip these comma-separated faults when they are drawn
  --only FAULT  every fault that is drawn is this one
  --persistent FAULT:ROLE  the fault left in place after recovery, such as closed-ports:leader; two with a comma between them; or any, or none (any in half of the seeds, none with --only)
  --backlog KIND  what followers lack when persistent faults begin: none, few-entries, log or snapshot (drawn from the seed)
  --rounds N    how often a minority gets several faults, which then heal; 0 skips that (1, or 5 to 6 in a quarter of the seeds; 0 with --only)
  --ask QUESTION  what an operator asks at the end: none, health, can-stop, can-stop-wait or remove (drawn from the seed, none with --only)
  --plain-raft  only election timeouts replace a leader once the persistent fault begins
  --once        run each seed once only, without comparing
  --stop-at-first  run no more seeds after one with a violation
  --require-coverage  fail if a cell of fault × role × phase was never hit
  --jobs J      seeds at a time, each in a process of its own (the number of cores)
  --json FILE   the summary, for machines
  --trace FILE  everything that happened (with --seeds 1)";

/// Upper bounds that catch mistyped numbers.
const SEEDS_MAX: u64 = 10_000_000;
const STEPS_MAX: u64 = 3_000_000;
const CLIENTS_MAX: u64 = 64;
const CLOCK_PPM_MAX: u64 = 900_000;

#[derive(Debug, Clone, Default)]
pub(super) struct Arguments {
    pub(super) seeds: u64,
    pub(super) steps: u64,
    pub(super) first_seed: u64,
    pub(super) voters: Option<u64>,
    pub(super) clients: u32,
    pub(super) clock_ppm: u32,
    pub(super) lying_disks: bool,
    pub(super) fixed_members: bool,
    pub(super) level: Option<u32>,
    pub(super) round_trip_ms: Option<u64>,
    pub(super) websocket: bool,
    pub(super) mutex: Option<bool>,
    pub(super) pools: Option<bool>,
    pub(super) without_faults: BTreeSet<SimFault>,
    pub(super) only_fault: Option<SimFault>,
    pub(super) persistent_fault: Option<PersistentFault>,
    pub(super) backlog: Option<Backlog>,
    pub(super) rounds: Option<u64>,
    pub(super) question: Option<Question>,
    pub(super) plain_raft: bool,
    pub(super) run_once: bool,
    pub(super) stop_at_first: bool,
    pub(super) require_coverage: bool,
    pub(super) jobs: usize,
    pub(super) json: Option<PathBuf>,
    pub(super) trace: Option<PathBuf>,
    /// Whether this is a child process, which runs a single seed once.
    pub(super) is_child: bool,
}

impl Arguments {
    pub(super) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut arguments = Self {
            seeds: 1,
            steps: 10_000,
            first_seed: leasehold_testkit::clock::random_seed() % SEEDS_MAX,
            clients: 6,
            clock_ppm: SimOptions::CLOCK_PPM_DEFAULT,
            jobs: std::thread::available_parallelism().map_or(1, usize::from),
            ..Self::default()
        };
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg}: a value is missing"));
            match arg.as_str() {
                "--seeds" => arguments.seeds = parse_number(&arg, &value()?, SEEDS_MAX)?,
                "--steps" => arguments.steps = parse_number(&arg, &value()?, STEPS_MAX)?,
                "--seed" => arguments.first_seed = parse_value(&arg, &value()?)?,
                "--voters" => arguments.voters = Some(parse_value(&arg, &value()?)?),
                "--clients" => arguments.clients = parse_number(&arg, &value()?, CLIENTS_MAX)? as u32,
                "--clock-ppm" => arguments.clock_ppm = parse_number(&arg, &value()?, CLOCK_PPM_MAX)? as u32,
                "--lying-disks" => arguments.lying_disks = true,
                "--fixed-members" => arguments.fixed_members = true,
                "--websocket" => arguments.websocket = true,
                "--mutex" => arguments.mutex = Some(parse_value(&arg, &value()?)?),
                "--pools" => arguments.pools = Some(parse_value(&arg, &value()?)?),
                "--level" => arguments.level = Some(parse_number(&arg, &value()?, LEVEL_MAX.into())? as u32),
                "--round-trip" => arguments.round_trip_ms = Some(parse_value(&arg, &value()?)?),
                // Obsolete flag that is accepted for compatibility and ignored.
                "--emptied" => {}
                "--jobs" => arguments.jobs = parse_number(&arg, &value()?, 1_024)? as usize,
                "--json" => arguments.json = Some(value()?.into()),
                "--trace" => arguments.trace = Some(value()?.into()),
                "--require-coverage" => arguments.require_coverage = true,
                "--without" => arguments.without_faults = parse_faults(&value()?)?,
                "--only" => arguments.only_fault = Some(parse_value(&arg, &value()?)?),
                "--persistent" => arguments.persistent_fault = Some(parse_value(&arg, &value()?)?),
                "--backlog" => arguments.backlog = Some(parse_variant(&arg, &value()?)?),
                "--rounds" => arguments.rounds = Some(parse_value(&arg, &value()?)?),
                "--ask" => arguments.question = Some(parse_variant(&arg, &value()?)?),
                "--plain-raft" => arguments.plain_raft = true,
                "--once" => arguments.run_once = true,
                "--stop-at-first" => arguments.stop_at_first = true,
                "--one" => arguments.is_child = true,
                other => return Err(format!("unknown argument {other}")),
            }
        }
        if let Some(voters) = arguments.voters.filter(|voters| ![1, 3, 5].contains(voters)) {
            return Err(format!("--voters: {voters} is not 1, 3 or 5"));
        }
        if arguments.trace.is_some() && arguments.seeds != 1 {
            return Err("--trace: give it with --seeds 1".into());
        }
        Ok(arguments)
    }

    /// Returns the arguments for a child process that runs `seed`, excluding `--one`.
    pub(super) fn child_args(&self, seed: u64) -> Vec<String> {
        let mut args = vec!["--seed".to_owned(), seed.to_string()];
        args.extend(["--steps".to_owned(), self.steps.to_string()]);
        args.extend(self.voters.iter().flat_map(|voters| ["--voters".to_owned(), voters.to_string()]));
        args.extend(["--clients".to_owned(), self.clients.to_string()]);
        args.extend(["--clock-ppm".to_owned(), self.clock_ppm.to_string()]);
        args.extend(self.lying_disks.then(|| "--lying-disks".to_owned()));
        args.extend(self.fixed_members.then(|| "--fixed-members".to_owned()));
        args.extend(self.websocket.then(|| "--websocket".to_owned()));
        args.extend(self.mutex.iter().flat_map(|mutex| ["--mutex".to_owned(), mutex.to_string()]));
        args.extend(self.pools.iter().flat_map(|pools| ["--pools".to_owned(), pools.to_string()]));
        args.extend(self.level.iter().flat_map(|level| ["--level".to_owned(), level.to_string()]));
        args.extend(self.round_trip_ms.iter().flat_map(|ms| ["--round-trip".to_owned(), ms.to_string()]));
        if !self.without_faults.is_empty() {
            let names: Vec<String> = self.without_faults.iter().map(ToString::to_string).collect();
            args.extend(["--without".to_owned(), names.join(",")]);
        }
        args.extend(self.only_fault.iter().flat_map(|only_fault| ["--only".to_owned(), only_fault.to_string()]));
        args.extend(self.persistent_fault.iter().flat_map(|fault| ["--persistent".to_owned(), fault.to_string()]));
        args.extend(self.backlog.iter().flat_map(|backlog| ["--backlog".to_owned(), backlog.to_string()]));
        args.extend(self.rounds.iter().flat_map(|rounds| ["--rounds".to_owned(), rounds.to_string()]));
        args.extend(self.question.iter().flat_map(|question| ["--ask".to_owned(), question.to_string()]));
        args.extend(self.plain_raft.then(|| "--plain-raft".to_owned()));
        args
    }
}

fn parse_faults(names: &str) -> Result<BTreeSet<SimFault>, String> {
    names.split(',').map(|name| parse_value("--without", name)).collect()
}

fn parse_value<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{name}: {error}"))
}

fn parse_variant<T: DeserializeOwned>(name: &str, text: &str) -> Result<T, String> {
    serde_json::from_value(text.into()).map_err(|error| format!("{name}: {error}"))
}

fn parse_number(name: &str, text: &str, max: u64) -> Result<u64, String> {
    let number: u64 = text.parse().map_err(|error| format!("{name}: {text:?}: {error}"))?;
    if (1..=max).contains(&number) { Ok(number) } else { Err(format!("{name}: {number} is not between 1 and {max}")) }
}
