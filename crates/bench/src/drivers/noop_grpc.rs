//! Driver for the no-op gRPC server (`noop_server.rs`). Its throughput is an upper bound for any service that uses
//! unary calls.

use std::path::Path;

use leasehold_command_io::exit::Failure;
use leasehold_platform::net::Dialer;
use tokio::process::Command;

use super::processes::{ChildProcesses, free_ports};
use super::{CONNECT_TIMEOUT, Job, SystemDescription, mutex};
use crate::load::connection::dial_plaintext;
use crate::load::schedule::StopFlag;
use crate::load::stats::Stats;

pub(crate) struct NoopGrpc {
    pub(crate) processes: ChildProcesses,
    address: String,
}

impl NoopGrpc {
    pub(crate) async fn start(dir: &Path) -> Result<Self, Failure> {
        let program = std::env::current_exe()
            .map_err(|error| Failure::internal(format!("cannot find the path of this executable: {error}")))?;
        let address = format!("127.0.0.1:{}", free_ports(1)?[0]);
        let mut processes = ChildProcesses::default();
        let mut command = Command::new(program);
        processes.start("grpc", dir, command.args(["bench", "hollow", "--listen", &address]))?;
        let is_up = || async { dial_plaintext(&address, CONNECT_TIMEOUT).await.ok() };
        processes.wait_until("the gRPC server to listen", is_up).await?;
        Ok(Self { processes, address })
    }

    pub(crate) fn describe() -> SystemDescription {
        SystemDescription {
            name: "grpc",
            version: env!("CARGO_PKG_VERSION").to_owned(),
            durability: "none: one process that responds immediately and stores nothing",
            operations: "the same messages as Leasehold's, in unary calls",
        }
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        self.processes.ensure_running()?;
        mutex::run_job(job, std::slice::from_ref(&self.address), &Dialer::tcp(), stop).await
    }
}
