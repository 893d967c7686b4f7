//! `leasehold redis import` and `export`: the operator cuts the connections before the copy, and switches afterwards.

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::print_notice;

use super::args::CopyArgs;
use super::copier::{Copier, Procedure, in_use};
use super::plan::{Plan, Problem};
use super::record::{FINISHED_ADVICE, LEVEL_NEEDED, RESTORED_ADVICE, WHAT_A_RECORD_ADDS};
use super::report::{self, Progress};
use super::selection::may_overlap;
use super::snapshot::Snapshot;
use super::{Side, node_clients, rejected, with_advice};

pub(super) async fn copy(to: Side, args: &CopyArgs) -> Result<(), Failure> {
    let clock = leasehold_client::clock::Clock::system();
    let start = clock.now();
    let mut copier = Copier::connect(args, args.redis_server()?, to, Procedure::Manual).await?;
    check_record(&copier)?;
    copier.probe().await?;
    let is_outdated = |_: &[u8]| args.replace;
    if args.dry_run {
        let mut rehearsal = copier.rehearse(clock.now().since(start), &is_outdated).await?;
        check_ownership(&copier, &mut rehearsal.plan, &rehearsal.target);
        return report::print(args, to, &rehearsal.plan, &[], Progress::Predicted, rehearsal.duration);
    }
    // Checked before the locks are read, but reported after their owner is recorded.
    let is_cut = check_cut(&mut copier).await;
    let target = copier.read(to).await?;
    let source = copier.read(to.other()).await?;
    record_owner(&mut copier, &source, &target).await?;
    is_cut?;
    copier.raise_tokens(&source).await?;
    let mut plan = copier.plan(&source, &target, &is_outdated);
    check_ownership(&copier, &mut plan, &target);
    if plan.problems.is_empty() {
        Box::pin(transfer(&mut copier, &plan, &source, &target)).await.map_err(|failure| Failure {
            outcome_unknown: true,
            ..with_advice(failure, "the copy is incomplete: run it again before you switch")
        })?;
    }
    report::print(args, to, &plan, &[], Progress::Copied, clock.now().since(start))?;
    if plan.puts.is_empty() {
        print_notice("no held lock matches: if one should, check the patterns and the database");
    }
    Ok(())
}

fn check_record(copier: &Copier<'_>) -> Result<(), Failure> {
    let Some(record) = &copier.record else {
        print_notice(&format!(
            "format level {LEVEL_NEEDED} (`leasehold cluster raise-level`) would add {WHAT_A_RECORD_ADDS}"
        ));
        return Ok(());
    };
    if record.details.is_finished {
        return Err(rejected(FINISHED_ADVICE));
    }
    if record.details.redis.is_some() {
        let to = copier.to.flag_value();
        return Err(rejected(format!("this namespace was prepared for a move: use `leasehold redis move --to {to}`")));
    }
    if record.is_restored() {
        return Err(rejected(RESTORED_ADVICE));
    }
    Ok(())
}

/// Fails if lock clients may still reach either side.
async fn check_cut(copier: &mut Copier<'_>) -> Result<(), Failure> {
    let CopyArgs { force, cut_manually, allow_other_clients, lock_user, .. } = copier.args;
    if *force {
        return Ok(());
    }
    let is_lock_client = |user: &str| lock_user.as_ref().is_none_or(|name| name == user);
    if let Some(client) = copier.redis_clients.iter().find(|it| !cut_manually && is_lock_client(it.field("user"))) {
        let hint = if lock_user.is_none() { ", or name their user with --lock-user" } else { "" };
        return Err(in_use(format!(
            "Redis has a client at {}: close the lock connections{hint}",
            client.field("addr")
        )));
    }
    if let Some(user) =
        lock_user.as_ref().filter(|_| !cut_manually && copier.lock_user.as_ref().is_some_and(|it| it.is_enabled))
    {
        return Err(in_use(format!("the Redis user {user:?} is enabled: run ACL SETUSER {user} off")));
    }
    if copier.to == Side::Redis && !allow_other_clients {
        node_clients::ensure_none(&mut copier.node).await?;
    }
    Ok(())
}

/// Records the source as the owner if only it has locks, so that a copy in the other direction cannot follow a failed
/// one. An existing record is stored unchanged, which finds a missing permission before anything is written.
async fn record_owner(copier: &mut Copier<'_>, source: &Snapshot, target: &Snapshot) -> Result<(), Failure> {
    let Some(record) = &mut copier.record else { return Ok(()) };
    if let (Some(owner), is_closed) = (record.owner, record.is_closed) {
        return copier.store(owner, is_closed).await;
    }
    if (source.locks.is_empty() && source.unmovable.is_empty()) || !target.locks.is_empty() {
        return Ok(());
    }
    record.add_patterns(&copier.selection.patterns);
    copier.store(copier.to.other(), false).await
}

/// Adds a problem for each change that would overwrite the owner.
fn check_ownership(copier: &Copier<'_>, plan: &mut Plan, target: &Snapshot) {
    let (to, record) = (copier.to, copier.record.as_ref().filter(|record| record.version != 0));
    // Other patterns belong to another application, whose locks have not moved yet.
    let owner =
        record.filter(|it| may_overlap(&it.details.patterns, &copier.selection.patterns)).and_then(|it| it.owner);
    let is_repeated = owner == Some(to);
    if record.is_some() && owner != Some(to.other()) {
        let additions = plan.puts.iter().filter(|(key, _)| is_repeated && !target.locks.contains_key(key));
        let reason = format!(
            "would be overwritten, but {to} owns the locks: check the direction. If the application has not switched to {to}, use `leasehold redis prepare` once the locks there have expired"
        );
        plan.problems.extend(plan.removals.iter().chain(additions).map(|(key, _)| Problem::new(key, &reason)));
    }
    // An export sees the whole namespace, so it is suspect only if Redis has locks instead.
    if to == Side::Cluster || (owner.is_none() && !target.locks.is_empty()) {
        plan.require_lock(copier.args, to.other());
    }
}

async fn transfer(copier: &mut Copier<'_>, plan: &Plan, source: &Snapshot, target: &Snapshot) -> Result<(), Failure> {
    let (to, from) = (copier.to, copier.to.other());
    if !plan.removals.is_empty() {
        copier.ensure_unused(to, target).await?;
    }
    copier.write(plan, source, target).await?;
    let Some(record) = &mut copier.record else { return copier.ensure_unused(from, source).await };
    let (owner, was_closed) = (record.owner.unwrap_or(from), record.is_closed);
    // An export must not close out the clients that it was told to ignore. Without passwords, they have the same user.
    let has_other_clients = to == Side::Redis && (copier.args.allow_other_clients || copier.args.force);
    let is_shared = has_other_clients && copier.node.server.url.password.is_none();
    if has_other_clients && !is_shared {
        record.narrow_to(&copier.node_user);
    } else if is_shared && !was_closed {
        print_notice(
            "the cluster stays open, because it cannot tell this application from the others without a password",
        );
    }
    let closes = to == Side::Redis && (was_closed || !is_shared);
    // The cluster closes this late so that the operator can return to it after most failures.
    if closes {
        copier.store(owner, true).await?;
    }
    if let Err(failure) = copier.ensure_unused(from, source).await {
        if closes {
            copier.store(owner, was_closed).await?;
        }
        return Err(failure);
    }
    if let Some(record) = &mut copier.record {
        // The locks of other patterns have not moved.
        record.details.patterns.retain(|_| owner == to);
        record.add_patterns(&copier.selection.patterns);
    }
    copier.store(to, closes).await
}
