//! Plays a careless operator, who follows docs/migrate.md in both directions while the application runs.
//!
//! Steps are skipped, repeated, interrupted or given wrong arguments, moves are finished, the servers are killed, and
//! the cluster is restored from a backup. Once it has been prepared,
//! half of the workers bypass the proxy and try every server, so only the closed sides protect the locks.
//!
//! `LEASEHOLD_MOVE_SEEDS=FIRST..END` selects the sequences. A seed fixes the steps, but not their timing.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold_platform::net::Dialer;
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{dialer_from_secret, eventually};
use leasehold_testkit::third_party::{RedisServer, RespConnection, tools};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::application::{Application, LOCKS, Route, TTL_MS};
use super::holds::{Violations, find_violations};
use super::page::{CONNECTION, PASSWORD, Page, start_durable_redis};
use crate::contention::WORKLOAD_TIMEOUT;

const CONCURRENT_SEQUENCES: usize = 5;
const MOVES_PER_SEQUENCE: usize = 4;
const SIDES: [&str; 2] = ["cluster", "redis"];
/// Each replaces a part of the page's command.
const WRONG_ARGUMENTS: [(&str, &str); 12] = [
    (" 'mutex:*'", ""),
    ("'lock:*'", "'locks:*'"),
    ("'lock:*' 'mutex:*'", "'locks:*' --allow-unmatched"),
    ("--redis redis://10.0.0.9:6379", "--redis redis://10.0.0.9:6379/2"),
    ("--redis redis://10.0.0.9:6379", "--redis redis://STAGING"),
    ("--redis redis://10.0.0.9:6379", "--redis redis://10.0.0.8:6379"),
    ("--lock-user locks", "--lock-user cache"),
    ("--lock-user locks", ""),
    ("--namespace billing", "--namespace default"),
    ("locks@10.0.0.1:7403 --cluster-password-file locks.password", "10.0.0.1:7403 --cluster-password-file token"),
    ("--counters counters.txt", "--counters pasted.txt"),
    ("--counters counters.txt", "--no-counters"),
];

#[derive(Debug, Clone, Copy)]
enum Fault {
    Redis,
    Node(u64),
    AllNodes,
    Proxy,
}

/// What happens to a command while it runs.
#[derive(Debug, Clone, Copy)]
enum Interruption {
    Signal(Signal),
    Fault(Fault),
}

/// How often each situation occurred.
type Counts = BTreeMap<&'static str, usize>;

struct Operator {
    page: Page,
    application: Application,
    /// Another Redis with the same user and key names, but another password.
    staging: RedisServer,
    random: StdRng,
    /// Added to every command.
    extra_flags: &'static str,
    has_proxy: bool,
    is_prepared: bool,
    /// Commands that were suspended, and will continue later.
    suspended: Vec<Child>,
    /// How long the last complete move to each side took.
    move_durations: [Duration; 2],
    backup: Option<String>,
    transcript: Vec<String>,
    counts: Counts,
}

