//! The procedures of docs/runbook.md.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{PATIENCE, eventually};
use leasehold_testkit::disk::{BYTES_DEFAULT, Disk, skipped};

use super::page::Runbook;
use super::site::Site;

/// Exit code of a node that cannot write.
const FAILED: i32 = 70;
const START: &str = "systemctl start leasehold";

pub(crate) async fn full_disk(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    if !skipped("the runbook of a full disk")? {
        let disk = Disk::create(site.folder(), "small", BYTES_DEFAULT)?;
        let filled = Box::pin(fill_disk(site, &disk)).await;
        if filled.is_err() {
            // Nothing may use the disk when it goes.
            site.machine(3).kill()?;
        }
        filled?;
    }
    site.run(3, &runbook.next("leasehold cluster status")?).await?;
    site.run(3, &runbook.next("du -sh")?).await.map(drop)
}

/// Node 3 lies on this disk for a while.
async fn fill_disk(site: &mut Site, disk: &Disk) -> Result<()> {
    let mount = disk.path();
    let mount = mount.display();
    site.machine(3).stop()?;
    site.run(3, &format!("mv /var/lib/leasehold {mount} && ln -s {mount}/leasehold /var/lib/leasehold")).await?;
    site.run(3, START).await?;
    site.whole().await?;
    let load = site.load().await?;
    disk.fill(0)?;
    let ended = || std::future::ready(site.machine(3).ended().ok().flatten());
    let ended = eventually(PATIENCE, "the node notices that its disk is full", ended).await?;
    let words = site.machine(3).last_words();
    ensure!(ended.code() == Some(FAILED) && words.contains("No space left on device"), "{ended}:\n{words}");
    site.whole_without(1).await?;
    // "Delete files outside the data folder."
    disk.make_room()?;
    site.run(3, START).await?;
    site.whole().await?;
    load.finish("a full disk").await?;
    site.machine(3).stop()?;
    site.run(3, &format!("rm /var/lib/leasehold && cp -a {mount}/leasehold /var/lib/")).await?;
    site.run(3, START).await.map(drop)
}

pub(crate) async fn one_failure(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    site.machine(2).kill()?;
    site.whole_without(1).await?;
    let told = site.run(1, &runbook.next("leasehold cluster status")?).await?;
    ensure!(told.contains("cannot tolerate another node failure"), "{told}");
    site.run(2, START).await.map(drop)
}

/// Raises the times of all nodes, one after the other.
pub(crate) async fn slow_disks(site: &mut Site) -> Result<()> {
    for id in site.running() {
        let times = [("heartbeat", "\"150ms\""), ("election-min", "\"300ms\""), ("election-max", "\"600ms\"")];
        site.edit(id, &times)?;
        site.run(id, "systemctl restart leasehold").await?;
        site.whole().await?;
    }
    Ok(())
}

pub(crate) async fn lost_data(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    site.machine(3).kill()?;
    site.machine(3).empty()?;
    site.run(3, START).await?;
    site.ready(3).await?;
    site.run(1, &runbook.next("leasehold cluster status")?).await?;
    site.check().await?;
    // The same at another address.
    site.machine(3).kill()?;
    site.machine(3).empty()?;
    site.readdress(3)?;
    site.list_peers(&[1, 2, 3], &[1, 2, 3])?;
    site.run(1, &runbook.next("leasehold cluster remove 3")?).await?;
    site.edit(3, &[("join", "true")])?;
    site.run(3, START).await.map(drop)
}

/// A node that has stopped because its tables differ is started anew like this. Whether it stops is tested elsewhere.
pub(crate) async fn differing_node(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    let dump = runbook.next("leasehold debug log")?.replace("DIR", "/var/lib/leasehold");
    site.machine(2).stop()?;
    let dumped = site.run(2, &dump).await?;
    ensure!(!dumped.trim().is_empty(), "there is nothing to report");
    site.machine(2).empty()?;
    site.run(2, START).await.map(drop)
}

/// Node 3 is put back while node 1 is off. Then both go on without node 2, which alone knows the last lock.
pub(crate) async fn older_copy(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    site.machine(3).stop()?;
    site.run(3, "cp -a /var/lib/leasehold /var/lib/older").await?;
    site.run(3, START).await?;
    site.ready(3).await?;
    site.machine(1).stop()?;
    let token = |taken: String| taken.split_whitespace().find_map(|word| word.parse::<u64>().ok()).context(taken);
    let take = "leasehold acquire payroll --try --ttl 1h";
    let lost = token(site.run_in_shell(2, take).await?)?;
    site.machine(3).stop()?;
    site.machine(2).stop()?;
    site.run(3, "rm -r /var/lib/leasehold").await?;
    site.run(3, "mv /var/lib/older /var/lib/leasehold").await?;
    site.run(3, START).await?;
    site.run(1, START).await?;
    site.ready(1).await?;
    let second = token(site.run_in_shell(1, take).await?)?;
    ensure!(second > lost, "payroll is granted under {second} after {lost}");

    site.run(2, START).await?;
    let ended = || std::future::ready(site.machine(2).ended().ok().flatten());
    let ended = eventually(PATIENCE, "the node hears that the others go on without its last entries", ended).await?;
    let words = site.machine(2).last_words();
    ensure!(ended.code() == Some(FAILED) && words.contains("Raft log conflicts"), "{ended}:\n{words}");
    site.run(2, START).await?;
    site.ready(2).await?;
    let dump = runbook.next("leasehold debug log")?;
    let dumped = site.run(2, &dump).await?;
    ensure!(dumped.contains("payroll"), "the lost lock can be looked up: {dumped}");
    Ok(())
}

