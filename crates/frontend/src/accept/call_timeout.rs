//! Ends gRPC calls that have not begun their response in time, such as those whose request never arrives whole.
//!
//! tonic's own timeout would apply to every call, but `Lock` waits for as long as its client does.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures_util::StreamExt;
use tokio::time::{sleep, timeout};
use tonic::Status;

const LOCK_PATH: &str = "/leasehold.v1.MutexService/Lock";

pub(crate) fn with_timeout(routes: Router, duration_max: Duration) -> Router {
    routes.layer(from_fn_with_state(duration_max, limit_call))
}

async fn limit_call(State(duration_max): State<Duration>, request: Request, next: Next) -> Response {
    if request.uri().path() == LOCK_PATH {
        // Only the request is limited. A truncated message fails to parse.
        let limit_body = |body: Body| Body::from_stream(body.into_data_stream().take_until(sleep(duration_max)));
        return next.run(request.map(limit_body)).await;
    }
    let response = timeout(duration_max, next.run(request)).await;
    response.unwrap_or_else(|_| Status::cancelled("Timeout expired").into_http())
}
