//! Tests the recipe for locking around a deploy or a Terraform run.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::{Result, ensure};
use leasehold_system_tests::DevNode;
use leasehold_system_tests::transcript::IdMap;

use super::host::Host;
use super::page::{DEPLOY_HEADING, Recipe};

const EXIT_LOCK_LOST: i32 = 76;
/// A Terraform configuration that needs no provider. It prints the lock's holder while it is being applied.
const MAIN_TF: &str = r#"
resource "terraform_data" "subnet" {
  provisioner "local-exec" {
    command = "leasehold get terraform/prod"
  }
}
"#;

/// The code blocks of the recipe.
struct DeployRecipe {
    deploy_command: String,
    denied_output: String,
    force_release_command: String,
    terraform_command: String,
    freeze_command: String,
}

impl DeployRecipe {
    fn read() -> Result<Self> {
        let mut recipe = Recipe::read(DEPLOY_HEADING)?;
        let (deploy, denied_output, force_release_command) =
            (recipe.next_block("sh")?, recipe.next_block("text")?, recipe.next_block("sh")?);
        Ok(Self {
            deploy_command: deploy,
            denied_output,
            force_release_command,
            terraform_command: recipe.next_block("sh")?,
            freeze_command: recipe.next_block("sh")?,
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deploy_lock_shows_holder_and_can_be_force_released() -> Result<()> {
    let page = DeployRecipe::read()?;
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let home = dir.path().join("laptop");
    fs::create_dir(&home)?;
    fs::write(home.join("deploy"), "#!/bin/sh\necho deploying\nexec sleep 1000\n")?;
    fs::set_permissions(home.join("deploy"), fs::Permissions::from_mode(0o755))?;
    let mut alice = Host::start_shell("laptop", dir.path(), &dev, &format!("USER=alice\n{}", page.deploy_command))?;
    alice.wait_for_output("deploying").await?;

    let mut ids = IdMap::default();
    let output = dev.run_shell(&format!("USER=bob\nexec 2>&1\n{}[ $? = 75 ]", page.deploy_command))?;
    ids.compare(&page.denied_output, &output)?;
    dev.run_shell(&ids.to_run_ids(&page.force_release_command))?;
    let status = alice.wait_for_exit().await?;
    ensure!(
        status.code() == Some(EXIT_LOCK_LOST) && alice.output().contains("bob rolls back"),
        "{status}: {}",
        alice.output()
    );

    dev.run_shell(&format!("USER=bob\n{}", page.freeze_command))?;
    let holder = &dev.get_lock("shop/deploy")?["holders"][0];
    ensure!(holder["owner"] == "bob: incident", "{holder}");
    Ok(())
}

#[test]
fn terraform_apply_runs_under_lock() -> Result<()> {
    let page = DeployRecipe::read()?;
    // `CHECKPOINT_DISABLE` stops Terraform from checking for updates.
    if Command::new("terraform").arg("version").env("CHECKPOINT_DISABLE", "1").output().is_err() {
        leasehold_testkit::report_skipped("terraform is not installed; its recipe is not run");
        return Ok(());
    }
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    fs::write(dir.path().join("main.tf"), MAIN_TF)?;
    let lines = format!("USER=alice\nterraform init >&2 && echo yes | {}", page.terraform_command);
    let mut shell = Command::new("sh");
    shell.args(["-c", &lines]).current_dir(&dir).env("CHECKPOINT_DISABLE", "1");
    let output = dev.run_program(&mut shell)?;
    ensure!(output.contains("alice: new subnets") && output.contains("Apply complete! Resources: 1 added"), "{output}");
    Ok(())
}
