//! Tests for `leasehold lock` on a terminal with a real shell: input, keyboard signals and job control.

use crate::pty::{Terminal, exec_shell_if_requested};
use crate::support::{Cluster, eventually, path_with_binary};

#[test]
fn shell() {
    exec_shell_if_requested();
}

pub(crate) fn open_terminal(cluster: &Cluster) -> Terminal {
    Terminal::open(&[("LEASEHOLD_ENDPOINTS", &cluster.endpoints), ("PATH", &path_with_binary())])
}

/// Asserts that the shell reads and runs a command. The arithmetic distinguishes the output from the echoed input.
fn assert_shell_has_terminal(terminal: &mut Terminal) {
    terminal.type_keys("echo back-$((40 + 2))\n");
    terminal.expect("back-42");
}

#[test]
fn command_reads_from_terminal_and_shell_regains_it() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("leasehold lock a -- sh -c 'echo ask-$((1 + 1)); read line; echo got-$line'\n");
    terminal.expect("ask-2");
    terminal.type_keys("hello\n");
    terminal.expect("got-hello");
    assert_shell_has_terminal(&mut terminal);
    assert_eq!(cluster.holder_count("a"), 0);
}

/// The reaper is in the background when it reports the leftover process.
#[test]
fn notice_does_not_stop_reaper_after_stty_tostop() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("stty tostop; leasehold lock a --ttl 10m -- sh -c 'sleep 60 &'; echo status-$?\n");
    terminal.expect("left processes behind");
    terminal.expect("status-0");
}

#[test]
fn nested_lock_passes_terminal_to_inner_command_and_back() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    let inner = "leasehold lock b -- sh -c 'echo ask-$((1 + 1)); read line; echo inner-$line'";
    terminal.type_keys(&format!(
        "leasehold lock a -- sh -c \"{}; read line; echo outer-\\$line\"\n",
        inner.replace('$', "\\$")
    ));
    terminal.expect("ask-2");
    terminal.type_keys("one\n");
    terminal.expect("inner-one");
    terminal.type_keys("two\n");
    terminal.expect("outer-two");
    assert_shell_has_terminal(&mut terminal);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn command_runs_in_foreground_process_group() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    // Field 5 of `stat` is the process group, and field 8 is the terminal's foreground group.
    let script = "sh -c 'sleep 0.3; cut -d\" \" -f5,8 /proc/$$/stat; echo own-$$-'";
    terminal.type_keys(&format!("leasehold lock a -- {script}\n"));
    // The echoed input comes first, then the output.
    terminal.expect("own-$");
    terminal.expect("own-");
    terminal.expect("-\r");
    let shown = terminal.screen_text();
    let pid = shown.rsplit("own-").next().unwrap().split('-').next().unwrap();
    assert!(shown.contains(&format!("\n{pid} {pid}\r")), "{shown}");
}

#[test]
fn ctrl_c_reaches_command_which_determines_exit_code() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    let script = "trap \"echo told; exit 7\" INT; echo go-$((1 + 1)); while :; do sleep 0.02; done";
    terminal.type_keys(&format!("leasehold lock a -- sh -c '{script}'; echo code-$?\n"));
    terminal.expect("go-2");
    terminal.type_keys("\x03");
    terminal.expect("told");
    terminal.expect("code-7");
    assert_shell_has_terminal(&mut terminal);
}

/// The scenario of Consul #4439, with Ctrl-C from a terminal.
#[test]
fn ctrl_c_while_waiting_cancels_request() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("leasehold lock a -- echo ran; echo code-$?\n");
    eventually("the queue", || cluster.waiter_count("a") == 1);
    terminal.type_keys("\x03");
    eventually("the empty queue", || cluster.waiter_count("a") == 0);
    assert_shell_has_terminal(&mut terminal);
    assert!(!terminal.screen_text().contains("\nran"), "{}", terminal.screen_text());
}

/// bash continues a script unless the child dies from SIGINT, so the wrapper must terminate with that signal rather
/// than exit with a code.
#[test]
fn ctrl_c_while_waiting_aborts_enclosing_script() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("bash -c 'leasehold lock a -- echo ran; echo went-$((1 + 1))'\n");
    eventually("the queue", || cluster.waiter_count("a") == 1);
    terminal.type_keys("\x03");
    assert_shell_has_terminal(&mut terminal);
    assert!(!terminal.screen_text().contains("went-2"), "{}", terminal.screen_text());
}

/// The terminal sends SIGINT only to the command's process group.
#[test]
fn ctrl_c_during_command_aborts_enclosing_script() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys(
        "bash -c \"leasehold lock a -- sh -c 'echo in-\\$((1 + 1)); exec sleep 60'; echo went-\\$((1 + 1))\"\n",
    );
    terminal.expect("in-2");
    terminal.type_keys("\x03");
    assert_shell_has_terminal(&mut terminal);
    assert!(!terminal.screen_text().contains("went-2"), "{}", terminal.screen_text());
    assert_eq!(cluster.holder_count("a"), 0);
}