impl Operator {
    async fn start(seed: u64, extra_flags: &'static str) -> Result<Option<Self>> {
        let (Some(mut page), Some(redis)) = (Page::set_up().await?, tools::find_redis_server()?) else {
            return Ok(None);
        };
        let staging = start_durable_redis(&redis, &page.dir, "staging.acl").await?;
        let other_user = "ACL SETUSER cache on '>other' '~*' +@all";
        page.shell(&format!(
            "redis {other_user}; redis ACL SETUSER locks '~mutex:*'; redis ACL SAVE; redis -n 2 SET lock:old a EX 600
             redis() {{ redis-cli -u redis://{} \"$@\"; }}
             redis ACL SETUSER locks on '>staging' '~lock:*' +@all; redis SET lock:orders tester EX 600",
            staging.address()
        ))?;
        let write = |name, text: String| fs::write(page.dir.path().join(name), text);
        write("token", page.nodes.run_as_admin("access grant team --namespace billing")?)?;
        write("counters.txt", LOCKS.map(|(_, counter)| counter).join("\n"))?;
        write("pasted.txt", LOCKS.map(|(_, counter)| format!("1) \"{counter}\"")).join("\n"))?;
        // The shell becomes the command, so that signals reach it.
        let lines = page.prelude.lines().filter(|line| !line.starts_with("printf"));
        let prelude = lines.collect::<Vec<_>>().join("\n");
        page.prelude =
            prelude.replace("'lock:*'", "'lock:*' 'mutex:*'").replace("leasehold redis", "exec leasehold redis");
        let application = Application::start(&(page.redis.address(), Dialer::tcp()), seed);
        Ok(Some(Self {
            page,
            application,
            staging,
            random: StdRng::seed_from_u64(seed),
            extra_flags,
            has_proxy: false,
            is_prepared: false,
            suspended: Vec::new(),
            move_durations: [1_500, 200].map(Duration::from_millis),
            backup: None,
            transcript: Vec::new(),
            counts: Counts::new(),
        }))
    }

    async fn run(&mut self) -> Result<()> {
        self.wait_for_holds().await?;
        self.attempt("prepare", 0).await?;
        if !self.random.random_ratio(1, 8) {
            self.start_proxy()?;
        }
        for number in 0..MOVES_PER_SEQUENCE {
            if self.random.random_ratio(1, 3) {
                self.attempt("prepare", number % 2).await?;
            }
            // Without this, one slip at the start would make all moves fail.
            if number > 0 && !self.is_prepared {
                self.run_command("prepare --to cluster", None, None).await?;
            }
            self.attempt("move", number % 2).await?;
            sleep(Duration::from_millis(self.random.random_range(0..500))).await;
        }
        self.resume_suspended().await?;
        // Whatever has happened, the page's commands must lead to a working application.
        self.start_proxy()?;
        // On a busy machine, every attempt would be rejected for its predicted pause.
        self.page.prelude = self.page.prelude.replace("--lock-user", "--allow-long-pause --lock-user");
        let (side, start) = (self.random.random_range(0..2), Moment::now());
        while !self.run_command(&format!("move --to {}", SIDES[side]), None, None).await? {
            ensure!(start.elapsed() < WORKLOAD_TIMEOUT, "the last move keeps failing");
            // The locks may all have expired, which is no mistake.
            self.run_command(&format!("move --to {}", SIDES[1 - side]), None, None).await?;
            for side in SIDES {
                self.run_command(&format!("prepare --to {side}"), None, None).await?;
            }
        }
        self.wait_for_holds().await
    }

    /// Performs one step of the page, carelessly.
    async fn attempt(&mut self, verb: &str, side: usize) -> Result<()> {
        let right = format!("{verb} --to {}", SIDES[side]);
        loop {
            let (choice, fault) = (self.random.random_range(0..24), self.draw_fault());
            let wrong = *WRONG_ARGUMENTS.choose(&mut self.random).context("no arguments")?;
            let signal = *[Signal::KILL, Signal::INT, Signal::STOP].choose(&mut self.random).context("no signal")?;
            let other = ["prepare --to cluster", "prepare --to redis"];
            let other = *other.choose(&mut self.random).context("no command")?;
            match choice {
                0 => return Ok(()),
                1..=4 => drop(self.run_command(&right, Some(wrong), None).await?),
                5..=8 => {
                    let is_complete = self.run_command(&right, None, Some(Interruption::Signal(signal))).await?;
                    if choice > 6 && !is_complete {
                        self.count("resumed with a typo");
                        self.run_command(&right, Some(wrong), None).await?;
                    }
                }
                9 | 10 => drop(self.run_command(&right, None, Some(Interruption::Fault(fault))).await?),
                11 => self.inject(fault).await?,
                12 => drop(self.run_command(&format!("{verb} --to {}", SIDES[1 - side]), None, None).await?),
                13 => drop(self.run_command(other, None, None).await?),
                14 => self.repeat_setup().await?,
                15 | 16 => self.finish()?,
                17 if self.is_prepared => self.backup = Some(self.page.nodes.run_as_admin("cluster backup")?),
                18 if self.is_prepared => self.restore().await?,
                _ => drop(self.run_command(&right, None, None).await?),
            }
            if self.random.random_ratio(if choice > 18 { 4 } else { 1 }, 5) {
                return Ok(());
            }
        }
    }

    fn draw_fault(&mut self) -> Fault {
        let node = Fault::Node(self.random.random_range(1..=3));
        [Fault::Redis, Fault::Redis, node, node, Fault::AllNodes, Fault::Proxy][self.random.random_range(0..6)]
    }

    async fn repeat_setup(&mut self) -> Result<()> {
        self.transcript.push("the user is created again, and the suspended commands continue".to_owned());
        Command::from(self.page.command(&self.page.block(CONNECTION, "sh")?.text)?).output().await?;
        self.resume_suspended().await
    }

    /// The workers keep their routes to Redis, so a move that is finished too early shows.
    fn finish(&mut self) -> Result<()> {
        let is_finished = self.page.nodes.run_as_admin("redis finish --namespace billing").is_ok();
        self.transcript.push(format!("finish: {is_finished}"));
        self.count(if is_finished { "finished" } else { "not finished" });
        if is_finished {
            self.backup = Some(self.page.nodes.run_as_admin("cluster backup")?);
        }
        Ok(())
    }

    async fn restore(&mut self) -> Result<()> {
        let is_finished = |backup: &str| backup.contains(r#"owner = "finished""#);
        let current = self.page.nodes.run_as_admin("cluster backup")?;
        // The page demands a new backup after `prepare`.
        let backup = self.backup.take().filter(|old| is_finished(&current) || !is_finished(old)).unwrap_or(current);
        self.transcript.push(format!(
            "the cluster is restored with{}",
            backup.rsplit("[[redis-moves]]").next().unwrap_or_default()
        ));
        self.count(if is_finished(&backup) { "restored after the finish" } else { "restored during a move" });
        let (file, cluster) = (self.page.dir.path().join("backup"), &mut self.page.nodes.cluster);
        fs::write(&file, backup)?;
        let nodes = cluster.ids();
        nodes.iter().try_for_each(|id| cluster.node_mut(*id).kill())?;
        self.application.excuse_earlier_holds();
        for id in nodes {
            let node = cluster.node_mut(id);
            node.disable_bootstrap();
            node.wipe()?;
            node.start()?;
        }
        let init = format!("cluster init --from {} --grace-period {}ms", file.display(), TTL_MS + 100);
        self.page.nodes.run_as_admin(&init)?;
        self.page.nodes.cluster.wait_until_ready().await
    }

    fn start_proxy(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.has_proxy, true) {
            self.transcript.push("the proxy starts".to_owned());
            self.page.restart_proxy()?;
            let route = (self.page.proxy_address.clone(), Dialer::tcp());
            self.application.set_routes(0, vec![route]);
        }
        Ok(())
    }

    fn direct_routes(&self) -> Result<Vec<Route>> {
        let (cluster, dialer) = (&self.page.nodes.cluster, dialer_from_secret(&self.page.nodes.secret_file)?);
        let nodes = cluster.ids().into_iter().map(|id| (cluster.node(id).redis_address(), dialer.clone()));
        Ok(nodes.chain([0; 2].map(|_| (self.page.redis.address(), Dialer::tcp()))).collect())
    }

    /// Returns whether the command succeeded.
    async fn run_command(
        &mut self,
        arguments: &str,
        wrong: Option<(&str, &str)>,
        interruption: Option<Interruption>,
    ) -> Result<bool> {
        let (right, replacement) = wrong.unwrap_or_default();
        ensure!(self.page.prelude.contains(right), "the page has no {right:?}");
        let prelude = self.page.prelude.replace(right, replacement).replace("STAGING", &self.staging.address());
        let log_path = self.page.dir.path().join(format!("command-{}.log", self.transcript.len()));
        let log = File::create(&log_path)?;
        let mut command =
            Command::from(self.page.command(&format!("{prelude}\nlocks {arguments} {}", self.extra_flags))?);
        let (start, mut child) =
            (Moment::now(), command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true).spawn()?);
        // The sides change in the last part of a command.
        let side = usize::from(!arguments.ends_with("move --to cluster"));
        let duration = self.move_durations[side];
        let delay =
            duration.mul_f64(1.05) - duration.min(Duration::from_secs(1)).mul_f64(rand::random_range(0.0..0.55));
        if let Some(interruption) = interruption
            && timeout(delay, child.wait()).await.is_err()
        {
            match interruption {
                Interruption::Signal(signal) => send_signal(&child, signal)?,
                Interruption::Fault(fault) => self.inject(fault).await?,
            }
            if matches!(interruption, Interruption::Signal(Signal::STOP)) {
                self.transcript.push(format!("{arguments}: suspended"));
                self.suspended.push(child);
                return self.count_state("suspended").await.map(|()| false);
            }
        }
        let is_ok = timeout(WORKLOAD_TIMEOUT, child.wait()).await.context("a command hangs")??.success();
        let printed = fs::read_to_string(log_path)?;
        self.transcript.push(format!("{arguments} {wrong:?} {interruption:?}: {is_ok}\n{printed}"));
        if is_ok && printed.starts_with("copied") {
            self.move_durations[side] = if interruption.is_none() { start.elapsed() } else { duration };
            self.count(if arguments.ends_with("redis") { "moves to Redis" } else { "moves to the cluster" });
        }
        if is_ok && arguments == "prepare --to cluster" {
            self.is_prepared = true;
            self.application.set_routes(1, self.direct_routes()?);
        }
        match (wrong, interruption) {
            (Some(_), _) => self.count(if is_ok { "wrong arguments accepted" } else { "wrong arguments rejected" }),
            (_, Some(_)) if !is_ok => self.count_state("interrupted").await?,
            _ => {}
        }
        Ok(is_ok)
    }

    fn count(&mut self, situation: &'static str) {
        *self.counts.entry(situation).or_default() += 1;
    }

    async fn count_state(&mut self, situation: &'static str) -> Result<()> {
        self.count(situation);
        let mut redis = RespConnection::connect(&self.page.redis.address()).await?;
        let is_redis_closed = redis.call(&["AUTH", "locks", PASSWORD]).await? != b"+OK\r\n";
        let status = self.page.nodes.run_as_admin("cluster status -o json").unwrap_or_default();
        if is_redis_closed && status.contains("is closed to Redis clients") {
            self.count("left with both sides closed");
        }
        Ok(())
    }

    async fn resume_suspended(&mut self) -> Result<()> {
        for mut child in std::mem::take(&mut self.suspended) {
            send_signal(&child, Signal::CONT)?;
            let status = timeout(WORKLOAD_TIMEOUT, child.wait()).await.context("a resumed command hangs")??;
            self.transcript.push(format!("a suspended command continues: {status}"));
        }
        Ok(())
    }

    async fn inject(&mut self, fault: Fault) -> Result<()> {
        self.transcript.push(format!("{fault:?} is killed and restarted"));
        self.count("restarts");
        let cluster = &mut self.page.nodes.cluster;
        let nodes = match fault {
            Fault::Redis => return self.page.redis.restart().await,
            Fault::Proxy => return if self.has_proxy { self.page.restart_proxy() } else { Ok(()) },
            Fault::Node(id) => vec![id],
            Fault::AllNodes => cluster.ids(),
        };
        nodes.iter().try_for_each(|id| cluster.node_mut(*id).kill())?;
        nodes.iter().try_for_each(|id| cluster.node_mut(*id).start())?;
        cluster.wait_for_leader().await.map(drop)
    }

    async fn wait_for_holds(&self) -> Result<()> {
        let before = self.application.hold_count();
        let has_progressed = || async { (self.application.hold_count() >= before + LOCKS.len()).then_some(()) };
        eventually(WORKLOAD_TIMEOUT, "the application gets locks", has_progressed).await
    }
}

fn send_signal(child: &Child, signal: Signal) -> Result<()> {
    let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) else { return Ok(()) };
    Ok(kill_process(pid, signal)?)
}

