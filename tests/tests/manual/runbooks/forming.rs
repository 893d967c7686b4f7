//! "One node" and "Three nodes".

use anyhow::{Context, Result};

use super::page::Runbook;
use super::site::Site;

pub(crate) async fn one_node(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    site.serve(1, &runbook.next("leasehold serve --data-dir")?)?;
    site.whole().await?;
    site.hold().await?;
    // It keeps its data.
    site.machine(1).kill()?;
    site.machine(1).start()?;
    Ok(())
}

/// Forms a cluster of three nodes by the commands for systemd alone.
pub(crate) async fn by_units(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    runbook.next("leasehold serve --node-id 1")?;
    site.set_up = std::iter::from_fn(|| runbook.next_of_all()).collect();
    for id in 1..=3 {
        site.set_up(id).await?;
    }
    site.whole().await?;
    site.hold().await.map(drop)
}

pub(crate) async fn three_nodes(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    for id in site.running() {
        site.machine(id).stop()?;
        site.machine(id).empty()?;
    }
    let first = runbook.next("leasehold serve --node-id 1")?;
    let (own, peers) = first.split_once(" --peers ").context("all nodes are listed")?;
    for id in 1..=3 {
        // "Its own id and addresses, and the same --peers."
        let own = own.replace("--node-id 1", &format!("--node-id {id}")).replace("10.0.0.1:", &format!("10.0.0.{id}:"));
        site.serve(id, &format!("{own} --peers {peers}"))?;
    }
    site.whole().await?;
    site.hold().await?;
    site.check().await?;
    // systemd takes over, with the same data.
    site.set_up.clear();
    while let Some(command) = runbook.next_of_all() {
        site.set_up.push(command);
    }
    for id in 1..=3 {
        site.machine(id).stop()?;
    }
    for id in 1..=3 {
        site.set_up(id).await?;
    }
    Ok(())
}
