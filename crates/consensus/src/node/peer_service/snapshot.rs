//! Receives and installs a snapshot from the leader.

use std::pin::pin;

use leasehold_failpoints::failpoint;
use leasehold_proto::peer::{self as pb, InstallSnapshotResponse, SnapshotChunk};
use leasehold_state_machine::storage::{SnapshotError, SnapshotReceiver};
use tonic::{Status, Streaming};

use super::{PeerService, fatal_status, malformed_status};
use crate::apply::applier;
use crate::leader::failover::limits::SAMPLE_INTERVAL;
use crate::transport::convert;
use crate::types::Vote;
use crate::types::runtime::spawn_blocking;

impl PeerService {
    pub(super) async fn receive_snapshot(
        &self,
        mut chunks: Streaming<SnapshotChunk>,
    ) -> Result<InstallSnapshotResponse, Status> {
        let _guard = self.snapshot_lock.lock().await;
        let Some(pb::snapshot_chunk::Part::Head(header)) = chunks.message().await?.and_then(|chunk| chunk.part) else {
            return Err(Status::invalid_argument("a snapshot must begin with its header"));
        };
        let vote = convert::vote_from_pb(header.vote).map_err(malformed_status)?;
        let dir = self.snapshots.dir.clone();
        let cluster = self.identity.get().cluster;
        let mut receiver = run_blocking(move || SnapshotReceiver::create(&dir, cluster)).await?;
        while let Some(chunk) = chunks.message().await? {
            let Some(pb::snapshot_chunk::Part::Data(data)) = chunk.part else {
                return Err(Status::invalid_argument("duplicate snapshot header"));
            };
            self.leadership.record_leader_contact();
            self.stalls.record_catch_up_step();
            receiver = run_blocking(move || receiver.write_chunk(&data).map(|()| receiver)).await?;
        }
        // The installation takes seconds for a large state, and a new leader could not speed it up.
        let mut installed = pin!(self.install_received_snapshot(vote, receiver));
        loop {
            match tokio::time::timeout(SAMPLE_INTERVAL, &mut installed).await {
                Ok(result) => return result,
                Err(_) => self.stalls.record_catch_up_step(),
            }
        }
    }

    async fn install_received_snapshot(
        &self,
        vote: Vote,
        receiver: SnapshotReceiver,
    ) -> Result<InstallSnapshotResponse, Status> {
        let finished = spawn_blocking(move || receiver.finish()).await;
        let file = finished.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| match error {
            // This status code makes the sender verify its own copy of the file.
            SnapshotError::Corrupt { .. } => Status::data_loss(error.to_string()),
            _ => Status::internal(error.to_string()),
        })?;
        self.integrity.check_entries(vote.leader_id, file.header.last_entry)?;
        let snapshot = applier::to_raft_snapshot(file).map_err(|error| Status::internal(error.to_string()))?;
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(fatal_status)?;
        failpoint!("peer_snapshot::answer::before", pass);
        Ok(InstallSnapshotResponse { vote: Some(convert::vote_to_pb(response.vote)) })
    }
}

async fn run_blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, Status>
where
    T: Send + 'static,
    E: std::fmt::Display + Send + 'static,
{
    let done = spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))?;
    done.map_err(|error| Status::internal(error.to_string()))
}
