//! `leasehold serve` and `dev` as processes: what they refuse, how they start, how they stop.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{eventually, eventually_or, report_skipped};

fn leasehold() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_leasehold"));
    command.env_remove("LEASEHOLD_LOG").stdin(Stdio::null());
    command
}

/// A node alone, on free ports.
fn serve(data_dir: &Path) -> Command {
    serve_with_log("json", data_dir)
}

fn serve_with_log(format: &str, data_dir: &Path) -> Command {
    let mut command = leasehold();
    command.args(["serve", "--node-id", "1", "--peers", "1=127.0.0.1:1", "--bootstrap", "--log-format", format]);
    command.args(["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]);
    command.arg("--data-dir").arg(data_dir);
    command
}

/// Exit code, and what was said on stderr.
fn refusal(command: &mut Command) -> (i32, String) {
    let Output { status, stdout, stderr } = command.output().unwrap();
    assert!(stdout.is_empty(), "stdout is for data");
    (status.code().unwrap(), String::from_utf8(stderr).unwrap())
}

/// A running server, killed when the test ends.
struct Server {
    child: Child,
    log: Option<BufReader<std::process::ChildStderr>>,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _reaped = self.child.wait();
    }
}

impl Server {
    /// Starts it and returns once it has said so, with the fields of that line.
    fn start(mut command: Command) -> (Self, serde_json::Value) {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let log = child.stderr.take().map(BufReader::new);
        let mut server = Self { child, log };
        loop {
            let mut line = String::new();
            assert!(server.log.as_mut().unwrap().read_line(&mut line).unwrap() > 0, "it ended before it had started");
            let line: serde_json::Value = serde_json::from_str(&line).unwrap();
            if line["fields"]["message"] == "node started" {
                return (server, line["fields"].clone());
            }
        }
    }

    /// Sends a signal; the exit code, and the rest of the log.
    fn end_by(&mut self, signal: Signal) -> (i32, String) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        let mut rest = String::new();
        self.log.as_mut().unwrap().read_to_string(&mut rest).unwrap();
        (self.child.wait().unwrap().code().unwrap(), rest)
    }
}

pub(crate) fn http_get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

/// Waits until the node takes calls.
fn until_ready(address: &str) {
    eventually_or(|| http_get(address, "/readyz"), || http_get(address, "/readyz").starts_with("HTTP/1.1 200"));
}

#[test]
fn without_files_to_open_it_says_so_and_does_not_panic() {
    // Enough for the shell to become the server, too few for its runtime.
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 5; exec \"$0\" serve --node-id 1 --peers 1=127.0.0.1:1 --data-dir /nowhere"]);
    let (code, words) = refusal(command.arg(env!("CARGO_BIN_EXE_leasehold")).stdin(Stdio::null()));
    assert_eq!(code, 70, "{words}");
    assert!(words.contains("Too many open files") && !words.contains("panicked"), "{words}");
}

#[test]
fn a_port_in_use_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for flag in ["listen", "peer-listen", "http-listen", "redis-listen"] {
        let mut command = leasehold();
        command.args(["serve", "--node-id", "1", "--peers", "1=127.0.0.1:1", "--data-dir"]).arg(folder.path());
        for other in ["listen", "peer-listen", "http-listen", "redis-listen"] {
            command.arg(format!("--{other}={}", if other == flag { &address } else { "127.0.0.1:0" }));
        }
        let (code, said) = refusal(&mut command);
        assert_eq!(code, 64);
        assert!(said.contains(&format!("{flag}: cannot listen on {address}")), "{said}");
    }
}

#[test]
fn every_listener_queues_a_burst_of_connections() {
    const BURST: usize = 500;
    let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
    if limit.trim().parse().unwrap_or(0) < BURST {
        return report_skipped("the listen backlog: net.core.somaxconn is too low");
    }
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("leasehold.toml");
    let dapr = "[[dapr.stores]]\nname = 'locks'\n[[dapr.listeners]]\ngrpc = '127.0.0.1:0'\nhttp = '127.0.0.1:0'\n";
    std::fs::write(&config, dapr).unwrap();
    let mut command = serve(&folder.path().join("data"));
    command.args(["--redis-listen", "stack_locks.localhost:0", "--config"]).arg(config);
    let (mut server, node) = Server::start(command);
    let mut lines = server.log.as_mut().unwrap().lines().map(Result::unwrap);
    let dapr = lines.find(|line| line.contains("Dapr-only listener started")).unwrap();
    let dapr = &serde_json::from_str::<serde_json::Value>(&dapr).unwrap()["fields"];
    // A stopped node accepts nothing, so each connection stays in the backlog, even after it is closed.
    kill_process(Pid::from_child(&server.child), Signal::STOP).unwrap();
    for listener in [&node["client"], &node["peer"], &node["http"], &node["redis"], &dapr["grpc"], &dapr["http"]] {
        let address = listener.as_str().unwrap().parse().unwrap();
        let connections = (0..BURST).map_while(|_| TcpStream::connect_timeout(&address, Duration::from_secs(10)).ok());
        assert_eq!(connections.count(), BURST, "{listener} of {node} and {dapr}");
    }
}

