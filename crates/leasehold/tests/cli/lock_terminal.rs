//! `leasehold lock` on a terminal, with a real shell: who reads from it, who hears its keys, and who has it afterwards.

use crate::support::pty::{Terminal, exec_shell_if_requested};
use crate::support::{Cluster, eventually, path_with_binary};

#[test]
fn shell() {
    exec_shell_if_requested();
}

fn open_terminal(cluster: &Cluster) -> Terminal {
    Terminal::open(&[("LEASEHOLD_ENDPOINTS", &cluster.endpoints), ("PATH", &path_with_binary())])
}

/// The shell reads and answers: the terminal is its own again. The sum is so that its echo is not the answer.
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
fn command_runs_in_foreground_process_group() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    // Field 5 of stat is the process group, field 8 the foreground group of the terminal.
    let script = "sh -c 'sleep 0.3; cut -d\" \" -f5,8 /proc/$$/stat; echo own-$$-'";
    terminal.type_keys(&format!("leasehold lock a -- {script}\n"));
    // Its echo comes first, then the answer.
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

/// Consul #4439, at the keyboard.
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

/// bash goes on with a script whose command has dealt with the signal.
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

/// Only the command's process group hears of it from the terminal.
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

/// There the command has no terminal, and hears of it from its wrapper.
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

/// A job that is stopped renews nothing.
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

/// A pager behind the command needs the terminal more than the command does.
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

/// Its input is a pipe, and it asks at the terminal: it is given that when it does.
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
    // What switches the echo off and is killed cannot switch it on again.
    let script = "trap \"\" TERM; stty -echo; echo go-$((1 + 1)); while :; do sleep 0.02; done";
    terminal.type_keys(&format!("leasehold lock a -- sh -c '{script}'\n"));
    terminal.expect("go-2");
    let token = cluster.get("a")["holders"][0]["token"].as_str().unwrap().to_owned();
    assert_eq!(cluster.run(["force-release", "a", &token, "--reason", "test"]).code, 0);
    terminal.expect("leasehold: lost a");
    terminal.type_keys("echo code-$?\n");
    terminal.expect("echo code-");
    terminal.expect("code-76");
    assert_shell_has_terminal(&mut terminal);
}