/// Returns the violations, with the transcript, and the counts. Returns `None` if a tool is missing.
async fn play(seed: u64, extra_flags: &'static str) -> Result<Option<(Violations, String, Counts)>> {
    let Some(mut operator) = Operator::start(seed, extra_flags).await? else { return Ok(None) };
    let result = operator.run().await;
    let Operator { application, transcript, mut counts, page, .. } = operator;
    let transcript = format!("LEASEHOLD_MOVE_SEEDS={seed}..{}\n{}", seed + 1, transcript.join("\n"));
    result.with_context(|| format!("{transcript}\n{}", page.proxy_diagnostics()))?;
    let lines = application.finish().await?;
    counts.extend([("sequences", 1), ("holds", lines.len())]);
    Ok(Some((find_violations(&lines)?, transcript, counts)))
}

async fn check_sequences(default_seeds: Range<u64>) -> Result<Counts> {
    let seeds = match std::env::var("LEASEHOLD_MOVE_SEEDS") {
        Ok(text) => text
            .split_once("..")
            .map(|(first, end)| anyhow::Ok(first.parse()?..end.parse()?))
            .context(text.clone())??,
        Err(_) => default_seeds,
    };
    let _permit = acquire_cluster_permit().await;
    let mut results =
        stream::iter(seeds).map(|seed| tokio::spawn(play(seed, ""))).buffer_unordered(CONCURRENT_SEQUENCES);
    let mut totals = Counts::new();
    while let Some(result) = results.try_next().await? {
        let Some((violations, transcript, counts)) = result? else { break };
        ensure!(violations == Violations::default(), "{violations:?}\n{transcript}");
        counts.into_iter().for_each(|(situation, count)| *totals.entry(situation).or_default() += count);
    }
    eprintln!("{totals:#?}");
    Ok(totals)
}