#[test]
fn a_folder_that_cannot_be_used_is_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (code, said) = refusal(&mut serve(file.path()));
    assert_eq!(code, 64);
    assert!(said.contains("data-dir:") && said.contains(&file.path().display().to_string()), "{said}");
}

#[test]
fn bad_settings_are_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let (code, said) = refusal(leasehold().arg("serve").args(["--node-id", "1"]));
    assert_eq!((code, said.contains("data-dir: required")), (64, true), "{said}");
    let (code, said) = refusal(serve(folder.path()).args(["--advertise", "nonsense"]));
    assert_eq!((code, said.contains("advertise:")), (64, true), "{said}");
    let (code, said) = refusal(serve(folder.path()).env("LEASEHOLD_LOG", "a=b=c"));
    assert_eq!((code, said.contains("LEASEHOLD_LOG")), (64, true), "{said}");

    let config = folder.path().join("leasehold.toml");
    std::fs::write(&config, "lisen = '127.0.0.1:1'\n").unwrap();
    let (code, said) = refusal(serve(folder.path()).arg("--config").arg(&config));
    assert_eq!(code, 64);
    assert!(said.contains("lisen") && said.contains("leasehold.toml"), "{said}");
    let (code, said) = refusal(serve(folder.path()).args(["--config", "/nonexistent.toml"]));
    assert_eq!((code, said.contains("/nonexistent.toml")), (64, true), "{said}");
}

#[test]
fn a_node_starts_serves_and_stops_when_told() {
    let folder = tempfile::tempdir().unwrap();
    for signal in [Signal::TERM, Signal::INT] {
        // The second time on the data of the first.
        let (mut server, said) = Server::start(serve(&folder.path().join("node")));
        until_ready(said["http"].as_str().unwrap());
        let (code, rest) = server.end_by(signal);
        assert_eq!(code, 0, "{rest}");
        assert!(rest.contains("\"stopped\""), "{rest}");
    }
}

/// A line that could not be written made whoever wrote it panic: the task that was to stop the node.
#[test]
fn a_node_whose_log_nobody_reads_any_more_stops_when_told() {
    let folder = tempfile::tempdir().unwrap();
    let (mut server, _) = Server::start(serve(folder.path()));
    server.log = None;
    kill_process(Pid::from_child(&server.child), Signal::TERM).unwrap();
    eventually("it ends", || server.child.try_wait().unwrap().is_some());
    assert_eq!(server.child.wait().unwrap().code(), Some(0));
}

/// Sends inline commands, and reads so many lines of reply.
fn redis(address: &str, commands: &str, lines: usize) -> Vec<String> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream.write_all(commands.as_bytes()).unwrap();
    BufReader::new(stream).lines().take(lines).map(Result::unwrap).collect()
}

#[test]
fn the_redis_protocol_is_served_where_it_is_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let (_closed, said) = Server::start(serve(&folder.path().join("closed")));
    assert!(said.get("redis").is_none(), "{said}");

    let config = folder.path().join("leasehold.toml");
    std::fs::write(&config, "[redis]\nlisten = '127.0.0.1:1'\n[[redis.passwords]]\npassword = 'sesame'\n").unwrap();
    let mut command = serve(&folder.path().join("open"));
    command.arg("--config").arg(&config).env("LEASEHOLD_REDIS_LISTEN", "127.0.0.1:0");
    let (mut server, said) = Server::start(command);
    until_ready(said["http"].as_str().unwrap());
    let address = said["redis"].as_str().unwrap();
    let replies = redis(address, "PING\r\nAUTH sesame\r\nSET k me NX PX 60000\r\nGET k\r\n", 5);
    assert_eq!(replies, ["-NOAUTH Authentication required.", "+OK", "+OK", "$2", "me"]);
    let (code, rest) = server.end_by(Signal::TERM);
    assert_eq!(code, 0, "{rest}");
    assert!(!rest.contains("sesame"), "{rest}");
}

