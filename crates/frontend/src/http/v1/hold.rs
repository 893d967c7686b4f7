//! The `hold`, `await-loss` and `release` endpoints. This module only converts between JSON and protobuf, and
//! [`crate::calls`] does the rest.

use std::num::NonZeroU64;

use leasehold_json::{DeadlockStepJson, GrantJson, HolderJson, reason_name};
use leasehold_proto::v1;
use leasehold_proto::v1::hold_refused::Reason;
use leasehold_proto::v1::hold_response::State;
use serde::Serialize;
use serde_json::Value;

use super::fields::{JsonFields, describe_type};
use super::{EndpointResult, LabeledResponse, RequestHandler};
use crate::calls::locks::{LossPoll, WaitRoom};
use crate::error::CallError;

/// The state of a hold, as returned to the client.
#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(super) enum HoldJson<'a> {
    Held {
        locks: Vec<GrantJson<'a>>,
        ttl_ms: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        min_hold_ms: Option<NonZeroU64>,
    },
    Waiting {
        ahead: u32,
        ttl_ms: u64,
    },
    Lost {
        reason: String,
        note: &'a str,
    },
    Refused(RejectionJson<'a>),
}

#[derive(Debug, Serialize)]
#[serde(tag = "reason", rename_all = "lowercase")]
pub(super) enum RejectionJson<'a> {
    Held {
        name: &'a str,
        holders: Vec<HolderJson<'a>>,
        waiters: u32,
        delay_left_ms: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        min_hold_left_ms: Option<NonZeroU64>,
    },
    Deadlock {
        cycle: Vec<DeadlockStepJson<'a>>,
    },
}

#[derive(Debug, Serialize)]
pub(super) struct ReleaseJson {
    released: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl RequestHandler<'_> {
    pub(super) async fn hold(&self, fields: JsonFields) -> EndpointResult {
        let message = parse_hold_request(fields)?;
        // A holder's renewal does not count against the limit on long-lived requests.
        let is_waiter = message.wait_ms.is_some_and(|wait_ms| wait_ms > 0) && message.token == 0;
        let acquire_permit =
            || self.limiter.try_acquire(self.calls.context.quota_class(self.client.identity.principal));
        let permit = is_waiter.then(acquire_permit).transpose();
        let state =
            self.calls.locks.hold(message, WaitRoom::of(&permit), self.timing, self.client.identity).await?.state;
        let state = state.unwrap_or_else(|| State::Lost(v1::HoldLost::default()));
        Ok(LabeledResponse { result_label: result_label(&state), ..LabeledResponse::ok(&HoldJson::from(&state)) })
    }

    pub(super) async fn await_loss(&self, fields: JsonFields) -> EndpointResult {
        let (poll, client) = (parse_loss_poll(fields)?, self.client.identity);
        let permit = self.limiter.try_acquire(self.calls.context.quota_class(client.principal));
        let _streaming = self.client.streaming_flag.begin();
        let lost = self.calls.locks.await_loss(poll, WaitRoom::of(&permit), client).await?;
        Ok(LabeledResponse { result_label: result_label(&lost), ..LabeledResponse::ok(&HoldJson::from(&lost)) })
    }

    pub(super) async fn release(&self, fields: JsonFields) -> EndpointResult {
        let ended =
            self.calls.locks.end_hold(parse_end_hold_request(fields)?, self.timing, self.client.identity).await?;
        Ok(LabeledResponse::ok(&ReleaseJson::from(ended)))
    }
}

impl From<v1::EndHoldResponse> for ReleaseJson {
    fn from(ended: v1::EndHoldResponse) -> Self {
        Self { released: ended.released, reason: (!ended.released).then(|| reason_or_unknown(ended.reason())) }
    }
}

/// Returns the metric label for a hold's state.
pub(super) fn result_label(state: &State) -> &'static str {
    match state {
        State::Held(_) => "ok",
        State::Waiting(_) => "waiting",
        State::Lost(_) => "lost",
        State::Refused(refused) if matches!(refused.reason, Some(Reason::Deadlock(_))) => "deadlock",
        State::Refused(_) => "held",
    }
}

