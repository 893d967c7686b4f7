//! The console: one page for people, at `/` of the HTTP port. Its sources are in `console/` of the repository, and what
//! they compile to lies beside this file.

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

/// The page runs only what this node sent, talks only to it, and is shown in no page of another site. No text can
/// become a script or markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("console/", $name)))),*] };
}

const PAGE: &str = include_str!("console/index.html");

/// What the page loads, by name.
const FILES: &[(&str, &str)] = files! {
    "api.js" "app.js" "cell.js" "chain.js" "cluster.js" "dialog.js" "events.js" "history.js" "holder.js" "hooks.js"
    "icon.svg" "keys.js" "list.js" "lock.js" "poll.js" "preact.js" "root.js" "route.js" "search.js" "sessions.js"
    "steady.js" "style.css" "text.js" "words.js"
};

/// `/`, and the files of the page under `/console/`.
pub(crate) fn router() -> Router {
    Router::new()
        .route("/", get(|headers: HeaderMap| async move { answer("index.html", PAGE, &headers) }))
        .route("/console/{name}", get(file))
}

async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    match FILES.iter().find(|(file, _)| *file == name) {
        Some((name, text)) => answer(name, text, &headers),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// A browser asks each time whether a file has changed, so that an upgraded node never meets the scripts of the one
/// before.
fn answer(name: &str, text: &'static str, headers: &HeaderMap) -> Response {
    let tag = format!("\"{:016x}\"", FixedState::with_seed(0).hash_one(text));
    let known = headers.get(IF_NONE_MATCH).and_then(|known| known.to_str().ok());
    let is_known = known.is_some_and(|known| known.contains(&tag));
    let common = [
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CONTENT_TYPE, content_type(name)),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
    ];
    let (status, body) = if is_known { (StatusCode::NOT_MODIFIED, "") } else { (StatusCode::OK, text) };
    (status, common, [(ETAG, tag)], body).into_response()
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
    async fn the_page_and_its_files_are_served() {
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
            let mut answer = String::new();
            connection.read_to_string(&mut answer).await.unwrap();
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(kind), "{path}: {answer}");
        }
        server.abort();
    }

    #[test]
    fn every_file_of_the_folder_is_served() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/http/console");
        let files = folder.read_dir().unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let mut files: Vec<String> = files.filter(|file| file != "index.html").collect();
        files.sort();
        assert_eq!(files, FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }

    #[test]
    fn the_page_has_only_what_its_policy_allows() {
        assert!(!PAGE.contains("<script>") && !PAGE.contains("<style") && !PAGE.contains("style="), "{PAGE}");
        assert!(PAGE.contains("src=\"console/app.js\"") && PAGE.contains("href=\"console/style.css\""), "{PAGE}");
    }

    #[test]
    fn a_browser_that_has_a_file_is_not_sent_it_again() {
        let first = answer("style.css", "a{}", &HeaderMap::new());
        assert_eq!(first.status(), StatusCode::OK);
        assert_eq!(first.headers()[CONTENT_TYPE], "text/css; charset=utf-8");
        let known = HeaderMap::from_iter([(IF_NONE_MATCH, first.headers()[ETAG].clone())]);
        assert_eq!(answer("style.css", "a{}", &known).status(), StatusCode::NOT_MODIFIED);
        assert_eq!(answer("style.css", "b{}", &known).status(), StatusCode::OK);
    }
}
