//! The runbooks of docs/run.md, docs/runbook.md and docs/security.md, followed on real clusters: the commands are
//! those of the pages, in their order.
//!
//! After each runbook the cluster must be whole, serve without the nodes that it should be able to lose, and still know
//! a lock that was held before. A command that is not run fails the test. So does one that has changed where the test
//! expects another.
//!
//! A new runbook needs nothing here if its commands can be run one after the other on one machine. Otherwise it gets a
//! function, and a line in [`follow`].

mod changing;
mod encryption;
mod failures;
mod forming;
mod load;
mod machine;
mod page;
mod site;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use leasehold_tests::turn;

use page::{RUN, RUNBOOK, Runbook, SECURITY, runbooks};
use site::Site;

/// Runbooks that say what to do, and give no command.
const WITHOUT_COMMANDS: [&str; 1] = ["Frequent elections or slow writes"];

async fn follow(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    match runbook.heading.as_str() {
        "One node" => Box::pin(forming::one_node(site, runbook)).await,
        "Three nodes" => Box::pin(forming::three_nodes(site, runbook)).await,
        "Upgrade" => Box::pin(changing::upgrade(site, runbook)).await,
        "Add, remove and move nodes" => Box::pin(changing::members(site, runbook)).await,
        "Disk full" => Box::pin(failures::full_disk(site, runbook)).await,
        "No failure tolerance left" => Box::pin(failures::one_failure(site, runbook)).await,
        "Frequent elections or slow writes" => Box::pin(failures::slow_disks(site)).await,
        "A node lost its data" => Box::pin(failures::lost_data(site, runbook)).await,
        "State divergence" => Box::pin(failures::differing_node(site, runbook)).await,
        "A node was rolled back" => Box::pin(failures::older_copy(site, runbook)).await,
        "Corrupt data directory" => Box::pin(failures::damaged_folder(site, runbook)).await,
        "Nodes of different clusters" => Box::pin(failures::different_clusters(site, runbook)).await,
        "Loss of quorum" => Box::pin(failures::lost_majority(site, runbook)).await,
        "Restore the cluster" => Box::pin(failures::recovered(site, runbook)).await,
        _ => Box::pin(site.run_all(1, runbook)).await,
    }
}

/// Follows one runbook, and looks at what it leaves.
async fn follow_one(site: &mut Site, runbook: &mut Runbook) -> Result<()> {
    follow(site, runbook).await?;
    runbook.has_ended()?;
    Box::pin(site.check()).await.context("afterwards")
}

/// Follows these runbooks one after the other, on one cluster.
#[expect(clippy::print_stderr, reason = "which runbooks were followed belongs to the output of the test")]
async fn follow_all(mut site: Site, runbooks: impl Iterator<Item = Runbook>) -> Result<()> {
    let mut flaws = Vec::new();
    for mut runbook in runbooks.filter(|it| it.has_commands() || WITHOUT_COMMANDS.contains(&it.heading.as_str())) {
        let place = format!("{}:{}: {}", runbook.page, runbook.line, runbook.heading);
        eprintln!("{place}");
        if let Err(flaw) = follow_one(&mut site, &mut runbook).await {
            flaws.push(format!("{place}: {flaw:#}"));
            // The next one begins with a sound cluster.
            site = Site::new()?;
            form(&mut site).await.context(flaws.join("\n"))?;
        }
    }
    ensure!(flaws.is_empty(), "{}", flaws.join("\n"));
    Ok(())
}

/// All parts of a page.
fn parts(page: &'static str) -> Result<Vec<Runbook>> {
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page))?;
    Ok(runbooks(page, &text))
}

/// The runbook that forms a cluster of three nodes.
fn forming() -> Result<Runbook> {
    let forming = parts(RUN)?.into_iter().find(|runbook| runbook.heading == "Three nodes");
    forming.context("a cluster can be formed")
}

/// Forms a cluster of three nodes as the page says.
async fn form(site: &mut Site) -> Result<()> {
    Box::pin(forming::three_nodes(site, &mut forming()?)).await?;
    site.whole().await.map(drop)
}

/// Takes longer than 5 s: nodes are restarted many times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_formed_upgraded_and_changed_as_the_page_says() -> Result<()> {
    let _turn = turn().await;
    follow_all(Site::new()?, parts(RUN)?.into_iter()).await
}

/// Takes longer than 5 s: nodes fail in many ways.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_survives_failures_as_the_page_says() -> Result<()> {
    let _turn = turn().await;
    let mut site = Site::new()?;
    form(&mut site).await?;
    follow_all(site, parts(RUNBOOK)?.into_iter()).await
}

/// Takes longer than 5 s: all nodes are restarted six times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_encrypted_and_gets_another_secret_as_the_page_says() -> Result<()> {
    let _turn = turn().await;
    let mut site = Site::new()?;
    Box::pin(forming::by_units(&mut site, &mut forming()?)).await?;
    for mut runbook in parts(SECURITY)? {
        let place = format!("{SECURITY}:{}: {}", runbook.line, runbook.heading);
        match runbook.heading.as_str() {
            "Enable TLS" => Box::pin(encryption::make_secret(&mut site, &mut runbook)).await,
            "Convert a running cluster" => Box::pin(encryption::convert(&mut site, &mut runbook)).await,
            "Change the secret" => Box::pin(encryption::change(&mut site, &mut runbook)).await,
            _ => continue,
        }
        .context(place)?;
    }
    ensure!(site.is_encrypted(), "{SECURITY} has no runbooks any more");
    site.serves().await
}
