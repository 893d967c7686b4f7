//! Tests the Rust client against real clusters: every kind of guard, the ways in which a guard ends, and the
//! notifications that it receives.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use leasehold_client::{
    Acquisition, Client, ClientOptions, Error, Guard, Leader, LockSpec, Loss, LossReason, Token, TryAcquire,
    UpgradeFailure, Wait, WatchItem, WatchTarget,
};
use leasehold_system_tests::{acquire_cluster_permit, test_seed};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use tokio::time::timeout;

async fn start_cluster(test: &str, nodes: u64) -> Result<Cluster> {
    test_seed(test);
    Cluster::start(ClusterOptions { nodes, ..ClusterOptions::default() }).await
}

async fn connect_as(cluster: &Cluster, owner: &str) -> Result<Client> {
    let options = ClientOptions { owner: owner.to_owned(), ..ClientOptions::new(cluster.endpoints()) };
    Ok(Client::connect(options).await?)
}

/// Waits until the lock has exactly `count` waiters.
async fn wait_for_waiters(client: &Client, name: &str, count: u32) -> Result<()> {
    let queued = || async { (client.get(name).await.ok()?.waiter_count == count).then_some(()) };
    eventually(CLUSTER_TIMEOUT, "the queue has its length", queued).await
}

async fn with_timeout<T>(description: &'static str, future: impl Future<Output = T>) -> Result<T> {
    timeout(CLUSTER_TIMEOUT, future).await.context(description)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guards_enforce_shared_permit_and_multi_lock_modes() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = start_cluster("guards_enforce_shared_permit_and_multi_lock_modes", 1).await?;
    let (anna, ben) = (connect_as(&cluster, "anna").await?, connect_as(&cluster, "ben").await?);
    let one = anna.lock("shared").shared().metadata("reads").acquire().await?;
    let two = ben.lock("shared").shared().acquire().await?;
    ensure!(one.token() < two.token(), "{one:?} then {two:?}");
    let denied = ben.lock("shared").try_acquire().await?;
    let TryAcquire::Busy(held) = denied else { bail!("shared and exclusive at once: {denied:?}") };
    ensure!(held.by_self && held.holders.len() == 2, "{held:?}");
    ensure!(held.holders.iter().any(|holder| holder.owner == "anna" && holder.metadata == "reads"), "{held:?}");

    let pool = anna.lock("pool").permits(2, 3).acquire().await?;
    ensure!((pool.permits(), pool.limit()) == (2, 3), "{pool:?}");
    ensure!(ben.lock("pool").permits(2, 3).try_acquire().await?.acquired().is_none(), "4 of 3 permits");
    let conflict = ben.lock("pool").permits(1, 4).try_acquire().await;
    ensure!(matches!(&conflict, Err(Error::Refused { reason, .. }) if reason == "LIMIT_CONFLICT"), "{conflict:?}");
    let third = ben.lock("pool").permits(1, 3).acquire().await?;

    let several = [LockSpec::shared("shared"), LockSpec::exclusive("alone"), LockSpec::permits("pool", 1, 3)];
    let denied = anna.locks(several.clone()).try_acquire().await?;
    ensure!(matches!(&denied, TryAcquire::Busy(held) if held.name == "pool"), "{denied:?}");
    ensure!(anna.get("alone").await?.holders.is_empty(), "partial grant");
    drop(third);
    let all = with_timeout("the permit comes free", anna.locks(several).acquire()).await??;
    ensure!(all.grants().len() == 3 && all.is_held(), "{all:?}");
    let released = all.release().await?;
    ensure!(released.iter().all(|lock| lock.released), "{released:?}");
    // Each client uses one session for all its locks.
    ensure!(one.session() == pool.session() && one.session() != two.session(), "{one:?} {pool:?} {two:?}");
    ensure!(anna.list_sessions().await?.len() == 2, "one a client");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_release_notifies_guard_with_reason() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = start_cluster("force_release_notifies_guard_with_reason", 3).await?;
    let (anna, admin) = (connect_as(&cluster, "anna").await?, connect_as(&cluster, "admin").await?);
    let lost = anna.lock("a").lock_delay(Duration::from_secs(2)).acquire().await?;
    let several = anna.locks(["b", "c"]).acquire().await?;
    let own_lease_guard = anna.locks(["d", "e"]).own_lease().ttl(Duration::from_secs(3)).acquire().await?;
    let still_held = anna.lock("f").acquire().await?;

    ensure!(admin.force_release("a", lost.token(), "host is gone").await?.released, "was not held");
    let loss = with_timeout("the guard hears of it", lost.lost()).await?;
    let expected = Loss::Ended { reason: Some(LossReason::Forced), note: "host is gone".to_owned() };
    ensure!(loss == expected, "{loss:?}");
    ensure!(!lost.release().await?.released, "nothing should be left to release");
    let TryAcquire::Busy(held) = admin.lock("a").try_acquire().await? else { bail!("expected a lock-delay") };
    ensure!(held.holders.is_empty() && !held.delay_left.is_zero(), "{held:?}");

    let token = several.token_of("c").context("no token for c")?;
    admin.force_release("c", token, "one of two").await?;
    with_timeout("the guard of several hears of it", several.lost()).await?;
    ensure!(several.lost_locks().iter().map(|(name, _)| name.as_str()).eq(["c"]), "{:?}", several.lost_locks());
    let checked = admin.check_token("b", several.token_of("b").context("no token for b")?).await?;
    ensure!(checked.current, "{checked:?}");

    let token = own_lease_guard.token_of("e").context("no token for e")?;
    admin.force_release("e", token, "without a session").await?;
    let loss = with_timeout("so does one without a session", own_lease_guard.lost()).await?;
    ensure!(matches!(&loss, Loss::Ended { note, .. } if note == "without a session"), "{loss:?}");
    ensure!(own_lease_guard.lost_locks().len() == 1, "{:?}", own_lease_guard.lost_locks());
    ensure!(still_held.is_held(), "the session was lost: {:?}", still_held.loss());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_and_downgrade_keep_lock_held() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = start_cluster("upgrade_and_downgrade_keep_lock_held", 1).await?;
    let (anna, ben) = (connect_as(&cluster, "anna").await?, connect_as(&cluster, "ben").await?);
    let exclusive = anna.lock("a").value("v").acquire().await?;
    let first = exclusive.token();
    let anna_guard = exclusive.downgrade().await.map_err(|failed| failed.error)?;
    ensure!(anna_guard.token() > first, "{anna_guard:?}");
    ensure!(anna.get("a").await?.holders[0].value == b"v", "the value changed");
    let ben_guard = ben.lock("a").shared().acquire().await?;

    // A denied or timed-out upgrade returns the shared guard.
    let failed = anna_guard.try_upgrade().await.err().context("another reader should block the upgrade")?;
    ensure!(matches!(failed.why, UpgradeFailure::Busy(_)), "{failed:?}");
    let failed = failed
        .guard
        .upgrade_timeout(Duration::from_millis(300))
        .await
        .err()
        .context("another reader should block the upgrade")?;
    ensure!(failed.why == UpgradeFailure::TimedOut && failed.guard.is_held(), "{failed:?}");

    // Dropping an attempt keeps the shared lock and leaves the queue.
    let mut upgrade = failed.guard.begin_upgrade();
    ensure!(
        timeout(Duration::from_millis(300), upgrade.attempt(Wait::Forever)).await.is_err(),
        "another reader should block the upgrade"
    );
    let anna_guard =
        with_timeout("the attempt is over", upgrade.give_up()).await?.context("the shared guard should remain")?;
    ensure!(anna_guard.is_held() && anna.get("a").await?.waiter_count == 0, "{anna_guard:?}");
    ensure!(anna.check_token("a", anna_guard.token()).await?.current, "the guard's token is not current");

    // Two upgraders deadlock, and the second one gets the error.
    let anna_guard = tokio::spawn(anna_guard.upgrade());
    wait_for_waiters(&ben, "a", 1).await?;
    let failed = ben_guard.upgrade().await.err().context("a deadlock")?;
    ensure!(matches!(&failed.why, UpgradeFailure::Deadlock(deadlock) if deadlock.cycle.len() == 2), "{failed:?}");
    let released_token = failed.guard.token();
    failed.guard.release().await?;
    let anna_guard = with_timeout("she is alone now", anna_guard)
        .await??
        .map_err(|failed| Error::Server { message: format!("{failed:?}") })?;
    ensure!(anna_guard.token() > released_token && anna_guard.is_held(), "{anna_guard:?}");
    ensure!(ben.lock("a").shared().try_acquire().await?.acquired().is_none(), "should be exclusive");
    ensure!(anna_guard.release().await?.released, "release with the current token failed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_wait_leaves_queue_and_releases_late_grant() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = start_cluster("dropped_wait_leaves_queue_and_releases_late_grant", 1).await?;
    let (anna, ben) = (connect_as(&cluster, "anna").await?, connect_as(&cluster, "ben").await?);
    for round in 0..30u64 {
        let held = anna.lock("a").acquire().await?;
        let waiting = tokio::spawn(ben.lock("a").acquire());
        if round % 2 == 0 {
            wait_for_waiters(&anna, "a", 1).await?;
        }
        // Vary the timing so that the release and the cancellation race in both orders.
        let releasing = tokio::spawn(held.release());
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        waiting.abort();
        releasing.await??;
        ensure!(ben.settle(CLUSTER_TIMEOUT).await, "cancels or releases still pending");
        let _ = waiting.await;
        ensure!(ben.settle(CLUSTER_TIMEOUT).await, "cancels or releases still pending");
        let lock = anna.get("a").await?;
        ensure!(lock.holders.is_empty() && lock.waiter_count == 0, "round {round}: {lock:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actors_support_deadlock_detection_and_reentrancy() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = start_cluster("actors_support_deadlock_detection_and_reentrancy", 1).await?;
    let (anna, ben) = (connect_as(&cluster, "anna").await?, connect_as(&cluster, "ben").await?);
    let (anna_actor, ben_actor) = (anna.actor("her task"), ben.actor("his task"));
    let a = anna.lock("a").actor(&anna_actor).acquire().await?;
    let b = ben.lock("b").actor(&ben_actor).acquire().await?;
    let waiting = tokio::spawn(anna.lock("b").actor(&anna_actor).acquire());
    wait_for_waiters(&ben, "b", 1).await?;
    let closing = ben.lock("a").actor(&ben_actor).acquire().await;
    let Err(Error::Deadlock(deadlock)) = closing else { bail!("expected a deadlock: {closing:?}") };
    let steps: Vec<_> = deadlock.cycle.iter().map(|step| (step.actor.as_str(), step.name.as_str())).collect();
    ensure!(steps == [("his task", "a"), ("her task", "b")], "{deadlock}");
    b.release().await?;
    let both = with_timeout("she has both", waiting).await???;
    ensure!(both.is_held() && a.is_held(), "{both:?}");
    drop(a);

    // A dropped wait is canceled in the background. An actor that retries immediately must not deadlock with its own
    // earlier wait.
    let still_held = ben.lock("c").acquire().await?;
    for _ in 0..10 {
        let dropped = timeout(Duration::from_millis(20), anna.lock("c").actor(&anna_actor).acquire()).await;
        ensure!(dropped.is_err(), "should be busy: {dropped:?}");
        let again = anna.lock("c").actor(&anna_actor).acquire_timeout(Duration::from_millis(20)).await?;
        ensure!(again.is_none(), "should be busy: {again:?}");
    }
    still_held.release().await?;

    // A reentrant lock can be reacquired immediately by the same actor, but not by another actor in the same process.
    let lock = anna.reentrant("r");
    let outer = lock.acquire(&anna_actor).await?;
    let inner = with_timeout("again", lock.acquire(&anna_actor)).await??;
    ensure!(inner.token() == outer.token() && inner.depth() == 2, "{inner:?}");
    let other = anna.new_actor();
    ensure!(lock.try_acquire(&other).await?.acquired().is_none(), "another task acquired it");
    ensure!(outer.release().await?.is_none(), "should still be held");
    ensure!(lock.acquire_timeout(&other, Duration::from_millis(200)).await?.is_none(), "should still be held");
    ensure!(inner.release().await?.is_some_and(|released| released.released), "the last guard should release");
    ensure!(lock.acquire_timeout(&other, CLUSTER_TIMEOUT).await?.is_some(), "should be free");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_election_survives_raft_leader_kill() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut cluster = start_cluster("client_election_survives_raft_leader_kill", 3).await?;
    let (anna, ben) = (connect_as(&cluster, "anna").await?, connect_as(&cluster, "ben").await?);
    let observer = connect_as(&cluster, "observer").await?;
    let election = observer.election("office");
    ensure!(election.leader().await?.is_none(), "expected no leader yet");
    let mut leaders = election.observe();
    let mut watch = observer.watch(WatchTarget::Lock("office".to_owned()));
    let WatchItem::Started { .. } =
        with_timeout("the watch starts", watch.next()).await?.context("the watch ended")??
    else {
        bail!("expected Started first")
    };
    let mut seen: Vec<Leader> = Vec::new();
    let mut next = async || -> Result<Leader> {
        let leader = with_timeout("a leader is seen", leaders.next()).await?.context("the watch ended")??;
        if let Some(last) = seen.last() {
            ensure!((last.token, last.version) < (leader.token, leader.version), "{last:?} then {leader:?}");
        }
        seen.push(leader.clone());
        Ok(leader)
    };
    let mut first = anna.election("office").campaign("anna").await?;
    ensure!(next().await?.owner == "anna", "anna should lead");
    let ben_election = ben.election("office");
    let second = tokio::spawn(async move { ben_election.campaign("ben").await });
    wait_for_waiters(&observer, "office", 1).await?;
    let leader = cluster.wait_for_leader().await?;
    cluster.node_mut(leader).kill()?;
    cluster.wait_for_leader().await?;
    first.proclaim("still anna").await?;
    let proclaimed = next().await?;
    ensure!((proclaimed.value.as_slice(), proclaimed.version) == (b"still anna", 1), "{proclaimed:?}");
    ensure!(first.resign().await?.released, "was not the leader");
    let second = with_timeout("the next one leads", second).await???;
    let elected = next().await?;
    ensure!((elected.owner.as_str(), elected.token) == ("ben", second.token()), "{elected:?}");
    // The watch delivers every grant exactly once and in order, even across a failover.
    let mut tokens: Vec<u64> = Vec::new();
    while tokens.last() != Some(&second.token().0) {
        match with_timeout("the watch goes on", watch.next()).await?.context("the watch ended")?? {
            WatchItem::Event(event) if event.r#type() == leasehold_client::EventType::Granted => {
                tokens.push(event.token)
            }
            WatchItem::Gap { after, from } => bail!("a gap from {after:?} to {from:?}"),
            _ => {}
        }
    }
    ensure!(tokens == [seen[0].token.0, second.token().0], "{tokens:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_releases_locks_and_crash_lets_them_expire() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = start_cluster("shutdown_releases_locks_and_crash_lets_them_expire", 1).await?;
    let other = connect_as(&cluster, "other").await?;
    let anna = connect_as(&cluster, "anna").await?;
    let held: Vec<Guard> = vec![anna.lock("a").acquire().await?, anna.lock("b").acquire().await?];
    let session = held[0].session().context("no default session")?;
    let waiting = tokio::spawn(anna.lock("a").acquire());
    wait_for_waiters(&other, "a", 1).await?;
    let work = async move { [held[0].lost().await, held[1].lost().await] };
    let (is_complete, losses) = tokio::join!(anna.shutdown(CLUSTER_TIMEOUT), work);
    ensure!(is_complete && losses == [Loss::Closed, Loss::Closed], "{is_complete} {losses:?}");
    ensure!(waiting.await?.is_err(), "shutdown should end the wait");
    for name in ["a", "b"] {
        let lock = other.get(name).await?;
        ensure!(lock.holders.is_empty() && lock.waiter_count == 0, "{lock:?}");
    }
    ensure!(other.get_session(session).await?.reason() == LossReason::LeaseClosed, "wrong end reason");

    let options = ClientOptions { session_ttl: Duration::from_millis(800), ..ClientOptions::new(cluster.endpoints()) };
    let crashed = Client::connect(options).await?;
    // A closed client renews its guards, so only a lock without one behaves as after a crash.
    let session = crashed.default_session().await?;
    let Acquisition::Acquired(held) = crashed.raw(["a"]).session(session.id()).run(Wait::Try).await? else {
        bail!("the lock is not free");
    };
    let token: Token = held.token;
    crashed.close();
    let next = with_timeout("it runs out", other.lock("a").acquire()).await??;
    ensure!(next.token() > token && !session.is_alive(), "{next:?}");
    ensure!(other.get("a").await?.last_lost() == LossReason::Expired, "should have expired");
    Ok(())
}

/// There are more waiters than a single log entry may grant the lock to. Later entries must grant it to the rest.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_shared_waiters_are_all_granted() -> Result<()> {
    const CLIENT_COUNT: usize = 5;
    const WAITERS_PER_CLIENT: usize = 1_000;
    let _permit = acquire_cluster_permit().await;
    let cluster = start_cluster("thousands_of_shared_waiters_are_all_granted", 3).await?;
    let writer = connect_as(&cluster, "writer").await?;
    let gate = writer.lock("gate").acquire().await?;
    let mut readers = Vec::new();
    for number in 0..CLIENT_COUNT {
        let reader = connect_as(&cluster, &format!("reader-{number}")).await?;
        readers.push(tokio::spawn(async move {
            let waits = (0..WAITERS_PER_CLIENT).map(|_| reader.lock("gate").shared().acquire());
            let guards = futures_util::future::try_join_all(waits).await?;
            ensure!(guards.iter().all(Guard::is_held), "a guard was lost");
            Ok((reader, guards))
        }));
    }
    wait_for_waiters(&writer, "gate", (CLIENT_COUNT * WAITERS_PER_CLIENT) as u32).await?;
    gate.release().await?;
    let mut all = Vec::new();
    for reader in readers {
        all.push(with_timeout("all readers have it", reader).await???);
    }
    let lock = writer.get("gate").await?;
    ensure!(lock.waiter_count == 0 && lock.delay_left_ms == 0, "{lock:?}");
    Ok(())
}
