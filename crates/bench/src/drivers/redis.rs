//! Driver for Redis: a single, unreplicated server that syncs to disk before replying.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::BytesMut;
use leasehold_client::clock::Clock;
use leasehold_command_io::exit::Failure;
use redis_protocol::resp2::decode::decode_bytes_mut;
use redis_protocol::resp2::types::BytesFrame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::client_state::{ClientState, JobState, Reply, Request};
use super::pipeline::{self, PipelinedConnection, WireCodec, connect};
use super::processes::{ChildProcesses, find_in_path, free_ports, version_line};
use super::{CompareWorkload, Job, SystemDescription};
use crate::load::schedule::{Schedule, StopFlag};
use crate::load::stats::Stats;

/// Deletes the key if the client owns it. Every lock library sends a script like this.
const UNLOCK_SCRIPT: &str =
    "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";
/// The value stored under the key. Lock libraries use 20 to 40 random bytes.
const LOCK_VALUE: &str = "0123456789abcdef0123456789abcdef";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Redis {
    pub(crate) processes: ChildProcesses,
    address: String,
    version: String,
}

pub(crate) fn find_binary() -> Result<PathBuf, Failure> {
    find_in_path("redis-server", "redis-server")
}

impl Redis {
    pub(crate) async fn start(dir: &Path) -> Result<Self, Failure> {
        let program = find_binary()?;
        let port = free_ports(1)?[0];
        let dir = dir.join("redis");
        std::fs::create_dir(&dir).map_err(|error| Failure::unavailable(format!("{}: {error}", dir.display())))?;
        let mut processes = ChildProcesses::default();
        let mut command = Command::new(&program);
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--daemonize", "no"]);
        command.args(["--save", "", "--appendonly", "yes", "--appendfsync", "always"]).arg("--dir").arg(&dir);
        processes.start("redis", &dir, &mut command)?;
        let address = format!("127.0.0.1:{port}");
        let is_up = || async {
            let mut stream = connect(&address).await.ok()?;
            matches!(send_command(&mut stream, &["PING"]).await, Ok(BytesFrame::SimpleString(_))).then_some(())
        };
        processes.wait_until("redis-server to respond", is_up).await?;
        let version = version_line(&program, "--version").await;
        let version = version.split_whitespace().find_map(|arg| arg.strip_prefix("v=")).unwrap_or("").to_owned();
        Ok(Self { processes, address, version })
    }

    pub(crate) fn describe(&self, workload: CompareWorkload) -> SystemDescription {
        SystemDescription {
            name: "redis",
            version: self.version.clone(),
            durability: "1 server, synced (appendfsync always) before responding; no replication",
            operations: match workload {
                CompareWorkload::Contended => {
                    "SET NX PX retried immediately (no wait queue), compare-and-delete script; pipelined"
                }
                _ => "SET NX PX, compare-and-delete script via EVALSHA; pipelined",
            },
        }
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        self.processes.ensure_running()?;
        run_job(std::slice::from_ref(&self.address), job, stop).await
    }
}

/// Runs a job against servers that speak the Redis protocol.
pub(crate) async fn run_job(addresses: &[String], job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
    let clock = Clock::system();
    let job_state = JobState::new(job, clock.now());
    let to_failure = |problem: String| Failure::unavailable(format!("redis: {problem}"));
    let mut first = connect(&addresses[0]).await.map_err(to_failure)?;
    let mut sha = String::new();
    for address in addresses {
        let mut stream = connect(address).await.map_err(to_failure)?;
        let reply = send_command(&mut stream, &["SCRIPT", "LOAD", UNLOCK_SCRIPT]).await.map_err(to_failure)?;
        let BytesFrame::BulkString(name) = reply else {
            return Err(to_failure("the script was rejected".to_owned()));
        };
        sha = String::from_utf8_lossy(&name).into_owned();
    }
    if job.workload == CompareWorkload::TryBusy {
        let ttl = job.no_renewal_ttl().as_millis().to_string();
        for lock in &job_state.contended_locks {
            send_command(&mut first, &["SET", &lock.name, "somebody", "NX", "PX", &ttl]).await.map_err(to_failure)?;
        }
    }
    let mut connections = Vec::with_capacity(job.connections);
    for index in 0..job.connections {
        let stream = connect(&addresses[index % addresses.len()]).await.map_err(to_failure)?;
        let codec = RespCodec { script_sha: sha.clone(), ttl_ms: job.ttl.as_millis().to_string() };
        connections.push(PipelinedConnection { stream, codec });
    }
    let schedule = Schedule::starting_now(&clock, job.warm_up, job.duration, stop);
    let result = pipeline::run_connections(connections, job_state.create_clients(job), &schedule).await;
    if job.workload == CompareWorkload::TryBusy {
        for lock in &job_state.contended_locks {
            send_command(&mut first, &["DEL", &lock.name]).await.map_err(to_failure)?;
        }
    }
    result
}

