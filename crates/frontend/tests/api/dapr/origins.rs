//! Origin checks for browser requests to the HTTP port.

use leasehold_frontend::FrontendOptions;

use super::app::{STORE_NAME, default_options, post_request, round_trip};
use crate::server::Server;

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
