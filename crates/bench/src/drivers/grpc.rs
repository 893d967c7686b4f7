//! A gRPC server that answers at once (`hollow.rs`): the most that any service can do with unary calls.

use std::path::Path;
use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_platform::net::Dialer;
use tokio::process::Command;

use super::processes::{Processes, free_ports};
use super::{About, Job, leasehold};
use crate::load::connection::dial;
use crate::load::record::Record;
use crate::load::schedule::Stop;

const CONNECT_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Grpc {
    pub(crate) processes: Processes,
    address: String,
}

impl Grpc {
    pub(crate) async fn start(folder: &Path) -> Result<Self, Failure> {
        let program = std::env::current_exe()
            .map_err(|error| Failure::internal(format!("cannot find the path of this executable: {error}")))?;
        let address = format!("127.0.0.1:{}", free_ports(1)?[0]);
        let mut processes = Processes::default();
        let mut command = Command::new(program);
        processes.start("grpc", folder, command.args(["bench", "hollow", "--listen", &address]))?;
        processes.wait("the gRPC server to listen", || async { dial(&address, CONNECT_MAX).await.ok() }).await?;
        Ok(Self { processes, address })
    }

    pub(crate) fn about() -> About {
        About {
            name: "grpc",
            version: env!("CARGO_PKG_VERSION").to_owned(),
            durability: "none: one process that responds immediately and stores nothing",
            operations: "the same messages as Leasehold's, in unary calls",
        }
    }

    pub(crate) async fn measure(&mut self, job: &Job, stop: &Stop) -> Result<Record, Failure> {
        self.processes.check()?;
        leasehold::load(job, vec![self.address.clone()], &Dialer::tcp(), CONNECT_MAX, stop).await
    }
}