#[test]
fn a_node_that_cannot_follow_its_cluster_says_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("node");
    let (mut server, said) = Server::start(serve(&data));
    until_ready(said["http"].as_str().unwrap());
    assert_eq!(server.end_by(Signal::TERM).0, 0);
    let (code, said) = refusal(serve(&data).args(["--level-max", "1"]));
    assert_eq!(code, 65, "{said}");
    assert!(said.contains("needs format level") && said.contains("supports level 1"), "{said}");
    let (mut server, said) = Server::start(serve(&data));
    until_ready(said["http"].as_str().unwrap());
    assert_eq!(server.end_by(Signal::TERM).0, 0);
}

#[test]
fn two_processes_cannot_share_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    let (_server, _) = Server::start(serve(folder.path()));
    let (code, said) = refusal(&mut serve(folder.path()));
    assert_eq!(code, 70, "{said}");
    assert!(said.contains(&folder.path().display().to_string()), "{said}");
}

/// What a verb says on stdout and stderr.
fn ask(endpoint: &str, verb: &[&str]) -> String {
    let Output { stdout, stderr, .. } = leasehold().args(verb).args(["--endpoints", endpoint]).output().unwrap();
    String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap()
}

#[test]
fn who_changes_the_cluster_is_logged_as_json_whatever_the_format() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = serve_with_log("text", folder.path());
    command.env("LEASEHOLD_LOG", "leasehold::serve=info,audit=info");
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let log = child.stderr.take().map(BufReader::new);
    let mut server = Server { child, log };
    let mut early = String::new();
    while !early.contains("node started") {
        assert!(server.log.as_mut().unwrap().read_line(&mut early).unwrap() > 0, "{early}");
    }
    let endpoint = early.split("client=").nth(1).and_then(|rest| rest.split(' ').next()).unwrap().to_owned();
    let token = ask(&endpoint, &["acquire", "a", "--ttl", "60s", "-o", "json"]);
    let token = serde_json::from_str::<serde_json::Value>(&token).unwrap()["token"].as_str().unwrap().to_owned();
    ask(&endpoint, &["force-release", "a", &token, "--reason", "it hangs"]);
    ask(&endpoint, &["cluster", "raise-level", "--level", "99"]);
    ask(&endpoint, &["cluster", "remove", "1"]);
    ask(&endpoint, &["cluster", "transfer-leader", "9"]);
    ask(&endpoint, &["limits", "set", "--namespace", "billing", "leases-max=5000", "ttl-max=default"]);
    let (code, log) = server.end_by(Signal::TERM);
    assert_eq!(code, 0, "{log}");
    let log = early + &log;
    let lines = log.lines().filter(|line| line.starts_with('{'));
    let lines: Vec<serde_json::Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    let of = |act: &str| {
        let found: Vec<_> = lines.iter().filter(|line| line["act"] == act).collect();
        assert_eq!(found.len(), 1, "{act}: {log}");
        found[0].clone()
    };
    assert_eq!((lines.len(), &of("form_cluster")["node"]), (6, &1.into()), "{log}");
    let forced = of("force_release");
    assert_eq!(
        (&forced["lock"], &forced["reason"], &forced["result"]),
        (&"a".into(), &"it hangs".into(), &"done".into())
    );
    assert!(forced["peer"].as_str().unwrap().starts_with("127.0.0.1:"), "{forced}");
    let refused = of("raise_level");
    assert_eq!((&refused["level"], &refused["target"]), (&99.into(), &"audit".into()));
    assert!(refused["why"].as_str().unwrap().contains("not supported"), "{refused}");
    let stays = of("transfer_leader");
    assert!(stays["node"] == 9 && stays["why"].as_str().unwrap().contains("no node 9"), "{stays}");
    let limits = of("set_limits");
    let told = (&limits["namespace"], &limits["limits"], &limits["result"]);
    assert_eq!(told, (&"billing".into(), &"leases_max=5000 ttl_ms_max=default".into(), &"done".into()));
}