fn reason_or_unknown(reason: v1::LossReason) -> String {
    reason_name(reason).unwrap_or_else(|| "unknown".to_owned())
}

impl<'a> From<&'a State> for HoldJson<'a> {
    fn from(state: &'a State) -> Self {
        match state {
            State::Held(held) => Self::Held {
                locks: held.grants.iter().map(Into::into).collect(),
                ttl_ms: held.ttl_ms,
                min_hold_ms: NonZeroU64::new(held.min_hold_ms),
            },
            State::Waiting(waiting) => Self::Waiting { ahead: waiting.ahead, ttl_ms: waiting.ttl_ms },
            State::Lost(lost) => Self::Lost { reason: reason_or_unknown(lost.reason()), note: &lost.note },
            State::Refused(refused) => Self::Refused(match &refused.reason {
                Some(Reason::Deadlock(deadlock)) => {
                    RejectionJson::Deadlock { cycle: deadlock.cycle.iter().map(Into::into).collect() }
                }
                Some(Reason::Busy(held)) => RejectionJson::Held {
                    name: &held.name,
                    holders: held.holders.iter().map(Into::into).collect(),
                    waiters: held.waiters,
                    delay_left_ms: held.delay_left_ms,
                    min_hold_left_ms: NonZeroU64::new(held.min_hold_left_ms),
                },
                None => RejectionJson::Held {
                    name: "",
                    holders: Vec::new(),
                    waiters: 0,
                    delay_left_ms: 0,
                    min_hold_left_ms: None,
                },
            }),
        }
    }
}

pub(super) fn parse_loss_poll(mut fields: JsonFields) -> Result<LossPoll, CallError> {
    let (id, token) = (fields.take_string("id")?, fields.take_u64("token")?);
    fields.finish()?;
    LossPoll::new(&id, token.unwrap_or_default())
}

pub(super) fn parse_end_hold_request(mut fields: JsonFields) -> Result<v1::EndHoldRequest, CallError> {
    let id = fields.take_string("id")?;
    let exit_status = take_exit_status(&mut fields)?;
    fields.finish()?;
    Ok(v1::EndHoldRequest { id, exit_status })
}

pub(super) fn take_exit_status(fields: &mut JsonFields) -> Result<Option<i32>, CallError> {
    Ok(fields.take("exit_status")?.and_then(|value| parse_exit_status(&value)))
}

/// An invalid status must neither keep the lock held nor count as a success, so it becomes -1. An empty one,
/// as from an unset shell variable, is no status.
fn parse_exit_status(value: &serde_json::Value) -> Option<i32> {
    let text = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned());
    let digits = text.strip_suffix(".0").unwrap_or(&text);
    // Windows reports exit codes as unsigned 32-bit numbers.
    let status = digits.parse().or_else(|_| digits.parse().map(u32::cast_signed));
    (!text.is_empty()).then(|| status.unwrap_or(-1))
}

pub(super) fn parse_hold_request(mut fields: JsonFields) -> Result<v1::HoldRequest, CallError> {
    let message = v1::HoldRequest {
        id: fields.take_string("id")?,
        locks: parse_locks(&mut fields)?,
        ttl_ms: fields.take_u64("ttl_ms")?.unwrap_or_default(),
        wait_ms: fields.take_u64("wait_ms")?,
        token: fields.take_u64("token")?.unwrap_or_default(),
        send: fields.take_u32("send")?,
        namespace: fields.take_string("namespace")?,
        owner: fields.take_string("owner")?,
        metadata: fields.take_string("metadata")?,
        client: fields.take_string("client")?,
        actor: fields.take_string("actor")?,
        lock_delay_ms: fields.take_u64("lock_delay_ms")?.unwrap_or_default(),
        min_hold_ms: fields.take_u64("min_hold_ms")?.unwrap_or_default(),
        priority: fields.take_i32("priority")?,
        value: fields.take_string("value")?.into_bytes(),
    };
    fields.finish()?;
    Ok(message)
}

