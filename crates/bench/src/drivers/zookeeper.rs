//! Driver for ZooKeeper: three nodes from the Debian package. A lock is an ephemeral znode, created to acquire and
//! deleted to release.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use leasehold_client::clock::Clock;
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::to_millis;
use leasehold_platform::names;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::client_state::{ClientState, JobState, Reply, Request};
use super::pipeline::{self, PipelinedConnection, WireCodec};
use super::processes::{ChildProcesses, find_in_path, free_ports};
use super::{CompareWorkload, Job, SystemDescription};
use crate::load::connection::Target;
use crate::load::schedule::{Schedule, StopFlag};
use crate::load::stats::Stats;

const NODE_COUNT: usize = 3;
/// The server start script in the Debian package.
const SERVER_SCRIPT: &str = "/usr/share/zookeeper/bin/zkServer.sh";
const DEBIAN_PACKAGE: &str = "zookeeper";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum session timeout. Sessions are not renewed during a run.
const SESSION_TIMEOUT_MS_MAX: u64 = 86_400_000;
const OP_CREATE: i32 = 1;
const OP_DELETE: i32 = 2;
/// Closes a session, which removes its ephemeral znodes. The fields are length 8, xid 1 and opcode -11.
const CLOSE_SESSION_REQUEST: [u8; 12] = [0, 0, 0, 8, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xf5];
const FLAG_EPHEMERAL: i32 = 1;
const ERR_NO_NODE: i32 = -101;
const ERR_NODE_EXISTS: i32 = -110;
/// ACL bitmask that grants all permissions.
const PERMS_ALL: i32 = 31;

pub(crate) struct Zookeeper {
    pub(crate) processes: ChildProcesses,
    addresses: Vec<String>,
    version: String,
}

pub(crate) fn find_binary() -> Result<PathBuf, Failure> {
    find_in_path("java", "default-jre-headless")?;
    let script = PathBuf::from(SERVER_SCRIPT);
    if script.is_file() { Ok(script) } else { find_in_path("zkServer.sh", DEBIAN_PACKAGE) }
}

impl Zookeeper {
    pub(crate) async fn start(dir: &Path) -> Result<Self, Failure> {
        let program = find_binary()?;
        let ports = free_ports(3 * NODE_COUNT)?;
        let (clients, rest) = ports.split_at(NODE_COUNT);
        let (peers, elections) = rest.split_at(NODE_COUNT);
        let mut processes = ChildProcesses::default();
        for id in 1..=NODE_COUNT {
            let to_failure = |error: std::io::Error| Failure::unavailable(format!("zookeeper-{id}: {error}"));
            let data = dir.join(format!("zookeeper-{id}"));
            std::fs::create_dir(&data).map_err(to_failure)?;
            std::fs::write(data.join("myid"), id.to_string()).map_err(to_failure)?;
            let mut text = format!(
                "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\n\
                 admin.enableServer=false\nmaxClientCnxns=0\nmaxSessionTimeout={SESSION_TIMEOUT_MS_MAX}\n",
                data.display(),
                clients[id - 1]
            );
            for (index, (peer, election)) in (1..).zip(peers.iter().zip(elections)) {
                let _ = writeln!(text, "server.{index}=127.0.0.1:{peer}:{election}");
            }
            let file = dir.join(format!("zookeeper-{id}.cfg"));
            std::fs::write(&file, text).map_err(to_failure)?;
            let mut command = Command::new(&program);
            command.arg("start-foreground").arg(&file).env("ZOO_LOG_DIR", &data).env("JMXDISABLE", "true");
            processes.start(&format!("zookeeper-{id}"), dir, &mut command)?;
        }
        let addresses: Vec<String> = clients.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        processes.wait_until("a zookeeper leader", || fetch_leader_flags(&addresses)).await?;
        let report = four_letter_command(&addresses[0], "srvr").await.unwrap_or_default();
        let version = report.split(": ").nth(1).and_then(|rest| rest.split('-').next()).unwrap_or("").to_owned();
        Ok(Self { processes, addresses, version })
    }

    pub(crate) fn describe(&self) -> SystemDescription {
        SystemDescription {
            name: "zookeeper",
            version: self.version.clone(),
            durability: "3 nodes, synced (forceSync, the default) on a quorum before responding",
            operations: "create and delete an ephemeral node in an existing session; pipelined",
        }
    }

