//! Refuses what pages of other sites send.
//!
//! A browser lets any page that somebody opens send a plain POST to any address that the machine reaches, and adds the
//! page's `Origin`. Other programs send none, and are not asked for anything.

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

use crate::http::v1::refusal;

/// Serves a page only if it comes from this port itself, or if its origin is one of `allowed`.
pub(super) fn only_known_pages(router: Router, allowed: &[String]) -> Router {
    router.layer(from_fn_with_state(Arc::<[String]>::from(allowed), check))
}

async fn check(State(allowed): State<Arc<[String]>>, request: Request, next: Next) -> Response {
    let Some(page) = request.headers().get(ORIGIN).cloned() else { return next.run(request).await };
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(Authority::as_str));
    match page.to_str() {
        Ok(origin) if is_listed(origin, &allowed) => serve_listed(page, request, next).await,
        Ok(origin) if is_own(origin, host.unwrap_or_default()) => next.run(request).await,
        _ => {
            let why = "refused: cross-origin request from a web page. To allow it, add the page's origin to \
                 http-origins";
            refusal(request.uri().path(), "FOREIGN_PAGE", why)
        }
    }
}

/// Serves a page of another site. Before it sends JSON, its browser asks whether it may, and it can read an answer only
/// if that names its origin.
async fn serve_listed(page: HeaderValue, request: Request, next: Next) -> Response {
    let is_question =
        request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = if is_question {
        let allowed = [
            (ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
            (ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, dapr-api-token, dapr-app-id"),
            (ACCESS_CONTROL_MAX_AGE, "600"),
        ];
        (StatusCode::NO_CONTENT, allowed).into_response()
    } else {
        next.run(request).await
    };
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
    response.headers_mut().append(VARY, HeaderValue::from_static("origin"));
    response
}

fn is_listed(origin: &str, allowed: &[String]) -> bool {
    allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(origin))
}

/// Returns whether the page comes from the address that the request goes to. Only an IP address or localhost counts: a
/// site can make its own name lead to this node.
fn is_own(origin: &str, host: &str) -> bool {
    let Some((_, page)) = origin.split_once("://") else { return false };
    let Ok(authority) = page.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    page.eq_ignore_ascii_case(host) && (name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_known_by_address_or_by_the_settings() {
        for (origin, host, own) in [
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
            assert_eq!(is_own(origin, host), own, "{origin} to {host}");
        }
        let allowed = ["https://locks.example.org".to_owned()];
        assert!(is_listed("https://locks.example.org", &allowed));
        assert!(!is_listed("https://locks.example.org.evil.example", &allowed));
    }
}
