//! Tests that after `kill -9` of `leasehold lock`, the reaper connects with the wrapper's settings and releases the
//! lock, and that a signal that kills a new reaper ends the job like any other.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::certificates::CertificateAuthority;
use crate::support::processes::child_pids;
use crate::support::{BackgroundProcess, Cluster, TIMEOUT, eventually, leasehold, path_with_binary, run};

/// The start of each test script. The TTL exceeds the test's timeout, so only a release frees the lock.
const LOCK_COMMAND: &str = "exec leasehold lock a --ttl 10m";

/// Starts `script`, which must end with the wrapper's flags. Then calls `before_kill`, kills the wrapper, and asserts
/// that the lock is released.
fn assert_released_after_kill(
    cluster: &Cluster,
    directory: &Path,
    script: &str,
    before_kill: impl FnOnce(),
    is_free: impl Fn() -> bool,
) {
    let mut shell = Command::new("bash");
    shell.args(["-c", &format!("{script} -- sh -c 'echo started; exec sleep 600'")]).current_dir(directory);
    let mut wrapper =
        BackgroundProcess::start(shell.env("PATH", path_with_binary()).env("LEASEHOLD_ENDPOINTS", &cluster.endpoints));
    assert_eq!(wrapper.read_line(), "started", "{script}");
    for child in child_pids(wrapper.pid()) {
        let arguments = fs::read_to_string(format!("/proc/{child}/cmdline")).unwrap_or_default();
        assert!(!arguments.contains("lht_") && !arguments.contains("leasehold_secret_"), "{arguments}");
    }
    before_kill();
    wrapper.signal(Signal::KILL);
    // The output reaches EOF only once the reaper has exited.
    let ended = wrapper.wait();
    assert!(is_free(), "{script}: {ended:?}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn signal_to_whole_job_while_reaper_starts_is_not_an_internal_error() {
    let cluster = Cluster::start();
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let wrapper =
            BackgroundProcess::start(&mut cluster.command(["lock", "a", "--ttl", "10m", "--", "sleep", "600"]));
        // The reaper installs its handlers within milliseconds, so `eventually` polls too slowly.
        let mut polls =
            std::iter::repeat_with(|| child_pids(wrapper.pid())).take_while(|_| wrapper.elapsed() < TIMEOUT);
        let reaper = polls.find_map(|children| Pid::from_raw(*children.first()?)).unwrap();
        kill_process(reaper, signal).unwrap();
        wrapper.signal(signal);
        let run = wrapper.wait();
        assert_eq!((run.code, cluster.holder_count("a")), (128 + signal.as_raw(), 0), "{run:?}");
    }
}

#[test]
fn reaper_releases_lock_with_secret_or_token_of_wrapper() {
    let directory = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    let secret = directory.path().join("secret").to_str().unwrap().to_owned();
    save("secret", &run(leasehold().arg("secret")).stdout);
    let ca = run(leasehold().args(["secret", "ca", &secret])).stdout;
    save("ca", &ca);
    // Larger than a pipe's capacity.
    save("bundle", &ca.repeat(200));
    let cluster = Cluster::start_secured(1, &secret);
    let token = cluster.run(["access", "grant", "app", "--namespace", "*"]).stdout;
    save("token", &token);
    assert_eq!(cluster.run(["access", "require", "on"]).code, 0);
    let is_free = || cluster.holder_count("a") == 0;
    for script in [
        format!("{LOCK_COMMAND} --secret-file secret"),
        format!("LEASEHOLD_SECRET_FILE=$(cat secret) {LOCK_COMMAND}"),
        format!("LEASEHOLD_TLS_CA=ca LEASEHOLD_TOKEN_FILE=token {LOCK_COMMAND}"),
        format!("{LOCK_COMMAND} --tls-ca <(cat bundle) --token-file /dev/stdin < <(cat token)"),
        format!("LEASEHOLD_TOKEN_FILE=/dev/stdin {LOCK_COMMAND} --tls-ca bundle < <(cat token)"),
        format!("mkfifo fifo; cat token >fifo & {LOCK_COMMAND} --tls-ca ca --token-file fifo"),
    ] {
        assert_released_after_kill(&cluster, directory.path(), &script, || {}, is_free);
    }
    let delete_files =
        || ["ca", "token"].into_iter().for_each(|name| fs::remove_file(directory.path().join(name)).unwrap());
    assert_released_after_kill(
        &cluster,
        directory.path(),
        &format!("{LOCK_COMMAND} --tls-ca ca --token-file token"),
        delete_files,
        is_free,
    );
}

#[test]
fn reaper_releases_lock_with_certificate_of_wrapper() {
    let (ca, directory) = (CertificateAuthority::new(), tempfile::tempdir().unwrap());
    let flags = ca.issue("node", |_| {});
    let cluster = Cluster::start_subset(1, 1, &flags.each_ref().map(String::as_str));
    eventually("required tokens", || run(cluster.command(["access", "require", "on"]).args(&flags)).code == 0);
    let [_, certificate, _, key, _, authority] = &flags;
    for script in [
        format!(
            "LEASEHOLD_TLS_CERT='{certificate}' LEASEHOLD_TLS_KEY='{key}' LEASEHOLD_TLS_CA='{authority}' {LOCK_COMMAND}"
        ),
        format!("{LOCK_COMMAND} --tls-cert '{certificate}' --tls-key <(cat '{key}') --tls-ca <(cat '{authority}')"),
    ] {
        let is_free = || run(cluster.command(["ls", "-o", "json"]).args(&flags)).stdout.trim() == "[]";
        assert_released_after_kill(&cluster, directory.path(), &script, || {}, is_free);
    }
}

/// A waiter that is killed can still be granted the lock, which then lasts as long as the waiter's session.
#[test]
fn session_has_its_full_ttl_only_once_the_command_runs() {
    let cluster = Cluster::start();
    let session_ttls = || -> Vec<u64> {
        let listing = cluster.run(["session", "ls", "-o", "json"]).expect_success().json();
        listing.as_array().unwrap().iter().map(|session| session["ttl_ms"].as_u64().unwrap()).collect()
    };
    let (token, _) = cluster.acquire("a");
    let script = "echo started; exec sleep 600";
    let mut wrapper =
        BackgroundProcess::start(&mut cluster.command(["lock", "a", "--ttl", "10m", "--", "sh", "-c", script]));
    eventually("the waiter", || cluster.waiter_count("a") == 1);
    assert_eq!(session_ttls(), [30_000]);
    let rejected = cluster.run(["lock", "a", "--ttl", "2d", "--", "true"]);
    assert!(rejected.code != 0 && rejected.stderr.contains("ttl"), "a bad TTL must not wait: {rejected:?}");
    cluster.run(["release", "a", &token]).expect_success();
    assert_eq!(wrapper.read_line(), "started");
    assert_eq!(session_ttls(), [600_000]);
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.wait().code, 143);
}