/// The log of node 1 is damaged.
pub(crate) async fn damaged_folder(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    site.machine(1).stop()?;
    std::fs::write(site.machine(1).data_dir().join("log").join("mark"), [7; 128])?;
    site.run(1, START).await?;
    let ended = || std::future::ready(site.machine(1).ended().ok().flatten());
    let ended = eventually(PATIENCE, "the node refuses its log", ended).await?;
    let words = site.machine(1).last_words();
    ensure!(ended.code() == Some(FAILED) && words.contains("move this data directory aside"), "{ended}:\n{words}");
    let told = site.run(1, &runbook.next("leasehold cluster status")?).await?;
    ensure!(told.contains("leader") && !told.contains("trouble"), "{told}");
    site.run(1, &runbook.next("mv /var/lib/leasehold")?).await?;
    site.run(1, START).await?;
    site.ready(1).await
}

/// All nodes were started alone. Node 1 is to stay.
pub(crate) async fn different_clusters(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    for id in site.running() {
        site.machine(id).stop()?;
        site.machine(id).empty()?;
    }
    for id in 1..=3 {
        site.list_peers(&[id], &[id])?;
        site.run(id, START).await?;
        site.ready(id).await?;
    }
    site.list_peers(&[1, 2, 3], &[1, 2, 3])?;
    for id in 1..=3 {
        site.machine(id).stop()?;
    }
    for id in 1..=3 {
        site.run(id, START).await?;
    }
    let now = &*site;
    for id in 1..=3 {
        let ask = format!("curl -sS http://10.0.0.{id}:7402/readyz");
        let told =
            || async { now.run_in_shell(id, &ask).await.ok()?.contains("belong to other clusters").then_some(()) };
        eventually(PATIENCE, "/readyz names the other clusters", told).await?;
    }
    let refused = site.run_in_shell(1, "leasehold acquire nightly --try --timeout 1s").await;
    ensure!(refused.is_err(), "a lock is granted beside other clusters: {refused:?}");
    site.run(1, &runbook.next("leasehold ls")?).await?;
    let put_away = [runbook.next("systemctl stop")?, runbook.next("mv /var/lib/leasehold")?];
    for id in [2, 3] {
        for command in &put_away {
            site.run(id, command).await?;
        }
    }
    site.ready(1).await?;
    site.hold().await?;
    for id in [2, 3] {
        site.edit(id, &[("join", "true")])?;
        site.run(id, START).await?;
    }
    site.ready(2).await?;
    site.ready(3).await
}

pub(crate) async fn lost_majority(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    let ask_other = runbook.next("leasehold cluster status")?;
    site.run(1, &ask_other).await?;
    site.machine(2).kill()?;
    site.machine(3).kill()?;
    ensure!(site.run(1, &ask_other).await.is_err(), "node 2 is down");
    let (site_now, ask) = (&*site, "curl -sS http://10.0.0.1:7402/readyz");
    let named = || async {
        let told = site_now.run_in_shell(1, ask).await.ok()?;
        told.contains("unreachable: 2, 3").then_some(())
    };
    if let Err(error) = eventually(PATIENCE, "/readyz names the silent nodes", named).await {
        return Err(error.context(format!("it says: {}", site.run_in_shell(1, ask).await?)));
    }
    site.run(2, START).await?;
    site.run(3, START).await.map(drop)
}

/// Two of three nodes are lost for good, and nobody has made a backup.
pub(crate) async fn recovered(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    let before = site.token().context("a lock is held")?;
    site.machine(2).kill()?;
    site.machine(3).kill()?;
    site.machine(1).stop()?;
    site.run(1, &runbook.next("leasehold cluster backup --data-dir")?).await?;
    let put_away = [runbook.next("date")?, runbook.next("mv /var/lib/leasehold")?];
    for id in 1..=3 {
        for command in &put_away {
            site.run(id, command).await?;
        }
    }
    // In place of an editor for the variable, the flag. The holders of this test are done.
    runbook.next("systemctl edit")?;
    let restore = "leasehold serve --config /etc/leasehold/leasehold.toml --restore leasehold.backup --holders-stopped";
    site.serve(1, restore)?;
    site.run(2, START).await?;
    site.run(3, START).await?;
    site.ready(1).await?;
    site.whole().await?;
    site.run(1, "systemctl restart leasehold").await?;
    site.whole().await?;
    let next = site.hold().await?;
    ensure!(next > before, "the fencing tokens went back from {before} to {next}");
    Ok(())
}