/// With stdout redirected, the command is not in the foreground, so it receives the signal through the wrapper.
#[test]
fn ctrl_c_during_redirected_command_aborts_enclosing_script() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("bash -c 'leasehold lock a -- sleep 60 >/dev/null; echo went-$((1 + 1))'\n");
    eventually("the lock", || cluster.holder_count("a") == 1);
    terminal.type_keys("\x03");
    assert_shell_has_terminal(&mut terminal);
    assert!(!terminal.screen_text().contains("went-2"), "{}", terminal.screen_text());
    assert_eq!(cluster.holder_count("a"), 0);
}

#[test]
fn ctrl_z_stops_job_and_fg_resumes_it() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("leasehold lock a -- sh -c 'echo ask-$((1 + 1)); read line; echo got-$line'\n");
    terminal.expect("ask-2");
    terminal.type_keys("\x1a");
    terminal.expect("Stopped");
    assert_shell_has_terminal(&mut terminal);
    assert_eq!(cluster.holder_count("a"), 1);
    terminal.type_keys("fg\n");
    terminal.type_keys("hello\n");
    terminal.expect("got-hello");
    assert_shell_has_terminal(&mut terminal);
    assert_eq!(cluster.holder_count("a"), 0);
}

/// The shell resumes the job in the background, where its next read of the terminal suspends it again.
#[test]
fn kill_ends_a_suspended_job() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    for signal in ["TERM", "HUP"] {
        terminal.type_keys("leasehold lock a --ttl 1h -- sh -c 'echo ask-$((1 + 1)); exec cat'\n");
        terminal.expect("ask-2");
        terminal.type_keys("\x1a");
        terminal.expect("Stopped");
        terminal.type_keys(&format!("kill -{signal} %%; kill -CONT %%\n"));
        eventually("the release", || cluster.holder_count("a") == 0);
        assert_shell_has_terminal(&mut terminal);
    }
}

#[test]
fn sighup_ends_a_waiter_that_has_a_terminal() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("leasehold lock a -- true &\n");
    eventually("the queue", || cluster.waiter_count("a") == 1);
    terminal.type_keys("kill -HUP $!; wait $!; echo code-$?\n");
    terminal.expect("code-129");
    assert_eq!(cluster.waiter_count("a"), 0);
}

/// A stopped job cannot renew its lease.
#[test]
fn stopped_job_is_killed_as_lease_runs_out_and_fg_exits_76() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("leasehold lock a --ttl 3s -- sh -c 'echo pid-$((1 + 1))-$$-; read line'; echo code-$?\n");
    terminal.expect("pid-2-");
    terminal.expect("-");
    let shown = terminal.screen_text();
    let pid = shown.rsplit("pid-2-").next().unwrap().split('-').next().unwrap().parse().unwrap();
    terminal.type_keys("\x1a");
    terminal.expect("Stopped");
    eventually("the end of the command", || !crate::support::is_alive(pid));
    terminal.type_keys("fg; echo then-$?\n");
    terminal.expect("then-76");
    assert_shell_has_terminal(&mut terminal);
}

#[test]
fn background_command_stops_on_terminal_read_and_fg_resumes_it() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    terminal.type_keys("leasehold lock a -- sh -c 'echo ask-$((1 + 1)); read line; echo got-$line' &\n");
    terminal.expect("ask-2");
    assert_shell_has_terminal(&mut terminal);
    eventually("the stop", || {
        terminal.type_keys("jobs\n");
        terminal.screen_text().contains("Stopped")
    });
    terminal.type_keys("fg\n");
    terminal.type_keys("hello\n");
    terminal.expect("got-hello");
    assert_shell_has_terminal(&mut terminal);
}

/// A pager later in the pipeline reads from the terminal, so the command must not take the terminal from it.
#[test]
fn other_processes_in_pipeline_keep_terminal() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    let pager = "sh -c 'cat; echo page-$((1 + 1)); read key </dev/tty; echo key-$key'";
    terminal.type_keys(&format!("leasehold lock a -- echo text | {pager}\n"));
    terminal.expect("page-2");
    terminal.type_keys("q\n");
    terminal.expect("key-q");
    assert_shell_has_terminal(&mut terminal);
}

/// The command's stdin is a pipe, so it gets the terminal only when it reads from `/dev/tty`.
#[test]
fn command_in_pipeline_gets_terminal_on_first_read() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    let script = "read word; echo word-$word; read key </dev/tty; echo key-$key";
    terminal.type_keys(&format!("echo piped | leasehold lock a -- sh -c '{script}'\n"));
    terminal.expect("word-piped");
    terminal.type_keys("y\n");
    terminal.expect("key-y");
    assert_shell_has_terminal(&mut terminal);
}

#[test]
fn terminal_settings_are_restored_after_lock_loss() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    // A command that turns off echo and is then killed cannot turn it back on.
    let script = "trap \"\" TERM; stty -echo; echo go-$((1 + 1)); while :; do sleep 0.02; done";
    terminal.type_keys(&format!("leasehold lock a -- sh -c '{script}'\n"));
    terminal.expect("go-2");
    let token = cluster.get_lock("a")["holders"][0]["token"].as_str().unwrap().to_owned();
    assert_eq!(cluster.run(["force-release", "a", &token, "--reason", "test"]).code, 0);
    terminal.expect("leasehold: lost a");
    terminal.type_keys("echo code-$?\n");
    terminal.expect("echo code-");
    terminal.expect("code-76");
    assert_shell_has_terminal(&mut terminal);
}