#[test]
fn dev_tells_how_to_use_it_and_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let mut child = leasehold()
        .arg("dev")
        .env("TMPDIR", folder.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    out.read_line(&mut line).unwrap();
    assert!(line.contains("is ready"), "{line}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    let mut text = String::new();
    while !text.contains("redis-cli -p ") {
        assert!(out.read_line(&mut text).unwrap() > 0, "{text}");
    }
    let port = text.split("redis-cli -p ").nth(1).unwrap().split(' ').next().unwrap();
    assert_eq!(redis(&format!("127.0.0.1:{port}"), "SET a-lock me NX PX 60000\r\n", 1), ["+OK"]);
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let mut rest = String::new();
    out.read_to_string(&mut rest).unwrap();
    assert!(text.contains(" acquire my-lock"), "{text}{rest}");
    let password = text.split("Password ").nth(1).unwrap().lines().next().unwrap();
    let mut log = String::new();
    child.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    assert!(password.len() == 16 && !log.contains(password), "{text}{log}");
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "the data is gone");
}

#[test]
fn a_new_data_directory_is_for_its_owner_only() {
    let folder = tempfile::tempdir().unwrap();
    let [missing, empty] = ["missing/data", "empty"].map(|name| folder.path().join(name));
    std::fs::create_dir(&empty).unwrap();
    let open_up = |path: &Path| std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    let mode_after_start = |path: &Path| {
        drop(Server::start(serve(path)));
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    };
    open_up(&empty);
    assert_eq!((mode_after_start(&missing), mode_after_start(&empty)), (0o700, 0o700));
    open_up(&empty);
    assert_eq!(mode_after_start(&empty), 0o755, "a directory with data keeps the mode that its operator set");
}

#[test]
fn a_console_password_on_the_command_line_gets_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let remarks = |flags: &[&str]| {
        let mut command = serve(folder.path());
        let checked = command.arg("--check").args(flags).env("LEASEHOLD_CONSOLE_PASSWORD", "sesame").output().unwrap();
        assert!(checked.status.success(), "{checked:?}");
        String::from_utf8(checked.stderr).unwrap()
    };
    let warning = remarks(&["--console-password", "sesame"]);
    assert!(warning.contains("console-password-file") && !warning.contains("sesame"), "{warning}");
    assert!(!remarks(&[]).contains("console-password"));
}

#[test]
fn check_rejects_and_delays_the_same_restores_as_a_start() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let restore = |data_dir: &str| {
        let mut command = serve(&path(data_dir));
        command.arg("--holders-stopped").arg("--restore").arg(path("backup"));
        command
    };
    let run_until_ready = |command: Command| {
        let (server, started) = Server::start(command);
        until_ready(started["http"].as_str().unwrap());
        (server, started)
    };
    let warnings = |command: &mut Command| {
        let checked = command.arg("--check").output().unwrap();
        assert!(checked.status.success(), "{checked:?}");
        String::from_utf8(checked.stderr).unwrap()
    };
    let (mut lost, started) = run_until_ready(serve(&path("lost")));
    let endpoint = started["client"].as_str().unwrap();
    let backup = leasehold().args(["cluster", "backup", "--endpoints", endpoint]).output().unwrap();
    std::fs::write(path("backup"), backup.stdout).unwrap();

    let peers = format!("1={},2=127.0.0.1:1", started["peer"].as_str().unwrap());
    let mut beside_lost = leasehold();
    beside_lost.args(["serve", "--node-id", "2", "--bootstrap", "--peers", &peers, "--data-dir"]).arg(path("new"));
    let warning = warnings(beside_lost.arg("--restore").arg(path("backup")));
    assert!(warning.contains("would wait") && warning.contains("still running"), "{warning}");
    lost.end_by(Signal::TERM);

    std::fs::write(path("clock"), "0 -3600").unwrap();
    let warning = warnings(restore("new").arg("--test-clock").arg(path("clock")));
    assert!(warning.contains("would wait") && warning.contains("behind the backup's timestamp"), "{warning}");
    assert!(!warnings(&mut restore("new")).contains("would wait"));
    assert!(!path("new").exists(), "a check creates nothing");

    run_until_ready(serve(&path("unrelated"))).0.end_by(Signal::TERM);
    for data_dir in ["lost", "unrelated"] {
        let (code, error) = refusal(restore(data_dir).arg("--check"));
        let (start_code, start_error) = refusal(&mut restore(data_dir));
        assert!(error.contains("not restored from this backup") && start_error.contains(error.trim()), "{error}");
        assert_eq!(code, start_code);
    }

    run_until_ready(restore("new")).0.end_by(Signal::TERM);
    let restored = warnings(restore("new").arg("--test-clock").arg(path("clock")));
    assert!(!restored.contains("would wait"), "{restored}");
}
