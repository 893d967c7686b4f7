//! The endpoints under `mutex/`: lock, renew and unlock, which return 200 only for yes. This module only converts
//! between JSON and protobuf, and [`crate::calls`] does the rest.

use std::time::Duration;

use leasehold_proto::v1;
use serde::Serialize;

use super::fields::JsonFields;
use super::hold::take_exit_status;
use super::{EndpointResult, LabeledResponse, RequestHandler};
use crate::calls::locks::{LockOptions, WaitRoom};

#[derive(Debug, Serialize)]
struct LockedJson {
    handle: String,
    /// A string, because some parsers round 64-bit numbers.
    fencing_token: String,
    renew_after_ms: u32,
    valid_for_ms: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u32>,
}

#[derive(Debug, Serialize)]
struct RenewedJson {
    renew_after_ms: u32,
    valid_for_ms: u32,
}

#[derive(Debug, Serialize)]
struct UnlockedJson {}

impl RequestHandler<'_> {
    pub(super) async fn lock_mutex(&self, mut fields: JsonFields) -> EndpointResult {
        let wait_ms = fields.take_u64("wait_ms")?;
        let message = v1::MutexLockRequest {
            name: fields.take_string("name")?,
            request_id: fields.take_string("request_id")?,
            ttl_ms: fields.take_u32("ttl_ms")?,
            try_lock: fields.take_bool("try_lock")? || wait_ms == Some(0),
            namespace: fields.take_string("namespace")?,
            owner: fields.take_string("owner")?,
            shared: fields.take_bool("shared")?,
            limit: fields.take_u32("limit")?,
            value: fields.take_string("value")?.into_bytes(),
            min_hold_ms: fields.take_u32("min_hold_ms")?,
            priority: fields.take_i32("priority")?,
        };
        fields.finish()?;
        let (client, arrived_at) = (self.client.identity, self.timing.started_at());
        let may_wait = !message.try_lock;
        let acquire_permit = || self.limiter.try_acquire(self.calls.context.quota_class(client.principal));
        let permit = may_wait.then(acquire_permit).transpose();
        let _streaming = may_wait.then(|| self.client.streaming_flag.begin());
        // Unlike a gRPC deadline, `wait_ms` limits only the wait: the client still reads a later response.
        let wait_end = wait_ms.map(|ms| arrived_at + Duration::from_millis(ms.min(u32::MAX.into())));
        let options = LockOptions { arrived_at, wait_end, deadline: None, is_retry: false };
        let v1::MutexLockResponse { handle, fencing_token, renew_after_ms, valid_for_ms, slot, priority: _ } =
            self.calls.locks.lock_mutex(message, options, WaitRoom::of(&permit), client).await?;
        let fencing_token = fencing_token.to_string();
        Ok(LabeledResponse::ok(&LockedJson { handle, fencing_token, renew_after_ms, valid_for_ms, slot }))
    }

    pub(super) async fn renew_mutex(&self, mut fields: JsonFields) -> EndpointResult {
        let message = v1::MutexRenewRequest { handle: fields.take_string("handle")? };
        fields.finish()?;
        let v1::MutexRenewResponse { renew_after_ms, valid_for_ms } =
            self.calls.locks.renew_mutex(message, self.timing, self.client.identity).await?;
        Ok(LabeledResponse::ok(&RenewedJson { renew_after_ms, valid_for_ms }))
    }

    pub(super) async fn unlock_mutex(&self, mut fields: JsonFields) -> EndpointResult {
        let message = v1::MutexUnlockRequest {
            handle: fields.take_string("handle")?,
            request_id: fields.take_string("request_id")?,
            exit_status: take_exit_status(&mut fields)?,
        };
        fields.finish()?;
        self.calls.locks.unlock_mutex(message, self.timing, self.client.identity).await?;
        Ok(LabeledResponse::ok(&UnlockedJson {}))
    }
}

/// Returns whether a lock request may wait, without consuming its fields. The result is only a label for metrics.
pub(super) fn may_wait(fields: &JsonFields) -> bool {
    fields.peek("try_lock").is_none_or(|try_lock| *try_lock != true)
        && fields.peek("wait_ms").is_none_or(|wait_ms| *wait_ms != 0)
}
