//! Tests for `leasehold dev --nodes`.

use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{BackgroundProcess, leasehold, path_with_binary, run};

#[test]
fn dev_cluster_prints_variables_restarts_killed_node_and_cleans_up() {
    let mut dev = BackgroundProcess::start(leasehold().args(["dev", "--nodes=3"]));
    let dir = dev.read_line().rsplit(" in ").next().unwrap().to_owned();
    dev.read_line_containing("NODE");
    let pid = dev.read_line().split_whitespace().nth(1).unwrap().parse().unwrap();
    let exports: Vec<_> = (0..6).map(|_| dev.read_line_containing("export ")).collect();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    let script =
        format!("{}\nleasehold acquire a && echo $LEASEHOLD_REDIS_URL $DAPR_HTTP_ENDPOINT", exports.join("\n"));
    let output = run(Command::new("sh").args(["-c", &script]).env("PATH", path_with_binary())).expect_success();
    assert!(output.stdout.contains("redis://127.0.0.1:") && output.stdout.contains(" http://127.0.0.1:"), "{output:?}");
    dev.read_line_containing("node 1 is running again");
    assert!(Path::new(&dir).exists());
    dev.signal(Signal::TERM);
    assert_eq!((dev.wait().code, Path::new(&dir).exists()), (0, false));
}
