//! A lock around a deploy or Terraform.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::{Result, ensure};
use leasehold_tests::Dev;
use leasehold_tests::document::Ids;

use super::host::Host;
use super::page::{DEPLOY, Recipe};

const LOST: i32 = 76;
/// Something to apply that needs no provider. It shows who has the lock meanwhile.
const MAIN: &str = r#"
resource "terraform_data" "subnet" {
  provisioner "local-exec" {
    command = "leasehold get terraform/prod"
  }
}
"#;

/// The blocks of the recipe.
struct Page {
    deploy: String,
    refused: String,
    take: String,
    terraform: String,
    freeze: String,
}

impl Page {
    fn read() -> Result<Self> {
        let mut recipe = Recipe::read(DEPLOY)?;
        let (deploy, refused, take) = (recipe.next("sh")?, recipe.next("text")?, recipe.next("sh")?);
        Ok(Self { deploy, refused, take, terraform: recipe.next("sh")?, freeze: recipe.next("sh")? })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn others_see_who_deploys_and_can_take_the_lock_away() -> Result<()> {
    let page = Page::read()?;
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    let home = folder.path().join("laptop");
    fs::create_dir(&home)?;
    fs::write(home.join("deploy"), "#!/bin/sh\necho deploying\nexec sleep 1000\n")?;
    fs::set_permissions(home.join("deploy"), fs::Permissions::from_mode(0o755))?;
    let mut alice = Host::shell("laptop", folder.path(), &dev, &format!("USER=alice\n{}", page.deploy))?;
    alice.says("deploying").await?;

    let mut ids = Ids::default();
    let told = dev.shell(&format!("USER=bob\nexec 2>&1\n{}[ $? = 75 ]", page.deploy))?;
    ids.compare(&page.refused, &told)?;
    dev.shell(&ids.for_run(&page.take))?;
    let status = alice.ended().await?;
    ensure!(status.code() == Some(LOST) && alice.said().contains("bob rolls back"), "{status}: {}", alice.said());

    dev.shell(&format!("USER=bob\n{}", page.freeze))?;
    let holder = &dev.lock("shop/deploy")?["holders"][0];
    ensure!(holder["owner"] == "bob: incident", "{holder}");
    Ok(())
}

#[test]
fn terraform_applies_under_the_lock() -> Result<()> {
    let page = Page::read()?;
    // It looks for newer versions of itself otherwise.
    if Command::new("terraform").arg("version").env("CHECKPOINT_DISABLE", "1").output().is_err() {
        leasehold_testkit::report_skipped("terraform is not installed; its recipe is not run");
        return Ok(());
    }
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    fs::write(folder.path().join("main.tf"), MAIN)?;
    let lines = format!("USER=alice\nterraform init >&2 && echo yes | {}", page.terraform);
    let mut shell = Command::new("sh");
    shell.args(["-c", &lines]).current_dir(&folder).env("CHECKPOINT_DISABLE", "1");
    let said = dev.run(&mut shell)?;
    ensure!(said.contains("alice: new subnets") && said.contains("Apply complete! Resources: 1 added"), "{said}");
    Ok(())
}
