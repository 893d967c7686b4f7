//! Events as they happen: server-sent events, in the answer to a POST.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use axum::response::IntoResponse;
use futures_util::stream;
use leasehold_json::{EventJson, RevisionText, WatchJson};
use leasehold_proto::v1;
use leasehold_proto::v1::watch_request::Target;
use serde::Serialize;
use serde_json::Value;

use super::error::{EndedJson, HttpError};
use super::event_cache::EventCache;
use super::fields::Fields;
use super::{Answer, Handler};
use crate::error::CallError;

impl Handler<'_> {
    /// Begins a stream. It holds its permit and its watch until it ends, or until its client goes away.
    pub(super) async fn events(&self, mut fields: Fields) -> Result<Answer, HttpError> {
        let message = v1::WatchRequest {
            namespace: fields.text("namespace")?,
            target: target(&mut fields)?,
            after: after(&mut fields)?,
        };
        fields.end()?;
        let permit = self.lasting.permit(self.calls.standing(self.caller.who.principal))?;
        let watch = self.calls.watch(message, self.time, self.caller.who).await?;
        let held = (permit, self.caller.endless.begin());
        let events = stream::unfold(Some((watch, Arc::clone(self.event_cache), held)), |watching| async {
            let (mut watch, cache, held) = watching?;
            let (text, next) = match watch.next().await {
                Ok(message) => (text_of(message, &cache), Some((watch, cache, held))),
                Err(error) => (data(&EndedJson::of(&error)), None),
            };
            Some((Ok::<_, Infallible>(text), next))
        });
        let headers = [
            (CONTENT_TYPE, "text/event-stream"),
            (CACHE_CONTROL, "no-cache"),
            // Otherwise nginx keeps events back until it has many.
            (HeaderName::from_static("x-accel-buffering"), "no"),
        ];
        Ok(Answer { result: "ok", response: (headers, Body::from_stream(events)).into_response() })
    }
}

fn target(fields: &mut Fields) -> Result<Option<Target>, CallError> {
    let has_prefix = fields.peek("prefix").is_some();
    let (name, prefix) = (fields.text("name")?, fields.text("prefix")?);
    match (name.is_empty(), has_prefix) {
        (false, true) => Err(fields.bad("prefix", "cannot be combined with `name`".to_owned())),
        (false, false) => Ok(Some(Target::Name(name))),
        (true, true) => Ok(Some(Target::Prefix(prefix))),
        (true, false) => Ok(None),
    }
}

/// A revision as text. The number of a log entry means all of that entry.
fn after(fields: &mut Fields) -> Result<Option<v1::Revision>, CallError> {
    let text = match fields.take("after")? {
        None => return Ok(None),
        Some(Value::String(text)) if text.is_empty() => return Ok(None),
        Some(Value::String(text)) => text,
        // 12.10 and 12.1 would be the same number.
        Some(Value::Number(number)) if !number.is_f64() => number.to_string(),
        Some(_) => return Err(fields.bad("after", "must be an event's revision, as a string".to_owned())),
    };
    let revision: Result<RevisionText, _> = text.trim().parse();
    revision.map(|RevisionText(revision)| Some(revision)).map_err(|problem| fields.bad("after", problem))
}

/// A message of a watch. While nothing happens, its progress keeps proxies from closing the connection.
fn text_of(message: v1::WatchResponse, cache: &EventCache) -> String {
    let started = message.from.map(WatchJson::started);
    let about_watch = started.or_else(|| message.progress.map(WatchJson::progress));
    let events = cache.text(message.events, |event| data(&EventJson::from(event)));
    match about_watch {
        Some(about_watch) => data(&about_watch) + &events,
        None => events,
    }
}

/// JSON has no line ends.
fn data<T: Serialize>(value: &T) -> String {
    // This cannot fail: all keys are text.
    let json = serde_json::to_string(value).unwrap_or_default();
    format!("data: {json}\n\n")
}
