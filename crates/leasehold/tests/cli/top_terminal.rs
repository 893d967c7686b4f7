//! Tests for `top` on a terminal with a real shell.

use rustix::process::{Pid, Signal, kill_process};
use vt100::{Color, Screen};

use crate::pty::Terminal;
use crate::support::{BackgroundProcess, Cluster, eventually, path_with_binary};

const RED: Color = Color::Idx(1);
const YELLOW: Color = Color::Idx(3);

fn open_terminal(cluster: &Cluster, no_color: &str) -> Terminal {
    let path = path_with_binary();
    let terminal = Terminal::open(&[
        ("LEASEHOLD_ENDPOINTS", &cluster.endpoints),
        ("PATH", &path),
        ("TERM", "xterm"),
        ("NO_COLOR", no_color),
    ]);
    terminal.resize(80, 24);
    terminal
}

fn rows(screen: &Screen) -> Vec<String> {
    screen.rows(0, screen.size().1.get()).collect()
}

fn color_of_row(screen: &Screen, row: usize) -> Color {
    screen.cell(row.try_into().unwrap(), 0).unwrap().fgcolor()
}

/// Returns whether the footer is in the last row, and no line has wrapped.
fn fits(screen: &Screen) -> bool {
    rows(screen).last().unwrap().starts_with("q quits")
        && (0..screen.size().0.get()).all(|row| !screen.row_wrapped(row))
}

/// Returns whether the table of locks starts with the stuck one, and shows or counts `total` locks.
fn shows_stuck_lock(screen: &Screen, total: usize) -> bool {
    let rows = rows(screen);
    let Some(first) = rows.iter().position(|row| row.starts_with("LOCK ")).map(|header| header + 1) else {
        return false;
    };
    let shown = rows[first..].iter().take_while(|row| !row.starts_with('…')).count();
    rows[first].split_whitespace().take(3).eq(["payroll", "billing", "1"])
        && color_of_row(screen, first) == YELLOW
        && rows
            .get(first + shown)
            .is_some_and(|row| row.trim_end() == format!("… {} more", total.saturating_sub(shown)))
}

#[test]
fn top_shows_stuck_lock_sick_node_and_lost_majority_at_80_and_50_columns() {
    let cluster = Cluster::start_three_nodes();
    // Locks with waiters are listed however long the test takes. The stuck one has been held the longest.
    cluster.run(["acquire", "payroll", "--namespace", "billing", "--ttl", "1h"]).expect_success();
    let names: Vec<_> = (0..30).map(|number| format!("orders/{}/{number}", "x".repeat(90))).collect();
    let acquire_all = || {
        let mut command = cluster.command(["acquire", "--namespace", "billing", "--ttl", "1h"]);
        BackgroundProcess::start(command.args(&names))
    };
    acquire_all().wait().expect_success();
    let waiters = [
        acquire_all(),
        BackgroundProcess::start(&mut cluster.command(["acquire", "payroll", "--namespace", "billing"])),
    ];
    let mut terminal = open_terminal(&cluster, "");
    terminal.type_keys("leasehold top\n");
    let expect_at_both_widths = |start: &str, check: &dyn Fn(&Screen) -> bool| {
        for columns in [80, 50] {
            terminal.resize(columns, 24);
            terminal.expect_screen(start, |screen| {
                // A frame for the other width has a column too many or too few.
                let has_calls = rows(screen).iter().any(|row| row.starts_with("LOCK ") && row.contains("CALLS"));
                screen.contents().starts_with(start) && fits(screen) && has_calls == (columns == 80) && check(screen)
            });
        }
    };
    // On a busy machine, the cluster may be degraded already.
    expect_at_both_widths("", &|screen| shows_stuck_lock(screen, 31));

    cluster.signal_node(3, Signal::KILL);
    expect_at_both_widths("degraded: node ", &|screen| color_of_row(screen, 0) == YELLOW);
    eventually("node 3 is called unreachable", || cluster.run(["top"]).stderr.contains("node 3 (unreachable)"));

    cluster.signal_node(2, Signal::KILL);
    expect_at_both_widths("unavailable: no majority", &|screen| {
        color_of_row(screen, 0) == RED
            && !["Slowest", "Also", "Unknown"].iter().any(|word| screen.contents().contains(word))
    });
    let piped = cluster.run(["top"]).expect_success().stdout;
    assert!(piped.starts_with("unavailable: no majority") && !piped.contains("Slowest"), "{piped}");
    assert_eq!(cluster.run(["top", "-o", "json"]).json()["health"]["health"], "unavailable");

    cluster.signal_node(1, Signal::KILL);
    terminal.expect_screen("the error", |screen| screen.contents().contains("retrying") && fits(screen));
    terminal.type_keys("q");
    for waiter in waiters {
        waiter.signal(Signal::KILL);
        waiter.wait();
    }
}

#[test]
fn top_respects_no_color_and_restores_terminal_however_it_ends() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster, "1");
    let pid_file = cluster.dir.path().join("pid");
    let expect_running = |terminal: &Terminal| {
        let screen = terminal.expect_screen("top", |screen| screen.alternate_screen() && fits(screen));
        assert!(screen.hide_cursor() && !terminal.is_in_line_mode());
        assert!((0..24).all(|row| color_of_row(&screen, row) == Color::Default));
    };
    let expect_restored = |terminal: &mut Terminal, status: &str| {
        terminal.expect("\x1b[?1049l");
        terminal.expect("ready> ");
        // `cat` runs with the settings that `top` has left, even if the shell has its own for the prompt.
        terminal.type_keys("echo status-$?; cat\n");
        terminal.expect(status);
        terminal.expect_screen("the shell", |screen| !screen.alternate_screen() && !screen.hide_cursor());
        eventually("line mode", || terminal.is_in_line_mode());
        terminal.type_keys("\x04");
        terminal.expect("ready> ");
    };
    let start = |terminal: &mut Terminal| {
        terminal.type_keys(&format!("sh -c 'echo $$ >\"$0\"; exec leasehold top' '{}'\n", pid_file.display()));
        expect_running(terminal);
        Pid::from_raw(std::fs::read_to_string(&pid_file).unwrap().trim().parse().unwrap()).unwrap()
    };
    let suspend = |terminal: &mut Terminal| {
        terminal.type_keys("\x1a");
        expect_restored(terminal, "status-1");
    };
    for (keys, status) in [("q", "status-0"), ("\x03", "status-130")] {
        start(&mut terminal);
        suspend(&mut terminal);
        terminal.type_keys("fg\n");
        expect_running(&terminal);
        terminal.type_keys(keys);
        expect_restored(&mut terminal, status);
    }
    for (signal, status) in [(Signal::TERM, "status-143"), (Signal::ALARM, "status-142")] {
        kill_process(start(&mut terminal), signal).unwrap();
        expect_restored(&mut terminal, status);
    }

    // This is how `kill %1` ends a suspended job, which must then exit in the background.
    let pid = start(&mut terminal);
    suspend(&mut terminal);
    kill_process(pid, Signal::TERM).unwrap();
    terminal.type_keys(&format!("bg; wait {}; echo status-$?\n", pid.as_raw_nonzero()));
    terminal.expect("status-143");
    assert!(terminal.is_in_line_mode());
}
