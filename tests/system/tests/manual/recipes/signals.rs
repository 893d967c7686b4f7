//! Sends SIGINT and SIGTERM to every recipe in the middle of its work. The lock must stay held until that work ends.
//!
//! The work holds a `flock` on the file `working`, so the kernel reports whether it is still running.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{DevNode, programs};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, eventually};
use leasehold_testkit::third_party::tools;
use rustix::fs::{FlockOperation, flock};
use rustix::process::Signal;

use super::host::Host;
use super::page::{APSCHEDULER_HEADING, CI_HEADING, LEADER_HEADING, METRICS_HEADING, page_code_blocks};

/// Text that identifies each code block of docs/recipes.md that works under a lock, and the name of that lock.
const RECIPES: [(&str, &str); 9] = [
    ("celery -A", "celery-beat"),
    ("bin/worker", "billing-worker"),
    ("./migrate", "shop/migrations"),
    ("bin/backup", "backup"),
    ("./deploy", "shop/deploy"),
    ("terraform apply", "terraform/prod"),
    ("--priority", "shop/deploy"),
    ("./train", "gpus"),
    ("def lead", "report"),
];
/// The heading of each such block in docs/reference/clients.md, and the name of its lock.
const REFERENCE_RECIPES: [(&str, &str); 3] =
    [(APSCHEDULER_HEADING, "jobs"), (LEADER_HEADING, "report"), (METRICS_HEADING, "orders/42")];
/// Its child ignores both signals, and so outlasts it by two seconds.
const SHELL_WORK: &str = r#"#!/bin/sh
cd "$HOME"
(trap '' INT TERM; exec flock -F working sh -c 'until [ -e signaled ]; do sleep 0.02; done; sleep 2') &
wait
"#;
/// Makes `print` the work. It continues for a second after the signal, unless the signal interrupts it.
const PYTHON_WORK: &str = r#"
def print(*_, **__):
    import fcntl, os, time
    with open("working") as working:
        fcntl.flock(working, fcntl.LOCK_EX)
        while not os.path.exists("signaled"):
            time.sleep(0.01)
        time.sleep(1)
"#;
/// Makes `fetch` the work. It continues for a second after the signal.
const TYPESCRIPT_WORK: &str = r#"
import { execFile } from "node:child_process";
const work = "trap '' INT TERM; exec flock -F working sh -c 'until [ -e signaled ]; do sleep 0.02; done; sleep 1'";
globalThis.fetch = () => new Promise((resolve) => execFile("sh", ["-c", work], () => resolve(new Response())));
"#;
const MAIN_TF: &str = r#"
resource "terraform_data" "subnet" {
  provisioner "local-exec" {
    command = "./deploy"
  }
}
"#;

fn is_working(home: &Path) -> bool {
    File::open(home.join("working")).is_ok_and(|file| flock(file, FlockOperation::NonBlockingLockShared).is_err())
}

/// Runs `program` with SIGINT at its default, which a background job would inherit as ignored.
fn wrap(program: &Command) -> Command {
    let mut command = Command::new("env");
    command.arg("--default-signal=INT").arg(program.get_program()).args(program.get_args());
    command.envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}

fn shell_command(text: &str, home: &Path) -> Result<Option<Command>> {
    let unit_command = text.lines().find_map(|line| line.strip_prefix("ExecStart="));
    let mut line = unit_command.or(text.lines().last()).context("an empty block")?.replace("/usr/local/bin/", "");
    line = line.trim_start_matches(['0', '3', '*', ' ']).to_owned();
    let mut scripts =
        ["migrate", "backup", "deploy", "train", "worker"].map(|name| (name, SHELL_WORK.to_owned())).to_vec();
    if line.contains("celery") {
        let Some(python) = tools::find_python(&["celery"])? else { return Ok(None) };
        fs::write(home.join("tasks.py"), "from celery import Celery\napp = Celery('tasks', broker='memory://')\n")?;
        let python = python.command().get_program().display().to_string();
        scripts.push(("celery", format!("#!/bin/sh\nexec flock -F working '{python}' -m celery \"$@\"\n")));
    }
    if line.contains("terraform") {
        if Command::new("terraform").arg("version").env("CHECKPOINT_DISABLE", "1").output().is_err() {
            leasehold_testkit::report_skipped("terraform is not installed; its recipe gets no signal");
            return Ok(None);
        }
        fs::write(home.join("main.tf"), MAIN_TF)?;
        line = format!("export CHECKPOINT_DISABLE=1; terraform init && {line} -auto-approve");
    }
    for (name, script) in scripts {
        fs::write(home.join(name), script)?;
        fs::set_permissions(home.join(name), fs::Permissions::from_mode(0o755))?;
    }
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("export HOME=$PWD PATH=$PWD:$PATH; {line}")]);
    Ok(Some(wrap(&shell)))
}