/// Parses the `lock` or `locks` field. Either may contain a single lock or a list.
fn parse_locks(fields: &mut JsonFields) -> Result<Vec<v1::LockRequest>, CallError> {
    let (field, value) = match (fields.take("lock")?, fields.take("locks")?) {
        (Some(_), Some(_)) => return Err(fields.field_error("lock", "cannot be combined with `locks`".to_owned())),
        (Some(one), None) => ("lock", one),
        (None, Some(items)) => ("locks", items),
        (None, None) => return Ok(Vec::new()),
    };
    match value {
        Value::Array(items) => {
            let one = |(index, value)| parse_lock(|| format!("{field}[{index}]"), value);
            items.into_iter().enumerate().map(one).collect()
        }
        one => Ok(vec![parse_lock(|| field.to_owned(), one)?]),
    }
}

/// Parses a lock given as a name, or as an object with a name and a mode.
fn parse_lock(field_path: impl Fn() -> String, value: Value) -> Result<v1::LockRequest, CallError> {
    let mut fields = match value {
        Value::String(name) => return Ok(v1::LockRequest { name, ..Default::default() }),
        Value::Number(name) if !name.is_f64() => {
            return Ok(v1::LockRequest { name: name.to_string(), ..Default::default() });
        }
        Value::Object(object) => JsonFields::new(field_path() + ".", object),
        other => {
            let problem =
                format!("must be a lock name or an object with a `name` field, not {}", describe_type(&other));
            return Err(CallError::invalid(field_path(), problem));
        }
    };
    let name = fields.take_string("name")?;
    let (permits, limit) = (fields.take_u32("permits")?, fields.take_u32("limit")?);
    let mode = match fields.take_string("mode")?.to_lowercase().trim_start_matches("mode_") {
        "" if permits != 0 || limit != 0 => v1::Mode::Permits,
        "" | "exclusive" => v1::Mode::Exclusive,
        "shared" => v1::Mode::Shared,
        "permits" => v1::Mode::Permits,
        _ => return Err(fields.field_error("mode", "must be one of exclusive, shared, permits".to_owned())),
    };
    fields.finish()?;
    Ok(v1::LockRequest { name, mode: mode.into(), permits, limit })
}

#[cfg(test)]
mod tests {
    use super::super::body::parse;
    use super::*;

    fn parse_request(json: &str) -> Result<v1::HoldRequest, String> {
        parse_hold_request(parse(json.as_bytes()).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn lock_and_locks_accept_names_objects_and_lists() {
        for json in [r#"{"lock": "a"}"#, r#"{"locks": "a"}"#, r#"{"locks": ["a"]}"#, r#"{"Lock": {"name": "a"}}"#] {
            let locks = parse_request(json).unwrap().locks;
            assert_eq!((locks.len(), locks[0].name.as_str()), (1, "a"), "{json}");
        }
        let several = r#"{"locks": [7, {"name": "b", "mode": "Shared"}, {"name": "c", "permits": "1", "limit": 5}]}"#;
        let locks = parse_request(several).unwrap().locks;
        let modes: Vec<_> =
            locks.iter().map(|lock| (lock.name.as_str(), lock.mode(), lock.permits, lock.limit)).collect();
        let expected =
            [("7", v1::Mode::Unspecified, 0, 0), ("b", v1::Mode::Shared, 0, 0), ("c", v1::Mode::Permits, 1, 5)];
        assert_eq!(modes, expected);
    }

    #[test]
    fn errors_include_field_path() {
        for (json, expected) in [
            (r#"{"locks": ["a", true]}"#, "locks[1]: must be a lock name or an object with a `name` field, not true"),
            (r#"{"locks": [{"name": "a", "mod": "shared"}]}"#, "locks[0].mod: not a known field: did you mean mode?"),
            (r#"{"locks": [{"name": "a", "mode": "read"}]}"#, "locks[0].mode: must be one of"),
            (r#"{"lock": "a", "locks": ["b"]}"#, "lock: cannot be combined with"),
            (r#"{"lock": "a", "ttl": 5}"#, "ttl: not a known field: did you mean ttl_ms?"),
        ] {
            let message = parse_request(json).unwrap_err();
            assert!(message.starts_with(expected), "{json}: {message}");
        }
    }
}
