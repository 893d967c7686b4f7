//! Runs the virtual clients over unary calls. Each client has its own task, and all clients of a group share one
//! connection.

use std::sync::{Arc, Mutex, PoisonError};

use leasehold_client::clock::Moment;
use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1::Error;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::operation::Operation as OperationKind;
use tokio::task::JoinSet;
use tonic::Status;

use super::client_group::{ClientGroup, PhaseResult, record_rejection};
use super::connection::lock_service_client;
use super::schedule::{Schedule, sleep_until};
use super::stats::Stats;
use super::virtual_client::{Phase, RETRY_DELAY, Step, StepContext, VirtualClient};

impl ClientGroup {
    /// Runs all clients through one phase, using unary calls.
    pub(crate) async fn run_phase_unary(&mut self, phase: Phase, schedule: &Schedule, deadline: Moment) -> PhaseResult {
        let stats = Arc::new(Mutex::new(std::mem::take(&mut self.stats)));
        let mut tasks = JoinSet::new();
        for (index, mut virtual_client) in std::mem::take(&mut self.clients).into_iter().enumerate() {
            let (stats, schedule, client) =
                (Arc::clone(&stats), schedule.clone(), lock_service_client(self.channel.clone()));
            tasks.spawn(async move {
                let phase_result = run_client(&mut *virtual_client, client, phase, &schedule, &stats).await;
                (index, virtual_client, phase_result)
            });
        }
        let mut phase_result = Ok(());
        let mut finished = Vec::with_capacity(tasks.len());
        let mut timeout = std::pin::pin!(sleep_until(&schedule.clock, deadline));
        loop {
            tokio::select! {
                task = tasks.join_next() => match task {
                    None => break,
                    Some(Ok((index, virtual_client, result))) => {
                        finished.push((index, virtual_client));
                        phase_result = phase_result.and(result);
                    }
                    Some(Err(error)) => phase_result = Err(format!("a client task failed: {error}")),
                },
                () = &mut timeout => {
                    phase_result = Err(format!("{} clients did not finish in time", tasks.len()));
                    break;
                }
            }
        }
        drop(tasks);
        finished.sort_unstable_by_key(|(index, _)| *index);
        self.clients = finished.into_iter().map(|(_, virtual_client)| virtual_client).collect();
        self.stats = std::mem::take(&mut *stats.lock().unwrap_or_else(PoisonError::into_inner));
        phase_result
    }
}

async fn run_client(
    virtual_client: &mut dyn VirtualClient,
    mut client: LockServiceClient<AuthChannel>,
    phase: Phase,
    schedule: &Schedule,
    stats: &Mutex<Stats>,
) -> Result<(), String> {
    let mut response = None;
    loop {
        let step = {
            let now = schedule.clock.now();
            let is_ending = phase == Phase::Run && schedule.is_ending(now);
            let mut stats = stats.lock().unwrap_or_else(PoisonError::into_inner);
            virtual_client.step(&mut StepContext { phase, now, is_ending, stats: &mut stats }, response.take())
        };
        match step {
            Step::Done => return Ok(()),
            Step::WaitUntil(moment) => sleep_until(&schedule.clock, moment).await,
            Step::Send(operation) => match call_unary(&mut client, operation).await {
                Ok(body) => response = Some(body),
                Err(status) => {
                    let error =
                        Error { code: status.code().into(), message: status.message().to_owned(), ..Error::default() };
                    record_rejection(&error, &mut stats.lock().unwrap_or_else(PoisonError::into_inner))?;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            },
        }
    }
}

/// Sends `operation` as a unary call. Supports only the operations that the workloads use.
async fn call_unary(client: &mut LockServiceClient<AuthChannel>, operation: OperationKind) -> Result<Answer, Status> {
    Ok(match operation {
        OperationKind::Acquire(request) => Answer::Acquire(client.acquire(request).await?.into_inner()),
        OperationKind::Release(request) => Answer::Release(client.release(request).await?.into_inner()),
        OperationKind::Renew(request) => Answer::Renew(client.renew(request).await?.into_inner()),
        OperationKind::CloseLease(request) => Answer::CloseLease(client.close_lease(request).await?.into_inner()),
        OperationKind::OpenSession(request) => Answer::OpenSession(client.open_session(request).await?.into_inner()),
        OperationKind::Get(request) => Answer::Get(client.get(request).await?.into_inner()),
        other => return Err(Status::unimplemented(format!("{other:?} is not sent by any workload"))),
    })
}
