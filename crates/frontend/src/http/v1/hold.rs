//! Takes and keeps locks, and gives them back. [`crate::calls`] does it: here, JSON becomes a message, and its answer
//! JSON again.

use leasehold_json::{GrantJson, HolderJson, StepJson, reason_name};
use leasehold_proto::v1;
use leasehold_proto::v1::hold_refused::Reason;
use leasehold_proto::v1::hold_response::State;
use serde::Serialize;
use serde_json::Value;

use super::error::HttpError;
use super::fields::{Fields, kind};
use super::{Answer, Handler};
use crate::error::CallError;

/// What has become of a hold.
#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(super) enum HoldJson<'a> {
    Held { locks: Vec<GrantJson<'a>>, ttl_ms: u64 },
    Waiting { ahead: u32, ttl_ms: u64 },
    Lost { reason: String, note: &'a str },
    Refused(RefusedJson<'a>),
}

#[derive(Debug, Serialize)]
#[serde(tag = "reason", rename_all = "lowercase")]
pub(super) enum RefusedJson<'a> {
    Held { name: &'a str, holders: Vec<HolderJson<'a>>, waiters: u32, delay_left_ms: u64 },
    Deadlock { cycle: Vec<StepJson<'a>> },
}

#[derive(Debug, Serialize)]
pub(super) struct ReleasedJson {
    released: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl Handler<'_> {
    pub(super) async fn hold(&self, fields: Fields) -> Result<Answer, HttpError> {
        let message = hold_request(fields)?;
        // Who holds the locks already sends this to keep them, and must not be refused.
        let only_waits = message.wait_ms.is_some_and(|wait_ms| wait_ms > 0) && message.token == 0;
        let _permit =
            if only_waits { Some(self.lasting.permit(self.calls.standing(self.caller.who.principal))?) } else { None };
        let state = self.calls.hold(message, self.time, self.caller.who).await?.state;
        let state = state.unwrap_or_else(|| State::Lost(v1::HoldLost::default()));
        Ok(Answer { result: result(&state), ..Answer::ok(&HoldJson::from(&state)) })
    }

    pub(super) async fn release(&self, fields: Fields) -> Result<Answer, HttpError> {
        let ended = self.calls.end_hold(end_hold_request(fields)?, self.time, self.caller.who).await?;
        Ok(Answer::ok(&ReleasedJson::from(ended)))
    }
}

impl From<v1::EndHoldResponse> for ReleasedJson {
    fn from(ended: v1::EndHoldResponse) -> Self {
        Self { released: ended.released, reason: (!ended.released).then(|| reason_or_unknown(ended.reason())) }
    }
}

/// The word by which an answer is counted.
pub(super) fn result(state: &State) -> &'static str {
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
            State::Held(held) => {
                Self::Held { locks: held.grants.iter().map(Into::into).collect(), ttl_ms: held.ttl_ms }
            }
            State::Waiting(waiting) => Self::Waiting { ahead: waiting.ahead, ttl_ms: waiting.ttl_ms },
            State::Lost(lost) => Self::Lost { reason: reason_or_unknown(lost.reason()), note: &lost.note },
            State::Refused(refused) => Self::Refused(match &refused.reason {
                Some(Reason::Deadlock(deadlock)) => {
                    RefusedJson::Deadlock { cycle: deadlock.cycle.iter().map(Into::into).collect() }
                }
                Some(Reason::Held(held)) => RefusedJson::Held {
                    name: &held.name,
                    holders: held.holders.iter().map(Into::into).collect(),
                    waiters: held.waiters,
                    delay_left_ms: held.delay_left_ms,
                },
                None => RefusedJson::Held { name: "", holders: Vec::new(), waiters: 0, delay_left_ms: 0 },
            }),
        }
    }
}

pub(super) fn end_hold_request(mut fields: Fields) -> Result<v1::EndHoldRequest, CallError> {
    let id = fields.text("id")?;
    fields.end()?;
    Ok(v1::EndHoldRequest { id })
}

pub(super) fn hold_request(mut fields: Fields) -> Result<v1::HoldRequest, CallError> {
    let message = v1::HoldRequest {
        id: fields.text("id")?,
        locks: locks(&mut fields)?,
        ttl_ms: fields.whole("ttl_ms")?.unwrap_or_default(),
        wait_ms: fields.whole("wait_ms")?,
        token: fields.whole("token")?.unwrap_or_default(),
        send: fields.small("send")?,
        namespace: fields.text("namespace")?,
        owner: fields.text("owner")?,
        metadata: fields.text("metadata")?,
        client: fields.text("client")?,
        actor: fields.text("actor")?,
        lock_delay_ms: fields.whole("lock_delay_ms")?.unwrap_or_default(),
    };
    fields.end()?;
    Ok(message)
}