/// `tests/run evidence moves` runs 300 sequences.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn careless_operator_causes_no_overlap_no_loss_and_no_falling_token() -> Result<()> {
    let totals = check_sequences(0..3).await?;
    let is_long = totals.get("sequences").is_some_and(|count| *count >= 50);
    for situation in [
        "moves to Redis",
        "left with both sides closed",
        "wrong arguments rejected",
        "suspended",
        "resumed with a typo",
        "restored after the finish",
        "restored during a move",
    ] {
        ensure!(!is_long || totals.contains_key(situation), "no sequence had {situation:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_proxy_never_leads_to_a_cluster_that_was_not_prepared() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let Some(mut page) = Page::set_up().await? else { return Ok(()) };
    page.shell("redis ACL SETUSER locks off")?;
    for _ in 0..5 {
        page.restart_proxy()?;
        // Connections are tried until the first checks have marked all servers as down.
        let start = Moment::now();
        while page.proxy_diagnostics().matches("has no server available").count() < 2 {
            ensure!(start.elapsed() < WORKLOAD_TIMEOUT, "{}", page.proxy_diagnostics());
            let Ok(mut connection) = RespConnection::connect(&page.proxy_address).await else { continue };
            let reply = connection.call(&["AUTH", "locks", PASSWORD]).await.unwrap_or_default();
            ensure!(reply != b"+OK\r\n", "the proxy led to a node");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_never_leads_to_a_redis_that_is_reopened_after_the_move() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let Some(mut page) = Page::set_up().await? else { return Ok(()) };
    page.shell("redis SET lock:first worker EX 600")?;
    // On a busy machine, both commands predict a long pause.
    page.shell("locks prepare --to cluster --allow-long-pause; locks move --to cluster --allow-long-pause")?;
    page.shell("redis ACL SETUSER locks on")?;
    page.restart_proxy()?;
    let address = page.proxy_address.clone();
    let is_leasehold = || async {
        let mut connection = RespConnection::connect(&address).await.ok()?;
        connection.call(&["AUTH", "locks", PASSWORD]).await.ok()?;
        Some(String::from_utf8_lossy(&connection.call(&["INFO", "server"]).await.ok()?).contains("leasehold"))
    };
    ensure!(eventually(WORKLOAD_TIMEOUT, "the proxy leads to a server", is_leasehold).await?);
    page.run("Finish")?;
    page.nodes.cluster.ids().into_iter().try_for_each(|id| page.nodes.cluster.node_mut(id).kill())?;
    let has_no_node = || async { page.proxy_diagnostics().contains("'nodes' has no server available").then_some(()) };
    eventually(WORKLOAD_TIMEOUT, "the proxy notices the outage", has_no_node).await?;
    ensure!(is_leasehold().await.is_none(), "the proxy led to Redis");
    Ok(())
}

/// Shows that the checks can fail: with this flag, the commands leave Redis open.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow: tests/run evidence libraries"]
async fn sequences_without_the_closing_of_redis_violate_every_check() -> Result<()> {
    let (_permit, mut total) = (acquire_cluster_permit().await, Violations::default());
    for seed in 0..40 {
        // The workers on the open Redis can make the last move fail for good.
        let Ok(played) = play(seed, "--cut-manually --force").await else { continue };
        let Some((Violations { overlaps, losses, falling_tokens }, ..)) = played else { return Ok(()) };
        total.overlaps += overlaps;
        total.losses += losses;
        total.falling_tokens += falling_tokens;
        if total.overlaps > 0 && total.losses > 0 && total.falling_tokens > 0 {
            eprintln!("after {} sequences: {total:?}", seed + 1);
            return Ok(());
        }
    }
    anyhow::bail!("{total:?}")
}
