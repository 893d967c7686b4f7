//! What is done to a healthy cluster.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{PATIENCE, eventually};

use super::page::Runbook;
use super::site::Site;

/// Exit code of a node that was removed.
const REMOVED: i32 = 65;

/// Under load: no lock is lost, and no call fails.
pub(crate) async fn upgrade(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    let stop = runbook.next("systemctl stop")?;
    let transfer = runbook.next("leasehold cluster transfer-leader")?;
    let can_stop = runbook.next("leasehold cluster can-stop")?;
    let restart = runbook.next("systemctl restart")?;
    let health = runbook.next("leasehold cluster health")?;
    let raise = runbook.next("leasehold cluster raise-level")?;
    let load = site.load().await?;
    let leader = site.whole().await?;
    let followers: Vec<u64> = site.running().into_iter().filter(|id| *id != leader).collect();
    for id in followers.into_iter().chain([leader]) {
        if site.whole().await? == id {
            site.run(id, &transfer).await?;
        }
        // Without the wait, which keeps each node queued for 15 s.
        let can_stop = can_stop.replace("--wait 10m", "");
        let is_safe = || async { site.run_in_shell(id, &can_stop).await.ok() };
        eventually(PATIENCE, "the node can stop", is_safe).await?;
        site.run(id, &restart).await?;
        site.ready(id).await?;
        site.whole().await?;
        site.run(id, &health).await?;
    }
    load.finish("an upgrade").await?;
    site.run(1, &raise).await?;
    // Somebody forgets to transfer the leadership.
    let load = site.load().await?;
    let leader = site.whole().await?;
    site.run(leader, &stop).await?;
    ensure!(site.whole_without(1).await? != leader, "it has stopped");
    site.run(leader, "systemctl start leasehold").await?;
    site.whole().await?;
    load.finish("a stop of the leader").await
}

pub(crate) async fn members(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    site.serve(4, &runbook.next("leasehold serve --node-id 4 --join")?)?;
    site.ready(4).await?;
    site.list_peers(&[1, 2, 3], &[1, 2, 3, 4])?;
    site.check().await?;
    site.run(1, &runbook.next("leasehold cluster remove 4")?).await?;
    site.list_peers(&[1, 2, 3], &[1, 2, 3])?;
    let ended = || std::future::ready(site.machine(4).ended().ok().flatten());
    let status = eventually(PATIENCE, "the removed node stops", ended).await?;
    ensure!(status.code() == Some(REMOVED), "it ended with {status}:\n{}", site.machine(4).last_words());
    site.whole().await?;
    // One moves, and the others find it. Then all of them do.
    for moving in [&[3][..], &[1, 2, 3]] {
        for id in moving {
            site.machine(*id).stop()?;
            site.run(*id, "cp -a /var/lib/leasehold /var/lib/moved").await?;
            site.machine(*id).empty()?;
            site.run(*id, "mv /var/lib/moved /var/lib/leasehold").await?;
            site.readdress(*id)?;
        }
        site.list_peers(moving, &[1, 2, 3])?;
        for id in moving {
            site.run(*id, "systemctl start leasehold").await?;
        }
        site.whole().await.context("after a move")?;
    }
    Ok(())
}
