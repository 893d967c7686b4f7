//! Connects to both sides, compares them, and copies the locks.

use leasehold_client::clock::Clock;
use leasehold_command_connection::connectivity::diagnose_error;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, sanitize};
use leasehold_redis_semantics::COPY_CLIENT_NAME;

use super::args::CopyArgs;
use super::cluster_side::ClusterSide;
use super::lock_user::{LockUser, LoginCheck, RedisClient};
use super::plan::{Plan, Planner, Problem};
use super::record::Record;
use super::redis_group::MANUAL_CUT_ADVICE;
use super::selection::{self, Selection};
use super::server::{Connection, Server};
use super::snapshot::Snapshot;
use super::write::{self, Target};
use super::{Side, node_clients, redis_side, rejected, with_advice};

/// How long a source must stay unchanged if nothing else shows that it is closed to all its clients.
pub(super) const QUIET_MIN: std::time::Duration = std::time::Duration::from_millis(300);

pub(super) struct Copier<'a> {
    pub(super) args: &'a CopyArgs,
    pub(super) to: Side,
    pub(super) clock: Clock,
    pub(super) selection: Selection,
    pub(super) redis: Connection,
    /// As they were at the start. Unknown or empty if the operator cuts Redis, and it does not report them.
    pub(super) lock_user: Option<LockUser>,
    pub(super) redis_clients: Vec<RedisClient>,
    pub(super) node: Connection,
    /// The user that the nodes know the application as.
    pub(super) node_user: String,
    cluster: ClusterSide,
    pub(super) record: Record,
    /// See [`ClusterSide::probe`].
    pub(super) token: u64,
    argument_problems: Vec<Problem>,
}

impl<'a> Copier<'a> {
    pub(super) async fn connect(args: &'a CopyArgs, redis: Server, to: Side) -> Result<Self, Failure> {
        let (mut selection, node) = (args.selection()?, args.cluster_server()?);
        let controls_redis = !args.cut_manually && !args.dry_run;
        let mut redis = redis_side::connect(&redis).await?;
        if controls_redis {
            redis.set_name(COPY_CLIENT_NAME).await.map_err(advise_manual_cut)?;
        }
        let (lock_user, redis_clients) = inspect_redis(&mut redis, args).await?;
        let mut node = node_clients::connect(&node).await?;
        let cluster = ClusterSide::connect(&args.client).await.map_err(|failure| match failure.exit {
            Exit::Rejected => with_advice(failure, "besides the password for --cluster, the command needs its own credential: set --secret-file or --token-file"),
            _ => failure,
        })?;
        let records = Record::load_all(cluster.options()).await?;
        let node_user = node_clients::own_user(&mut node).await?;
        // The record of the whole namespace is listed first.
        let applicable = records.into_iter().rfind(|record| record.user.is_empty() || record.user == node_user);
        let record = applicable.unwrap_or_default();

        let mut argument_problems = Vec::new();
        if !args.allow_other_login {
            let check = LoginCheck {
                redis: &redis.server.url,
                cluster: &node.server.url,
                lock_user: args.lock_user.as_deref(),
                rules: lock_user.as_ref(),
                clients: &redis_clients,
            };
            argument_problems = check.problems();
        }
        for pattern in lock_user.iter().flat_map(|user| &user.key_patterns).filter(|_| !args.allow_unmatched) {
            if !selection.covers(pattern) {
                let reason = "can be locked by the lock user, but is outside the patterns: add it to them, limit the \
                              user's keys, or add --allow-unmatched if no lock is there";
                argument_problems.push(Problem::new(pattern.as_bytes(), reason));
            } else if pattern != "*" && !selection::is_for_companions(pattern) {
                selection.watched.push(pattern.clone());
            }
        }
        selection.usable = lock_user.as_ref().map(|user| user.key_patterns.clone());
        selection.reports_unusable = to == Side::Cluster && !args.allow_unmatched;
        if let Some(usable) = selection.usable.as_ref().filter(|_| selection.patterns.iter().any(|it| it == "*")) {
            print_notice(&sanitize(&format!("the pattern * covers only the lock user's keys: {}", usable.join(" "))));
        }
        let earlier_counters = record.details.counters.iter().filter(|_| to == Side::Redis && !args.allow_unmatched);
        for key in earlier_counters.filter(|key| !selection.counters.contains(key.as_bytes())) {
            let reason =
                "was a counter of the last move: add it to --counters, or add --allow-unmatched if it is unused";
            argument_problems.push(Problem::new(key.as_bytes(), reason));
        }
        let clock = Clock::system();
        Ok(Self {
            args,
            to,
            clock,
            selection,
            redis,
            lock_user,
            redis_clients,
            node,
            node_user,
            cluster,
            record,
            token: 0,
            argument_problems,
        })
    }

    /// Returns the node's Redis port, for connections that can use a closed namespace.
    fn port(&self) -> Server {
        let version = Some(self.record.version).filter(|version| *version != 0);
        Server { client_name: version.map(|it| format!("{COPY_CLIENT_NAME}:{it}")), ..self.node.server.clone() }
    }

