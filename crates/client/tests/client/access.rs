//! Tests of access tokens, and of how the client handles denied requests.

use std::path::Path;
use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Error, Loss, Wait};
use leasehold_platform::token::AccessToken;
use tempfile::NamedTempFile;
use tonic::Code;

use crate::support::{FakeCluster, ManualTime};

fn write_token(file: &Path, token: &AccessToken) {
    std::fs::write(file, token.text()).unwrap();
}

fn validation_error(options: Result<ClientOptions, Error>) -> String {
    match options.and_then(|options| options.validate()) {
        Err(error @ Error::Options { .. }) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn token_file_is_reloaded_when_old_token_is_rejected() {
    let mut cluster = FakeCluster::start(1).await;
    let (old, new) = (AccessToken::generate(), AccessToken::generate());
    let file = NamedTempFile::new().unwrap();
    write_token(file.path(), &old);
    let client = Client::connect(cluster.options().with_token_file(file.path()).unwrap()).await.unwrap();
    let spawn_acquire = || tokio::spawn(client.raw(["a"]).run(Wait::Try));

    let rejected = spawn_acquire();
    let (_, call) = cluster.next_acquire().await;
    assert_eq!(call.access_token.as_deref(), Some(old.text()));
    call.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    match rejected.await.unwrap() {
        Err(error @ Error::Refused { .. }) => assert!(!error.is_retryable()),
        other => panic!("expected a rejection, got {other:?}"),
    }

    write_token(file.path(), &new);
    let granted = spawn_acquire();
    let (first, call) = cluster.next_acquire().await;
    assert_eq!(call.access_token.as_deref(), Some(old.text()), "the old token is used until it is rejected");
    call.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    let (retry, call) = cluster.next_acquire().await;
    assert_eq!(call.access_token.as_deref(), Some(new.text()));
    assert_eq!(retry.request_id, first.request_id);
    call.reply_granted(1, 30_000, false).await;
    granted.await.unwrap().unwrap();
}

#[tokio::test]
async fn guard_expires_at_local_deadline_when_renewals_are_denied() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, time) = ManualTime::with_clock();
    let options = ClientOptions { clock, ..cluster.options() };
    let options = options.with_token(AccessToken::generate().text()).unwrap();
    let client = Client::connect(options).await.unwrap();
    let guard = cluster.acquire_guard(&client, "a", 1).await;
    time.advance(Duration::from_secs(10));
    cluster.next_renew().await.1.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    time.advance(Duration::from_secs(10));
    cluster.next_renew().await.1.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    assert!(guard.is_held(), "the lease has not expired yet");
    time.advance(Duration::from_millis(9_940));
    assert_eq!(guard.lost().await, Loss::Expired);
}

#[test]
fn token_requires_tls_for_remote_endpoints() {
    let token = AccessToken::generate();
    let options = ClientOptions::new(["127.0.0.1:1", "node-1.example.org:7400"]).with_token(token.text());
    let rejected = validation_error(options);
    assert!(rejected.contains("node-1.example.org:7400") && rejected.contains("LEASEHOLD_TLS_CA"), "{rejected}");
    ClientOptions::new(["localhost:7400"]).with_token(token.text()).unwrap().validate().unwrap();
}

#[test]
fn invalid_token_errors_do_not_leak_token() {
    let token = AccessToken::generate();
    let options = || ClientOptions::new(["127.0.0.1:1"]);
    let truncated = &token.text()[..40];
    for (rejected, why) in [
        (options().with_token_file("/no/such/file"), "token-file: /no/such/file cannot be read"),
        (options().with_token_file(token.text()), "write it to a file"),
        (options().with_secret_file(token.text()), "secret-file: the value given as a path is a token"),
        (options().with_authority_file(token.text()), "tls-ca: the value given as a path is a token"),
        (options().with_certificate_files(token.text(), "", ""), "tls-cert: the value given as a path is a token"),
        (options().with_token(truncated), "token: line 1 is corrupt"),
        (options().with_token(""), "token: is empty"),
    ] {
        let rejected = validation_error(rejected);
        assert!(rejected.contains(why) && !rejected.contains(&truncated[8..20]), "{rejected}");
    }
}
