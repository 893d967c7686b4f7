//! Rejects cross-origin requests from browsers.
//!
//! Any web page can make a browser send a simple POST to any address that the machine can reach, and the browser adds
//! the page's `Origin` header. Other clients do not send that header, and are not checked.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};

use crate::http::v1::forbidden_response;
use crate::options::FrontendOptions;

struct OriginPolicy {
    allowed: Vec<String>,
    host_names: Vec<String>,
}

/// Adds middleware that rejects requests whose origin is neither this port itself nor in `http_origins`.
pub(super) fn with_origin_check(router: Router, options: &FrontendOptions) -> Router {
    let policy = OriginPolicy { allowed: options.http_origins.clone(), host_names: options.host_names.clone() };
    router.layer(from_fn_with_state(Arc::new(policy), check_origin))
}

async fn check_origin(State(policy): State<Arc<OriginPolicy>>, request: Request, next: Next) -> Response {
    let Some(origin_header) = request.headers().get(ORIGIN).cloned() else { return next.run(request).await };
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(Authority::as_str));
    match origin_header.to_str() {
        Ok(origin) if is_allowed_origin(origin, &policy.allowed) => serve_with_cors(origin_header, request, next).await,
        Ok(origin) if is_same_origin(origin, host.unwrap_or_default(), &policy.host_names) => next.run(request).await,
        _ => {
            let message = "refused: cross-origin request from a web page. To allow it, add the page's origin to \
                 http-origins";
            forbidden_response(request.uri().path(), "FOREIGN_PAGE", message)
        }
    }
}

/// Serves an allowed cross-origin request. Browsers send a preflight request before they send JSON, and expose a
/// response only if it names the page's origin.
async fn serve_with_cors(origin: HeaderValue, request: Request, next: Next) -> Response {
    let is_preflight =
        request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = if is_preflight {
        let allowed = [
            (ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
            (ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, dapr-api-token, dapr-app-id"),
            (ACCESS_CONTROL_MAX_AGE, "600"),
        ];
        (StatusCode::NO_CONTENT, allowed).into_response()
    } else {
        next.run(request).await
    };
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    response.headers_mut().append(VARY, HeaderValue::from_static("origin"));
    response
}

fn is_allowed_origin(origin: &str, allowed: &[String]) -> bool {
    allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(origin))
}

/// Returns whether `origin` matches the request's host. Only IP addresses, localhost and `host_names` qualify, because
/// a site can point its own name at this node (DNS rebinding).
fn is_same_origin(origin: &str, host: &str, host_names: &[String]) -> bool {
    let Some((_, origin_host)) = origin.split_once("://") else { return false };
    let Ok(authority) = origin_host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    let mut own_names = host_names.iter().map(String::as_str).chain(["localhost"]);
    origin_host.eq_ignore_ascii_case(host)
        && (own_names.any(|own| own.eq_ignore_ascii_case(name)) || name.parse::<IpAddr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_must_be_same_ip_localhost_or_allowlisted() {
        for (origin, host, expected) in [
            ("http://127.0.0.1:7402", "127.0.0.1:7402", true),
            ("http://[::1]:7402", "[::1]:7402", true),
            ("http://LOCALHOST:9000", "localhost:9000", true),
            ("https://10.0.0.1", "10.0.0.1", true),
            ("http://127.0.0.1:3000", "127.0.0.1:7402", false),
            ("http://evil.example", "127.0.0.1:7402", false),
            ("http://evil.example:7402", "evil.example:7402", false),
            ("http://127.0.0.1.evil.example", "127.0.0.1.evil.example", false),
            ("null", "127.0.0.1:7402", false),
            ("", "", false),
            ("http://", "", false),
        ] {
            assert_eq!(is_same_origin(origin, host, &[]), expected, "{origin} to {host}");
        }
        let allowed = ["https://locks.example.org".to_owned()];
        assert!(is_allowed_origin("https://locks.example.org", &allowed));
        assert!(!is_allowed_origin("https://locks.example.org.evil.example", &allowed));
    }
}
