//! Watch events, as a stream of server-sent events or by long polling.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use axum::response::IntoResponse;
use futures_util::stream;
use leasehold_json::{EventJson, RevisionText, WatchControlJson};
use leasehold_proto::v1;
use leasehold_proto::v1::watch_request::Target;
use serde::Serialize;
use serde_json::Value;

use super::error::StreamEndJson;
use super::event_cache::EventCache;
use super::fields::JsonFields;
use super::{EndpointResult, LabeledResponse, RequestHandler};
use crate::error::CallError;

#[derive(Debug, Serialize)]
struct EventsJson<'a> {
    events: Vec<EventJson<'a>>,
    /// The `after` of the next request.
    revision: String,
}

impl RequestHandler<'_> {
    /// Returns the next events after a revision. Without one, returns the current revision immediately.
    pub(super) async fn poll_events(&self, mut fields: JsonFields) -> EndpointResult {
        let message = parse_watch_request(&mut fields)?;
        let wait = Duration::from_millis(fields.take_u64("wait_ms")?.unwrap_or_default());
        fields.finish()?;
        let _permit = self.limiter.try_acquire(self.calls.context.quota_class(self.client.identity.principal))?;
        let (events, revision) = self.calls.reads.poll_watch(message, wait, self.timing, self.client.identity).await?;
        let events = events.iter().map(Into::into).collect();
        Ok(LabeledResponse::ok(&EventsJson { events, revision: RevisionText(revision).to_string() }))
    }

    /// Starts an event stream. The stream holds its permit and its watch until it ends or the client disconnects.
    pub(super) async fn stream_events(&self, mut fields: JsonFields) -> EndpointResult {
        let message = parse_watch_request(&mut fields)?;
        fields.finish()?;
        let permit = self.limiter.try_acquire(self.calls.context.quota_class(self.client.identity.principal))?;
        let watch = self.calls.reads.watch(message, self.timing, self.client.identity).await?;
        let guards = (permit, self.client.streaming_flag.begin());
        let events = stream::unfold(Some((watch, Arc::clone(self.event_cache), guards)), |state| async {
            let (mut watch, cache, guards) = state?;
            let (text, next) = match watch.next().await {
                Ok(message) => (encode_watch_response(message, &cache), Some((watch, cache, guards))),
                Err(error) => (sse_frame(&StreamEndJson::from_error(&error)), None),
            };
            Some((Ok::<_, Infallible>(text), next))
        });
        let headers = [
            (CONTENT_TYPE, "text/event-stream"),
            (CACHE_CONTROL, "no-cache"),
            // Otherwise nginx buffers the events.
            (HeaderName::from_static("x-accel-buffering"), "no"),
        ];
        Ok(LabeledResponse { result_label: "ok", response: (headers, Body::from_stream(events)).into_response() })
    }
}

fn parse_watch_request(fields: &mut JsonFields) -> Result<v1::WatchRequest, CallError> {
    let namespace = fields.take_string("namespace")?;
    Ok(v1::WatchRequest { namespace, target: parse_target(fields)?, after: parse_after(fields)? })
}

fn parse_target(fields: &mut JsonFields) -> Result<Option<Target>, CallError> {
    let has_prefix = fields.peek("prefix").is_some();
    let (name, prefix) = (fields.take_string("name")?, fields.take_string("prefix")?);
    match (name.is_empty(), has_prefix) {
        (false, true) => Err(fields.field_error("prefix", "cannot be combined with `name`".to_owned())),
        (false, false) => Ok(Some(Target::Name(name))),
        (true, true) => Ok(Some(Target::Prefix(prefix))),
        (true, false) => Ok(None),
    }
}

/// Parses the `after` revision. A bare log index refers to the end of that entry.
fn parse_after(fields: &mut JsonFields) -> Result<Option<v1::Revision>, CallError> {
    let text = match fields.take("after")? {
        None => return Ok(None),
        Some(Value::String(text)) if text.is_empty() => return Ok(None),
        Some(Value::String(text)) => text,
        // Floats are rejected, because the revisions 12.10 and 12.1 would be the same number.
        Some(Value::Number(number)) if !number.is_f64() => number.to_string(),
        Some(_) => return Err(fields.field_error("after", "must be an event's revision, as a string".to_owned())),
    };
    let revision: Result<RevisionText, _> = text.trim().parse();
    revision.map(|RevisionText(revision)| Some(revision)).map_err(|problem| fields.field_error("after", problem))
}

/// Encodes a watch message as server-sent events. Progress events keep proxies from closing an idle connection.
fn encode_watch_response(message: v1::WatchResponse, cache: &EventCache) -> String {
    let started = message.from.map(WatchControlJson::started);
    let watch_status = started.or_else(|| message.progress.map(WatchControlJson::progress));
    let events = cache.encode_all(message.events, |event| sse_frame(&EventJson::from(event)));
    match watch_status {
        Some(watch_status) => sse_frame(&watch_status) + &events,
        None => events,
    }
}

/// Formats a value as one server-sent event. Compact JSON contains no newlines, so a single `data` line suffices.
fn sse_frame<T: Serialize>(value: &T) -> String {
    // Serialization cannot fail, because all keys are strings.
    let json = serde_json::to_string(value).unwrap_or_default();
    format!("data: {json}\n\n")
}
