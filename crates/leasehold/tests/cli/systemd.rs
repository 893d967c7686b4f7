//! Tests for the notifications sent to systemd under `Type=notify`.

use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::cmsg_space;
use rustix::net::sockopt::set_socket_passcred;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{BackgroundProcess, Cluster, TIMEOUT, eventually, leasehold};

/// The receiving end of the notification socket, and the node that sends to it.
struct FakeSystemd {
    socket: UnixDatagram,
    node: Child,
}

impl Drop for FakeSystemd {
    fn drop(&mut self) {
        let _killed = self.node.kill();
        let _reaped = self.node.wait();
    }
}

impl FakeSystemd {
    fn start(socket: UnixDatagram, address: &str, data_dir: &Path, peers: &str) -> Self {
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut command = leasehold();
        command.args(["serve", "--node-id", "1", "--bootstrap", "--peers", peers, "--peer-listen", "127.0.0.1:0"]);
        command.args(["--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", "--data-dir"]).arg(data_dir);
        command.env("NOTIFY_SOCKET", address).env("WATCHDOG_USEC", "180000000").stderr(Stdio::null());
        let node = command.spawn().unwrap();
        Self { socket, node }
    }

    fn next_message(&self) -> String {
        let mut message = [0; 4096];
        let length = self.socket.recv(&mut message).expect("no notification");
        String::from_utf8(message[..length].to_vec()).unwrap()
    }

    /// Reads messages until one contains `line`.
    fn wait_for_line(&self, line: &str) {
        while !self.next_message().lines().any(|message| message == line) {}
    }
}

#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs abstract sockets")]
fn node_notifies_systemd_of_ready_status_watchdog_and_stopping() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let name = format!("leasehold-test-{}", std::process::id());
    let (abstract_address, named) = (SocketAddr::from_abstract_name(&name).unwrap(), format!("@{name}"));
    for (socket, address) in [
        (UnixDatagram::bind(&path).unwrap(), path.to_str().unwrap()),
        (UnixDatagram::bind_addr(&abstract_address).unwrap(), named.as_str()),
    ] {
        let mut systemd = FakeSystemd::start(socket, address, &dir.path().join("node"), "1=127.0.0.1:1");
        let first = systemd.next_message();
        assert!(first.starts_with("READY=1\nSTATUS="), "{first}");
        if !first.ends_with("=ok") {
            systemd.wait_for_line("STATUS=ok");
        }
        systemd.wait_for_line("WATCHDOG=1");
        kill_process(Pid::from_child(&systemd.node), Signal::TERM).unwrap();
        systemd.wait_for_line("STOPPING=1");
        assert_eq!(systemd.node.wait().unwrap().code(), Some(0));
    }
}

/// If the node waited for a quorum, starting it would block, and the operator would never get to start the second node.
#[test]
fn first_node_of_cold_start_notifies_ready_without_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let peers = "1=127.0.0.1:1,2=127.0.0.1:2,3=127.0.0.1:3";
    let systemd = FakeSystemd::start(socket, path.to_str().unwrap(), &dir.path().join("node"), peers);
    let mut message = systemd.next_message();
    assert!(message.starts_with("READY=1\nSTATUS=not ready: "), "{message}");
    while !message.contains("unreachable: node 2 at 127.0.0.1:2") {
        message = systemd.next_message();
    }
}

/// By default, systemd accepts notifications only from the main process, which is the wrapper rather than the command.
#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs abstract sockets")]
fn lock_relays_systemd_notifications_from_main_process() {
    let cluster = Cluster::start();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    set_socket_passcred(&socket, true).unwrap();
    let mut service = cluster.command(["lock", "a", "--", env!("CARGO_BIN_EXE_leasehold"), "dev"]);
    let service = BackgroundProcess::start(service.env("NOTIFY_SOCKET", &path));
    // On a slow machine, the wrapper's own messages come first.
    let mut messages = std::iter::repeat_with(|| receive_with_sender(&socket));
    let (text, sender) =
        messages.find(|(text, _)| !text.contains("STATUS=standby") && !text.contains("STATUS=holding")).unwrap();
    assert!(text.starts_with("READY=1\n"), "{text}");
    assert_eq!(sender, Some(service.pid()));
    service.signal(Signal::TERM);
    assert_eq!(service.wait().code, 0);
}

/// A standby under `setsid`, and so without a terminal, as under systemd.
struct Standby {
    socket: UnixDatagram,
    process: BackgroundProcess,
    _dir: tempfile::TempDir,
}

impl Standby {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut command = Command::new("setsid");
        command.arg(env!("CARGO_BIN_EXE_leasehold")).args(arguments).env("LEASEHOLD_ENDPOINTS", &cluster.endpoints);
        let process = BackgroundProcess::start(command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "400000"));
        Self { socket, process, _dir: dir }
    }

    /// Reads messages until one starts with `text`.
    fn expect(&self, text: &str) {
        eventually(text, || receive_with_sender(&self.socket).0.starts_with(text));
    }
}

#[test]
fn standby_is_ready_pings_the_watchdog_and_survives_a_reload() {
    let cluster = Cluster::start();
    for (verb, awaited) in [("lock", "a"), ("elect", "the leadership of a")] {
        let (token, _) = cluster.acquire("a");
        let standby = Standby::start(&cluster, &[verb, "a", "--", "sleep", "1000"]);
        standby.expect(&format!("READY=1\nSTATUS=standby: waiting for {awaited}"));
        standby.expect("WATCHDOG=1");
        standby.process.signal(Signal::HUP);
        standby.expect("RELOADING=1\nMONOTONIC_USEC=");
        standby.expect(&format!("READY=1\nSTATUS=standby: waiting for {awaited}"));
        cluster.run(["release", "a", &token]).expect_success();
        standby.expect(&format!("STATUS=holding {awaited}"));
        // The command has not reported its start, so the pings go on.
        (0..3).for_each(|_| standby.expect("WATCHDOG=1"));
        standby.process.signal(Signal::TERM);
        assert_eq!(standby.process.wait().code, 143, "{verb}");
    }
}

#[test]
fn standby_is_ready_while_it_waits_for_the_cluster() {
    let cluster = Cluster::start();
    cluster.signal_all(Signal::STOP);
    let standby = Standby::start(&cluster, &["lock", "a", "--timeout", "1h", "--", "true"]);
    standby.expect("READY=1\nSTATUS=standby: waiting for the cluster");
    standby.process.signal(Signal::HUP);
    standby.expect("RELOADING=1");
    cluster.signal_all(Signal::CONT);
    assert_eq!(standby.process.wait().code, 0);
}

/// Returns the next message, and its sender's pid if the socket has `SO_PASSCRED`.
fn receive_with_sender(socket: &UnixDatagram) -> (String, Option<u32>) {
    let mut text = [0; 4_096];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmCredentials(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let length = recvmsg(socket, &mut [IoSliceMut::new(&mut text)], &mut control, RecvFlags::empty()).unwrap().bytes;
    let sender = control.drain().find_map(|part| match part {
        RecvAncillaryMessage::ScmCredentials(sender) => Some(sender.pid.as_raw_nonzero().get().unsigned_abs()),
        _ => None,
    });
    (String::from_utf8_lossy(&text[..length]).into_owned(), sender)
}
