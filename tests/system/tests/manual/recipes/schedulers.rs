//! Tests the recipe for running one scheduler across several hosts.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::{Result, ensure};
use leasehold_system_tests::{DevNode, programs};
use leasehold_testkit::third_party::tools;
use rustix::process::Signal;

use super::host::{Host, wait_for_first_to_print, wait_for_waiters};
use super::page::{APSCHEDULER_HEADING, Recipe, SCHEDULER_HEADING};

/// A Celery task that is due every second. Prints a line each time the task is published.
const CELERY_TASKS: &str = r#"
from celery import Celery, signals

app = Celery("tasks", broker="memory://")
app.conf.beat_schedule = {"clean-up": {"task": "clean_up", "schedule": 1.0}}
app.conf.beat_cron_starting_deadline = 60


@signals.before_task_publish.connect
def sent(**_):
    print("the task is sent", flush=True)
"#;

/// Kills the host that runs the jobs and returns the remaining hosts.
async fn kill_active_host(mut hosts: Vec<Host>, dev: &DevNode, lock: &str, marker: &str) -> Result<Vec<Host>> {
    let first = wait_for_first_to_print(&hosts, marker).await?;
    wait_for_waiters(dev, lock, hosts.len() as u64 - 1).await?;
    let first = hosts.swap_remove(first);
    ensure!(hosts.iter().all(|host| !host.output().contains(marker)), "two hosts run the jobs");
    first.signal(Signal::KILL)?;
    Ok(hosts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn celery_beat_runs_on_one_host_and_fails_over() -> Result<()> {
    let command = Recipe::read(SCHEDULER_HEADING)?.next_block("sh")?;
    let Some(python) = tools::find_python(&["celery"])? else { return Ok(()) };
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    fs::write(dir.path().join("tasks.py"), CELERY_TASKS)?;
    // Use a wrapper, because the location of Celery's own script depends on the installation.
    let celery = dir.path().join("celery");
    fs::write(&celery, format!("#!/bin/sh\nexec '{}' -m celery \"$@\"\n", python.command().get_program().display()))?;
    fs::set_permissions(&celery, fs::Permissions::from_mode(0o755))?;
    let start = |name: &&str| {
        let mut host = Command::new("sh");
        host.args(["-c", &format!("PATH=$HOSTS:$PATH\n{command}")]);
        host.env("HOSTS", dir.path()).env("PYTHONPATH", dir.path()).env("PYTHONUNBUFFERED", "1");
        Host::start(name, dir.path(), &dev, host)
    };
    let hosts = ["anna", "ben", "carla"].iter().map(start).collect::<Result<Vec<_>>>()?;
    let hosts = kill_active_host(hosts, &dev, "celery-beat", "the task is sent").await?;
    wait_for_first_to_print(&hosts, "the task is sent").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apscheduler_runs_on_one_host_and_stops_when_lock_is_lost() -> Result<()> {
    let program = Recipe::read_from("reference/clients.md", APSCHEDULER_HEADING)?.next_block("python")?;
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let mut hosts = Vec::new();
    for name in ["anna", "ben", "carla"] {
        let Some(program) = programs::python_command(&program, &["apscheduler"], &dir.path().join(name))? else {
            return Ok(());
        };
        hosts.push(Host::start(name, dir.path(), &dev, program)?);
    }
    let mut hosts = kill_active_host(hosts, &dev, "jobs", "cleaning up").await?;
    let second = wait_for_first_to_print(&hosts, "cleaning up").await?;
    let token = dev.holder_token("jobs").unwrap_or_default();
    dev.run_shell(&format!("leasehold force-release jobs {token} --reason 'it has to move'"))?;
    let status = hosts[second].wait_for_exit().await?;
    ensure!(!status.success() && hosts[second].output().contains("it has to move"), "{}", hosts[second].output());
    wait_for_first_to_print(&hosts[1 - second..=1 - second], "cleaning up").await.map(drop)
}