/// Sends one command on an idle connection and returns the reply.
async fn send_command(stream: &mut TcpStream, args: &[&str]) -> Result<BytesFrame, String> {
    let round_trip = async {
        let mut out = Vec::new();
        encode_command(args, &mut out);
        stream.write_all(&out).await.map_err(|error| error.to_string())?;
        let mut input = BytesMut::new();
        loop {
            if let Some(frame) = decode_frame(&mut input)? {
                return Ok(frame);
            }
            if stream.read_buf(&mut input).await.map_err(|error| error.to_string())? == 0 {
                return Err("the connection was closed".to_owned());
            }
        }
    };
    tokio::time::timeout(CALL_TIMEOUT, round_trip).await.map_err(|_| format!("no reply within {CALL_TIMEOUT:?}"))?
}

/// Encodes a command as a RESP array of bulk strings.
fn encode_command(args: &[&str], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
    for arg in args {
        out.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        out.extend_from_slice(arg.as_bytes());
        out.extend_from_slice(b"\r\n");
    }
}

fn decode_frame(input: &mut BytesMut) -> Result<Option<BytesFrame>, String> {
    if input.is_empty() {
        return Ok(None);
    }
    match decode_bytes_mut(input).map_err(|error| format!("invalid reply: {error}"))? {
        Some((BytesFrame::Error(error), ..)) => Err(error.to_string()),
        Some((frame, ..)) => Ok(Some(frame)),
        None => Ok(None),
    }
}

struct RespCodec {
    script_sha: String,
    ttl_ms: String,
}

impl WireCodec for RespCodec {
    fn encode_request(&mut self, request: Request, state: &ClientState, out: &mut Vec<u8>) {
        match request {
            Request::Acquire => encode_command(&["SET", &state.lock_name, LOCK_VALUE, "NX", "PX", &self.ttl_ms], out),
            Request::Release => encode_command(&["EVALSHA", &self.script_sha, "1", &state.lock_name, LOCK_VALUE], out),
        }
    }

    fn decode_reply(&mut self, request: Request, input: &mut BytesMut) -> Result<Option<Reply>, String> {
        let Some(frame) = decode_frame(input)? else { return Ok(None) };
        Ok(Some(match (request, frame) {
            (Request::Acquire, BytesFrame::SimpleString(_)) => Reply::Acquired,
            (Request::Acquire, BytesFrame::Null) => Reply::AlreadyHeld,
            (Request::Release, BytesFrame::Integer(1)) => Reply::Released,
            (Request::Release, BytesFrame::Integer(_)) => Reply::NotHeld,
            (request, other) => return Err(format!("unexpected reply to {request:?}: {other:?}")),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resp_replies_are_decoded_in_order_once_complete() {
        let mut codec = RespCodec { script_sha: String::new(), ttl_ms: String::new() };
        let mut input = BytesMut::from(&b"+OK\r\n$-1\r\n:1\r\n:0\r"[..]);
        let mut read = |request| codec.decode_reply(request, &mut input);
        assert_eq!(read(Request::Acquire), Ok(Some(Reply::Acquired)));
        assert_eq!(read(Request::Acquire), Ok(Some(Reply::AlreadyHeld)));
        assert_eq!(read(Request::Release), Ok(Some(Reply::Released)));
        assert_eq!(read(Request::Release), Ok(None));
        let mut input = BytesMut::from(&b"-LOADING wait\r\n"[..]);
        assert_eq!(codec.decode_reply(Request::Acquire, &mut input), Err("LOADING wait".to_owned()));
    }
}
