//! The endpoints under `mutex/`: lock, renew and unlock, which return 200 only for yes. This module only converts
//! between JSON and protobuf, and [`crate::calls`] does the rest.

use std::time::Duration;

use leasehold_proto::v1;
use serde::Serialize;

use super::fields::JsonFields;
use super::{EndpointResult, LabeledResponse, RequestHandler};
use crate::calls::locks::LockOptions;
use crate::error::CallResult;

#[derive(Debug, Serialize)]
struct LockedJson {
    handle: String,
    /// A string, because some parsers round 64-bit numbers.
    fencing_token: String,
    renew_after_ms: u32,
    valid_for_ms: u32,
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
            ttl_ms: fields.take_u32("ttl_ms")?,
            try_lock: fields.take_bool("try_lock")? || wait_ms == Some(0),
            namespace: fields.take_string("namespace")?,
            owner: fields.take_string("owner")?,
            shared: fields.take_bool("shared")?,
            limit: fields.take_u32("limit")?,
        };
        fields.finish()?;
        let (client, arrived_at) = (self.client.identity, self.timing.started_at());
        let _guards = if message.try_lock {
            None
        } else {
            Some((
                self.limiter.try_acquire(self.calls.context.quota_class(client.principal))?,
                self.client.streaming_flag.begin(),
            ))
        };
        // Unlike a gRPC deadline, `wait_ms` limits only the wait: the client still reads a later response.
        let wait_end = wait_ms.map(|ms| arrived_at + Duration::from_millis(ms.min(u32::MAX.into())));
        let options = LockOptions { arrived_at, wait_end, deadline: None, is_retry: false };
        let v1::MutexLockResponse { handle, fencing_token, renew_after_ms, valid_for_ms } =
            self.calls.locks.lock_mutex(message, options, client).await?;
        let fencing_token = fencing_token.to_string();
        Ok(LabeledResponse::ok(&LockedJson { handle, fencing_token, renew_after_ms, valid_for_ms }))
    }

    pub(super) async fn renew_mutex(&self, fields: JsonFields) -> EndpointResult {
        let message = v1::MutexRenewRequest { handle: parse_handle(fields)? };
        let v1::MutexRenewResponse { renew_after_ms, valid_for_ms } =
            self.calls.locks.renew_mutex(message, self.timing, self.client.identity).await?;
        Ok(LabeledResponse::ok(&RenewedJson { renew_after_ms, valid_for_ms }))
    }

    pub(super) async fn unlock_mutex(&self, fields: JsonFields) -> EndpointResult {
        let message = v1::MutexUnlockRequest { handle: parse_handle(fields)? };
        self.calls.locks.unlock_mutex(message, self.timing, self.client.identity).await?;
        Ok(LabeledResponse::ok(&UnlockedJson {}))
    }
}

/// Returns whether a lock request may wait, without consuming its fields. The result is only a label for metrics.
pub(super) fn may_wait(fields: &JsonFields) -> bool {
    fields.peek("try_lock").is_none_or(|try_lock| *try_lock != true)
        && fields.peek("wait_ms").is_none_or(|wait_ms| *wait_ms != 0)
}

fn parse_handle(mut fields: JsonFields) -> CallResult<String> {
    let handle = fields.take_string("handle")?;
    fields.finish()?;
    Ok(handle)
}