/// The locks in `lock` or `locks`. Each of the two may have one or several.
fn locks(fields: &mut Fields) -> Result<Vec<v1::LockRequest>, CallError> {
    let (field, value) = match (fields.take("lock")?, fields.take("locks")?) {
        (Some(_), Some(_)) => return Err(fields.bad("lock", "cannot be combined with `locks`".to_owned())),
        (Some(one), None) => ("lock", one),
        (None, Some(several)) => ("locks", several),
        (None, None) => return Ok(Vec::new()),
    };
    match value {
        Value::Array(several) => {
            let one = |(at, value)| lock(|| format!("{field}[{at}]"), value);
            several.into_iter().enumerate().map(one).collect()
        }
        one => Ok(vec![lock(|| field.to_owned(), one)?]),
    }
}

/// A name, or an object with a name and a mode.
fn lock(place: impl Fn() -> String, value: Value) -> Result<v1::LockRequest, CallError> {
    let mut fields = match value {
        Value::String(name) => return Ok(v1::LockRequest { name, ..Default::default() }),
        Value::Number(name) if !name.is_f64() => {
            return Ok(v1::LockRequest { name: name.to_string(), ..Default::default() });
        }
        Value::Object(object) => Fields::new(place() + ".", object),
        other => {
            let problem = format!("must be a lock name or an object with a `name` field, not {}", kind(&other));
            return Err(CallError::invalid(place(), problem));
        }
    };
    let name = fields.text("name")?;
    let (permits, limit) = (fields.small("permits")?, fields.small("limit")?);
    let mode = match fields.text("mode")?.to_lowercase().trim_start_matches("mode_") {
        "" if permits != 0 || limit != 0 => v1::Mode::Permits,
        "" | "exclusive" => v1::Mode::Exclusive,
        "shared" => v1::Mode::Shared,
        "permits" => v1::Mode::Permits,
        _ => return Err(fields.bad("mode", "must be one of exclusive, shared, permits".to_owned())),
    };
    fields.end()?;
    Ok(v1::LockRequest { name, mode: mode.into(), permits, limit })
}

#[cfg(test)]
mod tests {
    use super::super::body::parse;
    use super::*;

    fn read(json: &str) -> Result<v1::HoldRequest, String> {
        hold_request(parse(json.as_bytes()).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn one_lock_or_several_are_named_in_many_ways() {
        for json in [r#"{"lock": "a"}"#, r#"{"locks": "a"}"#, r#"{"locks": ["a"]}"#, r#"{"Lock": {"name": "a"}}"#] {
            let locks = read(json).unwrap().locks;
            assert_eq!((locks.len(), locks[0].name.as_str()), (1, "a"), "{json}");
        }
        let several = r#"{"locks": [7, {"name": "b", "mode": "Shared"}, {"name": "c", "permits": "1", "limit": 5}]}"#;
        let locks = read(several).unwrap().locks;
        let modes: Vec<_> =
            locks.iter().map(|lock| (lock.name.as_str(), lock.mode(), lock.permits, lock.limit)).collect();
        let expected =
            [("7", v1::Mode::Unspecified, 0, 0), ("b", v1::Mode::Shared, 0, 0), ("c", v1::Mode::Permits, 1, 5)];
        assert_eq!(modes, expected);
    }

    #[test]
    fn errors_name_the_place_in_the_list() {
        for (json, told) in [
            (r#"{"locks": ["a", true]}"#, "locks[1]: must be a lock name or an object with a `name` field, not true"),
            (r#"{"locks": [{"name": "a", "mod": "shared"}]}"#, "locks[0].mod: not a known field: did you mean mode?"),
            (r#"{"locks": [{"name": "a", "mode": "read"}]}"#, "locks[0].mode: must be one of"),
            (r#"{"lock": "a", "locks": ["b"]}"#, "lock: cannot be combined with"),
            (r#"{"lock": "a", "ttl": 5}"#, "ttl: not a known field: did you mean ttl_ms?"),
        ] {
            let refused = read(json).unwrap_err();
            assert!(refused.starts_with(told), "{json}: {refused}");
        }
    }
}
