//! Process faults.

use std::fs;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::super::fault::NemesisFault;
use super::super::shell::run;
use super::super::testbed::Testbed;
use super::{FaultState, Victim};

/// A starved process runs for one tick in each period of this many ticks.
const STARVATION_PERIOD_TICKS: u64 = 10;
const FLOOD_CONNECTIONS: usize = 400;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of files that a node may open in addition to those already open.
const SPARE_FILE_DESCRIPTORS: usize = 1;
/// A node that has just been started has hardly any files open. With a lower limit, tokio panics while it creates its
/// runtime, instead of returning an error.
const FILE_LIMIT_MIN: usize = 8;
/// Range of the delay before a recovering node is killed again.
const RECOVERY_KILL_DELAY_MS: RangeInclusive<u64> = 5..=400;
const RECOVERY_KILL_COUNT: RangeInclusive<u32> = 1..=2;

pub(super) async fn inject_node_fault(
    testbed: &mut Testbed,
    fault: NemesisFault,
    id: u64,
    random: &mut StdRng,
) -> Result<FaultState> {
    match fault {
        NemesisFault::Kill => testbed.node(id).kill(),
        NemesisFault::KillInRecovery => {
            testbed.node(id).kill();
            testbed.start_node(id)?;
            let next_kill_at = Moment::now().plus_ms(random.random_range(RECOVERY_KILL_DELAY_MS));
            return Ok(FaultState::Recovering { next_kill_at, kills_left: random.random_range(RECOVERY_KILL_COUNT) });
        }
        NemesisFault::MonotonicOffset => {
            testbed.node(id).kill();
            testbed.set_wrapper(id, random.random());
            testbed.start_node(id)?;
        }
        NemesisFault::PauseShort | NemesisFault::PauseLong => testbed.node(id).signal(Signal::STOP),
        NemesisFault::StarvedCpu => {
            testbed.node(id).signal(Signal::STOP);
            return Ok(FaultState::Periodic(0));
        }
        NemesisFault::FewDescriptors => return lower_file_limit(testbed, id),
        NemesisFault::ConnectionFlood => {
            let address = testbed.node(id).addresses.client.clone();
            return Ok(FaultState::ConnectionFlood { _connections: open_idle_connections(&address).await });
        }
        _ => {}
    }
    Ok(FaultState::Stateless)
}

pub(super) fn inject_client_fault(testbed: &mut Testbed, fault: NemesisFault, number: u32) -> Result<FaultState> {
    let client = testbed.client(number);
    match fault {
        NemesisFault::Kill => client.kill()?,
        NemesisFault::PauseShort | NemesisFault::PauseLong => client.signal(Signal::STOP)?,
        NemesisFault::StarvedCpu => {
            client.signal(Signal::STOP)?;
            return Ok(FaultState::Periodic(0));
        }
        _ => {}
    }
    Ok(FaultState::Stateless)
}

/// Lets the victim run for one tick per period and pauses it for the rest.
pub(super) fn starve_cpu(testbed: &mut Testbed, victim: Victim, ticks: u64) -> Result<()> {
    let signal = match ticks % STARVATION_PERIOD_TICKS {
        0 => Signal::CONT,
        1 => Signal::STOP,
        _ => return Ok(()),
    };
    match victim {
        Victim::Node(id) => testbed.node(id).signal(signal),
        Victim::Client(number) => testbed.client(number).signal(signal)?,
        Victim::AllNodes => {}
    }
    Ok(())
}

/// Resumes the node if it is paused, or restarts it if it has exited.
pub(super) fn ensure_node_running(testbed: &mut Testbed, id: u64, notes: &mut Vec<String>) -> Result<()> {
    testbed.node(id).signal(Signal::CONT);
    if let Some(status) = testbed.node(id).poll_exit() {
        notes.push(format!("it had ended: {status}"));
    }
    if testbed.node(id).pid().is_none() {
        testbed.start_node(id)?;
    }
    Ok(())
}

pub(super) fn ensure_client_running(testbed: &mut Testbed, number: u32) -> Result<()> {
    let client = testbed.client(number);
    client.signal(Signal::CONT)?;
    if client.pid().is_none() {
        client.start()?;
    }
    Ok(())
}

fn lower_file_limit(testbed: &mut Testbed, id: u64) -> Result<FaultState> {
    let Some(pid) = testbed.node(id).pid() else { return Ok(FaultState::Stateless) };
    let open = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    let limits = fs::read_to_string(format!("/proc/{pid}/limits"))?;
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap_or_default();
    let original_limit = files.split_whitespace().nth(3).unwrap_or("1024").to_owned();
    let limit = FILE_LIMIT_MIN.max(open + SPARE_FILE_DESCRIPTORS);
    run(&["prlimit", "--pid", &pid.to_string(), &format!("--nofile={limit}:")])?;
    Ok(FaultState::FileLimit(original_limit))
}

pub(super) fn restore_file_limit(testbed: &mut Testbed, id: u64, original_limit: &str) -> Result<()> {
    let Some(pid) = testbed.node(id).pid() else { return Ok(()) };
    run(&["prlimit", "--pid", &pid.to_string(), &format!("--nofile={original_limit}:")]).map(drop)
}

async fn open_idle_connections(address: &str) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    for _ in 0..FLOOD_CONNECTIONS {
        // Stop once the node is not accepting any more connections.
        let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else { break };
        streams.push(stream);
    }
    streams
}
