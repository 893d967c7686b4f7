//! A channel on which the response of a proxy or web server is an error that has its HTTP status.
//!
//! Without it, tonic derives a gRPC status from that response. The result looks like a node's, and has the HTTP status
//! only in its message.

use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use leasehold_platform::net::AuthChannel;
use tonic::codegen::Service;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{Request, Response, StatusCode};

type HttpRequest = Request<tonic::body::Body>;
type HttpResponse = <AuthChannel as Service<HttpRequest>>::Response;

/// A channel that passes on only gRPC responses.
pub(crate) struct GrpcChannel(pub(crate) AuthChannel);

/// Why a request got no gRPC response. tonic makes this the source of the call's status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChannelError {
    #[error(transparent)]
    Transport(tonic::transport::Error),
    #[error("the server responded with HTTP {0}, not in gRPC")]
    NotGrpc(StatusCode),
}

impl Service<HttpRequest> for GrpcChannel {
    type Response = HttpResponse;
    type Error = ChannelError;
    type Future = BoxFuture<'static, Result<HttpResponse, ChannelError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ChannelError>> {
        Service::<HttpRequest>::poll_ready(&mut self.0, cx).map_err(ChannelError::Transport)
    }

    fn call(&mut self, request: HttpRequest) -> Self::Future {
        let pending = self.0.call(request);
        Box::pin(async move {
            let response = pending.await.map_err(ChannelError::Transport)?;
            if is_grpc(&response) { Ok(response) } else { Err(ChannelError::NotGrpc(response.status())) }
        })
    }
}

/// A `grpc-status` header counts with any HTTP status, because proxies can be configured to report their errors that way.
fn is_grpc<B>(response: &Response<B>) -> bool {
    let headers = response.headers();
    let content_type = headers.get(CONTENT_TYPE);
    let has_grpc_body = content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    headers.contains_key("grpc-status") || (response.status() == StatusCode::OK && has_grpc_body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_grpc_if_it_has_a_grpc_status_or_is_ok_with_a_grpc_body() {
        for (status, name, value, expected) in [
            (StatusCode::OK, "content-type", "application/grpc", true),
            (StatusCode::OK, "content-type", "application/grpc+proto", true),
            (StatusCode::NO_CONTENT, "grpc-status", "14", true),
            (StatusCode::OK, "content-type", "text/html", false),
            (StatusCode::BAD_GATEWAY, "content-type", "application/grpc", false),
        ] {
            let response = Response::builder().status(status).header(name, value).body(()).unwrap();
            assert_eq!(is_grpc(&response), expected, "{response:?}");
        }
    }
}
