//! One scheduler for several hosts.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::{Result, ensure};
use leasehold_testkit::clients::tools;
use leasehold_tests::{Dev, programs};
use rustix::process::Signal;

use super::host::{Host, first_to_say, wait_for_waiters};
use super::page::{Recipe, SCHEDULER};

/// A task that is due every second. It says when it is sent.
const TASKS: &str = r#"
from celery import Celery, signals

app = Celery("tasks", broker="memory://")
app.conf.beat_schedule = {"clean-up": {"task": "clean_up", "schedule": 1.0}}
app.conf.beat_cron_starting_deadline = 60


@signals.before_task_publish.connect
def sent(**_):
    print("the task is sent", flush=True)
"#;

/// The hosts but the one that runs the jobs, which is killed.
async fn without_the_first(mut hosts: Vec<Host>, dev: &Dev, lock: &str, words: &str) -> Result<Vec<Host>> {
    let first = first_to_say(&hosts, words).await?;
    wait_for_waiters(dev, lock, hosts.len() as u64 - 1).await?;
    let first = hosts.swap_remove(first);
    ensure!(hosts.iter().all(|host| !host.said().contains(words)), "two hosts run the jobs");
    first.signal(Signal::KILL)?;
    Ok(hosts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_celery_beat_sends_the_tasks_and_another_one_when_it_dies() -> Result<()> {
    let mut recipe = Recipe::read(SCHEDULER)?;
    let (command, _) = (recipe.next("sh")?, recipe.next("python")?);
    let Some(python) = tools::python(&["celery"])? else { return Ok(()) };
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    fs::write(folder.path().join("tasks.py"), TASKS)?;
    // Its own script stands wherever the package was installed.
    let celery = folder.path().join("celery");
    fs::write(&celery, format!("#!/bin/sh\nexec '{}' -m celery \"$@\"\n", python.command().get_program().display()))?;
    fs::set_permissions(&celery, fs::Permissions::from_mode(0o755))?;
    let start = |name: &&str| {
        let mut host = Command::new("sh");
        host.args(["-c", &format!("PATH=$HOSTS:$PATH\n{command}")]);
        host.env("HOSTS", folder.path()).env("PYTHONPATH", folder.path()).env("PYTHONUNBUFFERED", "1");
        Host::start(name, folder.path(), &dev, host)
    };
    let hosts = ["anna", "ben", "carla"].iter().map(start).collect::<Result<Vec<_>>>()?;
    let hosts = without_the_first(hosts, &dev, "celery-beat", "the task is sent").await?;
    first_to_say(&hosts, "the task is sent").await.map(drop)
}

/// Takes longer than 5 s: the lock of a program that was killed runs out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_of_apscheduler_run_on_one_host_and_end_with_its_lock() -> Result<()> {
    let mut recipe = Recipe::read(SCHEDULER)?;
    let (_, program) = (recipe.next("sh")?, recipe.next("python")?);
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    let mut hosts = Vec::new();
    for name in ["anna", "ben", "carla"] {
        let Some(program) = programs::python(&program, &["apscheduler"], &folder.path().join(name))? else {
            return Ok(());
        };
        hosts.push(Host::start(name, folder.path(), &dev, program)?);
    }
    let mut hosts = without_the_first(hosts, &dev, "jobs", "cleaning up").await?;
    let second = first_to_say(&hosts, "cleaning up").await?;
    let token = dev.token("jobs").unwrap_or_default();
    dev.shell(&format!("leasehold force-release jobs {token} --reason 'it has to move'"))?;
    let status = hosts[second].ended().await?;
    ensure!(!status.success() && hosts[second].said().contains("it has to move"), "{}", hosts[second].said());
    first_to_say(&hosts[1 - second..=1 - second], "cleaning up").await.map(drop)
}
