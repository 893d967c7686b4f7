//! The web console, served at `/` on the HTTP port. Its sources are in the repository's `console/` directory, and the
//! compiled assets are next to this file.

use std::hash::BuildHasher;

use axum::Router;
use axum::extract::Path;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use foldhash::quality::FixedState;

/// Allows resources and connections only from this node, forbids framing, and requires Trusted Types so that strings
/// cannot be injected as script or markup.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! embed_assets {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("console/", $name)))),*] };
}

const INDEX_HTML: &str = include_str!("console/index.html");

/// The files that the page loads, as pairs of name and content.
const ASSETS: &[(&str, &str)] = embed_assets! {
    "api.js" "app.js" "card.js" "cell.js" "chain.js" "cluster.js" "dialog.js" "events.js" "find.js" "force.js"
    "history.js" "holder.js" "hooks.js" "icon.svg" "keys.js" "list.js" "lock.js" "namespaces.js" "overview.js" "plot.js"
    "poll.js" "preact.js" "rejections.js" "root.js" "route.js" "scope.js" "search.js" "sessions.js" "signin.js"
    "steady.js" "style.css" "text.js" "top.js" "tracked.js" "trends.js" "words.js"
};

/// Routes `/` to the page and `/console/` to its assets.
pub(crate) fn router() -> Router {
    Router::new()
        .route("/", get(|headers: HeaderMap| async move { asset_response("index.html", INDEX_HTML, &headers) }))
        .route("/console/{name}", get(serve_asset))
}

async fn serve_asset(Path(name): Path<String>, headers: HeaderMap) -> Response {
    match ASSETS.iter().find(|(file, _)| *file == name) {
        Some((name, text)) => asset_response(name, text, &headers),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Builds the response for an asset. Browsers must revalidate on every load, so that they never run stale scripts
/// against an upgraded node.
fn asset_response(name: &str, text: &'static str, headers: &HeaderMap) -> Response {
    let etag = format!("\"{:016x}\"", FixedState::with_seed(0).hash_one(text));
    let if_none_match = headers.get(IF_NONE_MATCH).and_then(|if_none_match| if_none_match.to_str().ok());
    let is_cached = if_none_match.is_some_and(|if_none_match| if_none_match.contains(&etag));
    let common_headers = [
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_SECURITY_POLICY, CSP),
        (CONTENT_TYPE, content_type(name)),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
    ];
    let (status, body) = if is_cached { (StatusCode::NOT_MODIFIED, "") } else { (StatusCode::OK, text) };
    (status, common_headers, [(ETAG, etag)], body).into_response()
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn index_and_assets_are_served() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async { axum::serve(listener, router()).await });
        for (path, status, kind) in [
            ("/", "200 OK", "text/html"),
            ("/console/app.js", "200 OK", "text/javascript"),
            ("/console/nothing.js", "404 Not Found", ""),
        ] {
            let mut connection = TcpStream::connect(address).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
            connection.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            connection.read_to_string(&mut response).await.unwrap();
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(kind),
                "{path}: {response}"
            );
        }
        server.abort();
    }

    #[test]
    fn asset_list_matches_console_directory() {
        let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/http/console");
        let files = directory.read_dir().unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let mut files: Vec<String> = files.filter(|file| file != "index.html").collect();
        files.sort();
        assert_eq!(files, ASSETS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }

    #[test]
    fn index_has_no_inline_scripts_or_styles() {
        assert!(
            !INDEX_HTML.contains("<script>") && !INDEX_HTML.contains("<style") && !INDEX_HTML.contains("style="),
            "{INDEX_HTML}"
        );
        assert!(
            INDEX_HTML.contains("src=\"console/app.js\"") && INDEX_HTML.contains("href=\"console/style.css\""),
            "{INDEX_HTML}"
        );
    }

    #[test]
    fn matching_etag_returns_not_modified() {
        let first = asset_response("style.css", "a{}", &HeaderMap::new());
        assert_eq!(first.status(), StatusCode::OK);
        assert_eq!(first.headers()[CONTENT_TYPE], "text/css; charset=utf-8");
        let conditional = HeaderMap::from_iter([(IF_NONE_MATCH, first.headers()[ETAG].clone())]);
        assert_eq!(asset_response("style.css", "a{}", &conditional).status(), StatusCode::NOT_MODIFIED);
        assert_eq!(asset_response("style.css", "b{}", &conditional).status(), StatusCode::OK);
    }
}