fn command(language: &str, text: &str, home: &Path) -> Result<Option<Command>> {
    Ok(match language {
        "python" => {
            let modules: Vec<_> = ["apscheduler", "opentelemetry"].into_iter().filter(|it| text.contains(it)).collect();
            programs::python_command(&format!("{PYTHON_WORK}{text}"), &modules, home)?.map(|python| wrap(&python))
        }
        "ts" => programs::typescript_command(&format!("{TYPESCRIPT_WORK}{text}"), home)?.map(|node| wrap(&node)),
        _ => shell_command(text, home)?,
    })
}

async fn interrupt(language: &str, text: &str, lock: &str, signal: Signal) -> Result<()> {
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let home = dir.path().join("host");
    fs::create_dir(&home)?;
    File::create(home.join("working"))?;
    let Some(command) = command(language, text, &home)? else { return Ok(()) };
    let mut host = Host::start("host", dir.path(), &dev, command)?;
    let token = || async { dev.holder_token(lock).filter(|_| is_working(&home)) };
    let token = eventually(CLUSTER_TIMEOUT, "the work begins", token).await.with_context(|| host.output())?;
    host.signal(signal)?;
    File::create(home.join("signaled"))?;
    let has_overlap = || async {
        let is_held = dev.get_lock(lock).ok()?["holders"][0]["token"] == token.to_string().as_str();
        let is_working = is_working(&home);
        (!is_held || !is_working).then_some(is_working)
    };
    let has_overlap = eventually(CLUSTER_TIMEOUT, "the work ends", has_overlap).await.with_context(|| host.output())?;
    ensure!(!has_overlap, "the lock is free while the work runs: {}", host.output());
    host.wait_for_exit().await.map(drop)
}

async fn interrupt_every_recipe(signal: Signal) -> Result<()> {
    let probe = Command::new("env").args(["--default-signal=INT", "flock", "--version"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        leasehold_testkit::report_skipped("GNU env or flock is not installed; the recipes get no signal");
        return Ok(());
    }
    let (blocks, mut headings) = (page_code_blocks("recipes.md")?, BTreeSet::new());
    let reference = page_code_blocks("reference/clients.md")?;
    let in_reference = |(heading, lock)| (reference.iter().find(|block| block.heading == heading), lock);
    let mut recipes = Vec::from(REFERENCE_RECIPES.map(in_reference));
    recipes.extend(RECIPES.map(|(text, lock)| (blocks.iter().find(|block| block.text.contains(text)), lock)));
    for (block, lock) in recipes {
        let block = block.with_context(|| format!("no recipe uses {lock}"))?;
        headings.insert(&block.heading);
        interrupt(&block.language, &block.text, lock, signal).await.with_context(|| block.text.clone())?;
    }
    // No process holds the lock of the CI recipe.
    let is_covered = |heading: &String| headings.contains(heading) || heading == CI_HEADING;
    ensure!(blocks.iter().all(|block| is_covered(&block.heading)), "only these got a signal: {headings:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_recipe_frees_its_lock_early_after_sigint() -> Result<()> {
    interrupt_every_recipe(Signal::INT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_recipe_frees_its_lock_early_after_sigterm() -> Result<()> {
    interrupt_every_recipe(Signal::TERM).await
}