    async fn target_addresses(&self, target: Target) -> Result<Vec<String>, Failure> {
        if target == Target::All {
            return Ok(self.addresses.clone());
        }
        let modes =
            fetch_leader_flags(&self.addresses).await.ok_or_else(|| Failure::unavailable("zookeeper has no leader"))?;
        let wanted = |is_leader: bool| is_leader == (target == Target::Leader);
        let found = self.addresses.iter().zip(modes).filter(|(_, is_leader)| wanted(*is_leader));
        Ok(found.map(|(address, _)| address.clone()).collect())
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        self.processes.ensure_running()?;
        let to_failure = |problem: String| Failure::unavailable(format!("zookeeper: {problem}"));
        let targets = self.target_addresses(job.target).await?;
        let clock = Clock::system();
        let job_state = JobState::new(job, clock.now());
        let session_ms = to_millis(job.no_renewal_ttl()).min(SESSION_TIMEOUT_MS_MAX);
        let mut holder = connect(&targets[0], session_ms).await.map_err(to_failure)?;
        if job.workload == CompareWorkload::TryBusy {
            for lock in &job_state.contended_locks {
                let mut out = Vec::new();
                write_create_request(1, &lock.name, &mut out);
                send_request(&mut holder, &out).await.map_err(to_failure)?;
            }
        }
        let mut connections = Vec::with_capacity(job.connections);
        for index in 0..job.connections {
            let stream = connect(&targets[index % targets.len()], session_ms).await.map_err(to_failure)?;
            connections.push(PipelinedConnection { stream, codec: JuteCodec { xid: 0 } });
        }
        let schedule = Schedule::starting_now(&clock, job.warm_up, job.duration, stop);
        let result = pipeline::run_connections(connections, job_state.create_clients(job), &schedule).await;
        // If this fails, the session times out and its znodes are removed then.
        let _closed = send_request(&mut holder, &CLOSE_SESSION_REQUEST).await;
        result
    }
}

/// Returns whether each node is the leader, or `None` unless all nodes are serving and exactly one is the leader.
async fn fetch_leader_flags(addresses: &[String]) -> Option<Vec<bool>> {
    let mut is_leader = Vec::new();
    for address in addresses {
        let text = four_letter_command(address, "srvr").await.ok()?;
        let mode = text.lines().find_map(|line| line.strip_prefix("Mode: "))?;
        is_leader.push(mode == "leader");
    }
    (is_leader.iter().filter(|is_leader| **is_leader).count() == 1).then_some(is_leader)
}

