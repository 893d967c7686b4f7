//! Ends gRPC calls that have not begun their response in time, such as those whose request never arrives whole.
//!
//! Every call ends at the client's `grpc-timeout`. Only `Lock` has no other limit: it waits for as long as its client
//! does.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures_util::StreamExt;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::calls::context::{TIMEOUT_HEADER, parse_timeout};

const LOCK_PATH: &str = "/leasehold.v1.MutexService/Lock";

pub(crate) fn with_timeout(routes: Router, duration_max: Duration) -> Router {
    routes.layer(from_fn_with_state(duration_max, limit_call))
}

async fn limit_call(State(duration_max): State<Duration>, mut request: Request, next: Next) -> Response {
    let client_timeout = request.headers().get(TIMEOUT_HEADER).and_then(|value| parse_timeout(value.to_str().ok()?));
    let mut duration = client_timeout.unwrap_or(Duration::MAX);
    if request.uri().path() == LOCK_PATH {
        // Only the request is limited. A truncated message fails to parse.
        request = request.map(|body| Body::from_stream(body.into_data_stream().take_until(sleep(duration_max))));
    } else {
        duration = duration.min(duration_max);
    }
    let response = timeout(duration, next.run(request)).await;
    response.unwrap_or_else(|_| Status::cancelled("Timeout expired").into_http())
}
