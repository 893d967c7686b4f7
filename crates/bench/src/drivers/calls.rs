//! Drives systems of unary calls: every caller is a task of its own.

use std::future::Future;
use std::time::Duration;

use leasehold_cli::exit::Failure;
use tokio::task::JoinSet;

use super::processes::unavailable;
use super::seat::{Reply, Request, Seat};
use crate::load::caller::RETRY_AFTER;
use crate::load::record::Record;
use crate::load::schedule::Schedule;

/// How long operations that are under way at the end may take.
const DRAIN_MAX: Duration = Duration::from_secs(60);

/// How a system is called.
pub(crate) trait Calls: Send + 'static {
    /// One request of the seat, and its reply. An error is a text for people.
    fn call(&mut self, request: Request, seat: &Seat) -> impl Future<Output = Result<Reply, String>> + Send;
}

/// Lets all callers work until the end of the schedule.
pub(crate) async fn drive<C: Calls>(callers: Vec<(C, Seat)>, schedule: &Schedule) -> Result<Record, Failure> {
    let mut tasks = JoinSet::new();
    for (calls, seat) in callers {
        tasks.spawn(work(calls, seat, schedule.clone()));
    }
    let all = async {
        let mut record = Record::default();
        while let Some(task) = tasks.join_next().await {
            record.merge(&task.map_err(|error| Failure::internal(error.to_string()))?);
        }
        Ok(record)
    };
    let bound = schedule.window.until.since(schedule.clock.now()) + DRAIN_MAX;
    let ended = tokio::time::timeout(bound, all).await;
    ended.unwrap_or_else(|_| Err(unavailable("clients did not finish in time")))
}

async fn work<C: Calls>(mut calls: C, mut seat: Seat, schedule: Schedule) -> Record {
    let mut record = Record::default();
    record.open(schedule.window);
    let now = schedule.clock.now();
    let mut next = seat.begin(now, schedule.is_ending(now));
    while let Some(request) = next {
        match calls.call(request, &seat).await {
            Ok(reply) => {
                let now = schedule.clock.now();
                next = seat.next(&reply, now, schedule.is_ending(now), &mut record);
            }
            Err(error) => {
                record.error(&error);
                if schedule.is_ending(schedule.clock.now()) {
                    break;
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
    record
}