/// Sends a four-letter-word command and returns the response.
async fn four_letter_command(address: &str, word: &str) -> Result<String, String> {
    let round_trip = async {
        let mut stream = names::connect(address).await?;
        stream.write_all(word.as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok::<_, std::io::Error>(text)
    };
    let result = tokio::time::timeout(CALL_TIMEOUT, round_trip).await.map_err(|_| "no response".to_owned())?;
    result.map_err(|error| error.to_string())
}

/// Opens a connection with a new session.
async fn connect(address: &str, session_ms: u64) -> Result<TcpStream, String> {
    let mut stream = pipeline::connect(address).await?;
    // The first four bytes are a placeholder for the length.
    let mut out = vec![0; 4];
    // Connect request: protocol version 0, last seen zxid 0, the session timeout, session id 0 (new session), an empty
    // password, not read-only.
    out.put_i32(0);
    out.put_i64(0);
    out.put_i32(i32::try_from(session_ms).unwrap_or(i32::MAX));
    out.put_i64(0);
    out.put_i32(16);
    out.put_bytes(0, 16);
    out.put_u8(0);
    write_length_prefix(&mut out);
    let response = send_request(&mut stream, &out).await?;
    // The response starts with the protocol version and the negotiated timeout. A timeout of 0 means that the session
    // was rejected.
    let granted = response.get(4..8).map(|mut bytes| bytes.get_i32());
    if granted.is_some_and(|ttl| ttl > 0) { Ok(stream) } else { Err("zookeeper rejected the session".to_owned()) }
}

/// Sends one request on an idle connection and returns the response.
async fn send_request(stream: &mut TcpStream, request: &[u8]) -> Result<Vec<u8>, String> {
    let round_trip = async {
        stream.write_all(request).await?;
        let length = stream.read_i32().await?;
        let mut response = vec![0; usize::try_from(length).unwrap_or(0)];
        stream.read_exact(&mut response).await?;
        Ok::<_, std::io::Error>(response)
    };
    let result = tokio::time::timeout(CALL_TIMEOUT, round_trip).await.map_err(|_| "response timed out".to_owned())?;
    result.map_err(|error| error.to_string())
}

/// Writes a request header: a placeholder for the length, the xid and the opcode.
fn write_header(xid: i32, opcode: i32, out: &mut Vec<u8>) {
    out.put_i32(0);
    out.put_i32(xid);
    out.put_i32(opcode);
}

/// Fills in the length prefix of the request in `out`.
fn write_length_prefix(out: &mut [u8]) {
    let length = i32::try_from(out.len().saturating_sub(4)).unwrap_or(0);
    if let Some(head) = out.first_chunk_mut::<4>() {
        *head = length.to_be_bytes();
    }
}

fn write_string(text: &str, out: &mut Vec<u8>) {
    out.put_i32(i32::try_from(text.len()).unwrap_or(0));
    out.extend_from_slice(text.as_bytes());
}

fn write_path(name: &str, out: &mut Vec<u8>) {
    out.put_i32(i32::try_from(name.len() + 1).unwrap_or(0));
    out.put_u8(b'/');
    out.extend_from_slice(name.as_bytes());
}

fn write_create_request(xid: i32, name: &str, out: &mut Vec<u8>) {
    let start = out.len();
    write_header(xid, OP_CREATE, out);
    write_path(name, out);
    write_string("", out);
    out.put_i32(1);
    out.put_i32(PERMS_ALL);
    write_string("world", out);
    write_string("anyone", out);
    out.put_i32(FLAG_EPHEMERAL);
    write_length_prefix(&mut out[start..]);
}

fn write_delete_request(xid: i32, name: &str, out: &mut Vec<u8>) {
    let start = out.len();
    write_header(xid, OP_DELETE, out);
    write_path(name, out);
    // Version -1 matches any version.
    out.put_i32(-1);
    write_length_prefix(&mut out[start..]);
}

/// Codec for Jute, ZooKeeper's wire format.
struct JuteCodec {
    xid: i32,
}

impl WireCodec for JuteCodec {
    const CLOSE_MESSAGE: &'static [u8] = &CLOSE_SESSION_REQUEST;

    fn encode_request(&mut self, request: Request, state: &ClientState, out: &mut Vec<u8>) {
        self.xid = self.xid.checked_add(1).unwrap_or(1);
        match request {
            Request::Acquire => write_create_request(self.xid, &state.lock_name, out),
            Request::Release => write_delete_request(self.xid, &state.lock_name, out),
        }
    }

    fn decode_reply(&mut self, request: Request, input: &mut BytesMut) -> Result<Option<Reply>, String> {
        let Some(mut head) = input.get(..4) else { return Ok(None) };
        let length = usize::try_from(head.get_i32()).map_err(|_| "message with a negative length".to_owned())?;
        if input.len() < 4 + length {
            return Ok(None);
        }
        input.advance(4);
        let mut response = input.split_to(length);
        if response.len() < 16 {
            return Err("response without a header".to_owned());
        }
        let (_xid, _zxid, error) = (response.get_i32(), response.get_i64(), response.get_i32());
        match (request, error) {
            (Request::Acquire, 0) => Ok(Some(Reply::Acquired)),
            (Request::Acquire, ERR_NODE_EXISTS) => Ok(Some(Reply::AlreadyHeld)),
            (Request::Release, 0) => Ok(Some(Reply::Released)),
            (Request::Release, ERR_NO_NODE) => Ok(Some(Reply::NotHeld)),
            (request, error) => Err(format!("{request:?} request failed with error code {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_have_length_prefix() {
        let mut out = Vec::new();
        write_delete_request(7, "a", &mut out);
        write_delete_request(8, "bc", &mut out);
        let first = [0, 0, 0, 18, 0, 0, 0, 7, 0, 0, 0, 2, 0, 0, 0, 2, b'/', b'a', 255, 255, 255, 255];
        assert_eq!(out[..first.len()], first);
        assert_eq!(out[first.len()..first.len() + 4], [0, 0, 0, 19]);
    }

    #[test]
    fn complete_responses_are_decoded_by_error_code() {
        let mut response = Vec::new();
        for error in [0, ERR_NODE_EXISTS, ERR_NO_NODE, -4] {
            response.put_i32(16);
            response.put_i32(1);
            response.put_i64(5);
            response.put_i32(error);
        }
        let mut input = BytesMut::from(&response[..39]);
        let mut codec = JuteCodec { xid: 0 };
        assert_eq!(codec.decode_reply(Request::Acquire, &mut input), Ok(Some(Reply::Acquired)));
        assert_eq!(codec.decode_reply(Request::Acquire, &mut input), Ok(None));
        input.extend_from_slice(&response[39..]);
        assert_eq!(codec.decode_reply(Request::Acquire, &mut input), Ok(Some(Reply::AlreadyHeld)));
        assert_eq!(codec.decode_reply(Request::Release, &mut input), Ok(Some(Reply::NotHeld)));
        assert!(codec.decode_reply(Request::Release, &mut input).is_err());
    }
}
