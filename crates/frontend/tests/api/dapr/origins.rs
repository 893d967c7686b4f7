//! Origin checks for browser requests to the HTTP port.

use leasehold_frontend::FrontendOptions;

use super::app::{STORE_NAME, default_options, post_request};
use crate::server::{Server, round_trip};

#[tokio::test]
async fn console_loads_under_any_name_but_calls_need_an_own_name() {
    let server = Server::start_with(FrontendOptions { host_names: vec!["Node-1".into()], ..default_options() }).await;
    for (origin, host, call_status) in [
        ("node-1:7402", "node-1:7402", 200),
        ("node-1:3000", "node-1:7402", 403),
        ("other.example", "node-1:7402", 403),
        ("other.example:7402", "other.example:7402", 403),
        ("node-1.other.example", "node-1.other.example", 403),
    ] {
        for (line, status) in
            [("GET /console/app.js", 200), ("POST /v1/locks", call_status), ("GET /version", call_status)]
        {
            let headers = format!("host: {host}\r\norigin: http://{origin}\r\nconnection: close\r\ncontent-length: 2");
            let request = format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n{{}}");
            assert_eq!(round_trip(server.http_addr, request.as_bytes()).await.status, status, "{line} from {origin}");
        }
    }
}

#[tokio::test]
async fn request_from_unlisted_origin_is_rejected() {
    let origins = vec!["https://locks.example.org".to_owned()];
    let server = Server::start_with(FrontendOptions { http_origins: origins, ..default_options() }).await;
    let lock = format!("/v1.0-alpha1/lock/{STORE_NAME}");
    let try_lock = async |name: &str, headers: &[(&'static str, String)]| {
        let body = format!(r#"{{"resourceId":"{name}","lockOwner":"me","expiryInSeconds":60}}"#);
        round_trip(server.http_addr, &post_request(&lock, headers, &body)).await
    };
    let origin_headers = |origin: &str| vec![("origin", origin.to_owned()), ("content-type", "text/plain".to_owned())];

    for foreign in ["https://evil.example", "null", "http://test"] {
        let rejected = try_lock("a", &origin_headers(foreign)).await;
        assert_eq!(rejected.status, 403, "{foreign}");
        assert!(rejected.body.contains("http-origins"), "{}", rejected.body);
    }
    for (name, headers) in [("a", Vec::new()), ("b", origin_headers("https://locks.example.org"))] {
        let response = try_lock(name, &headers).await;
        assert_eq!((response.status, response.body.as_str()), (200, r#"{"success":true}"#), "{name}: should be free");
    }
}