    pub(super) fn target(&mut self) -> Target<'_> {
        match self.to {
            Side::Cluster => Target::Cluster(self.port().into()),
            Side::Redis => Target::Redis(&mut self.redis),
        }
    }

    pub(super) async fn probe(&mut self) -> Result<(), Failure> {
        let port = self.port();
        self.token = self.cluster.probe(&port).await?;
        Ok(())
    }

    /// Records the owner, and whether the cluster is closed.
    pub(super) async fn store(&mut self, owner: Side, is_closed: bool) -> Result<(), Failure> {
        self.store_and_raise((owner, is_closed), 0).await
    }

    async fn store_and_raise(&mut self, state: (Side, bool), token_min: u64) -> Result<(), Failure> {
        let options = self.cluster.options();
        match self.record.store(options, state, token_min).await {
            Ok(()) => Ok(()),
            Err(leasehold_client::Error::InvalidArgument { message, .. }) => Err(rejected(message)),
            Err(error) => Err(diagnose_error(options, error).await),
        }
    }

    /// Raises the cluster's tokens above the counters, which continued from them after a move to Redis.
    pub(super) async fn raise_tokens(&mut self, source: &Snapshot) -> Result<(), Failure> {
        let state = self.record.owner.map(|owner| (owner, self.record.is_closed));
        if let Some(state) = state.filter(|_| source.highest_counter() > self.token) {
            self.store_and_raise(state, source.highest_counter()).await?;
            self.probe().await?;
        }
        Ok(())
    }

    pub(super) async fn read(&mut self, side: Side) -> Result<Snapshot, Failure> {
        if side == Side::Cluster {
            let is_user_only = self.args.allow_other_clients || !self.record.user.is_empty();
            return self.cluster.read(&self.selection, is_user_only).await;
        }
        let mut snapshot = redis_side::read(&mut self.redis, &self.selection, &self.cluster.limits).await?;
        if self.to == Side::Cluster && !snapshot.without_ttl.is_empty() {
            let port = self.port();
            snapshot.set_missing_ttls(self.cluster.ttl_by_policy(&port).await?);
        }
        Ok(snapshot)
    }

    /// `is_outdated` returns whether a lock of the target may be removed.
    pub(super) fn plan(&self, source: &Snapshot, target: &Snapshot, is_outdated: &dyn Fn(&[u8]) -> bool) -> Plan {
        let Self { args, to, selection, token, .. } = self;
        let ttl_ms_min = if *to == Side::Cluster { self.cluster.limits.ttl_ms_min } else { 1 };
        let mut plan =
            Planner { to: *to, args, selection, source, target, is_outdated, token: *token, ttl_ms_min }.plan();
        plan.problems.splice(..0, self.argument_problems.iter().cloned());
        plan
    }

    pub(super) async fn write(&mut self, plan: &Plan, source: &Snapshot, target: &Snapshot) -> Result<(), Failure> {
        let (token, mut server) = (self.token, self.target());
        write::remove(&mut server, &plan.removals).await?;
        write::put(&mut server, &plan.puts).await?;
        write::put_latches(&mut server, &source.latches, &plan.puts).await?;
        write::raise_counters(&mut server, target.counters.keys(), token).await
    }

    /// Reads a side again, and fails if a client has used it since `earlier`.
    pub(super) async fn ensure_unused(&mut self, side: Side, earlier: &Snapshot) -> Result<(), Failure> {
        if self.args.force {
            return Ok(());
        }
        if self.args.cut_manually && side == Side::Redis {
            tokio::time::sleep(QUIET_MIN).await;
        }
        let now = self.read(side).await?;
        let Some(key) = now.first_change_since(earlier) else { return Ok(()) };
        Err(in_use(format!("a client changed {:?} on {side}: disconnect it", String::from_utf8_lossy(key))))
    }
}

pub(super) fn in_use(problem: String) -> Failure {
    rejected(format!("{problem} (--force skips this check)"))
}

async fn inspect_redis(
    redis: &mut Connection,
    args: &CopyArgs,
) -> Result<(Option<LockUser>, Vec<RedisClient>), Failure> {
    let is_skipped = |failure: &Failure| args.cut_manually && failure.exit != Exit::Unavailable;
    let user = match &args.lock_user {
        Some(name) => LockUser::read_existing(redis, name).await.map(Some),
        None => Ok(None),
    };
    let user = user.or_else(|failure| if is_skipped(&failure) { Ok(None) } else { Err(advise_manual_cut(failure)) })?;
    match RedisClient::list(redis).await {
        Err(failure) if is_skipped(&failure) => Ok((user, Vec::new())),
        clients => Ok((user, clients.map_err(advise_manual_cut)?)),
    }
}

/// Adds the advice if Redis has rejected an `ACL` or `CLIENT` command, which managed services block.
fn advise_manual_cut(failure: Failure) -> Failure {
    if failure.exit == Exit::Rejected { with_advice(failure, MANUAL_CUT_ADVICE) } else { failure }
}
