//! How a client names itself by a token, and what it makes of a refusal.

use std::path::Path;
use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Error, Loss, Wait};
use leasehold_platform::token::AccessToken;
use tempfile::NamedTempFile;
use tonic::Code;

use crate::support::{FakeCluster, Hand};

fn write(file: &Path, token: &AccessToken) {
    std::fs::write(file, token.text()).unwrap();
}

fn refusal(options: Result<ClientOptions, Error>) -> String {
    match options.and_then(|options| options.validate()) {
        Err(error @ Error::Options { .. }) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_new_token_in_the_file_is_taken_when_the_old_one_is_refused() {
    let mut cluster = FakeCluster::start(1).await;
    let (old, new) = (AccessToken::generate(), AccessToken::generate());
    let file = NamedTempFile::new().unwrap();
    write(file.path(), &old);
    let client = Client::connect(cluster.options().with_token_file(file.path()).unwrap()).await.unwrap();
    let ask = || tokio::spawn(client.raw(["a"]).run(Wait::Try));

    let refused = ask();
    let (_, asked) = cluster.next_acquire().await;
    assert_eq!(asked.token.as_deref(), Some(old.text()));
    asked.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    match refused.await.unwrap() {
        Err(error @ Error::Refused { .. }) => assert!(!error.is_retryable()),
        other => panic!("the file has the same token: {other:?}"),
    }

    write(file.path(), &new);
    let granted = ask();
    let (first, asked) = cluster.next_acquire().await;
    assert_eq!(asked.token.as_deref(), Some(old.text()), "it is good as long as nobody says otherwise");
    asked.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    let (again, asked) = cluster.next_acquire().await;
    assert_eq!(asked.token.as_deref(), Some(new.text()));
    assert_eq!(again.request_id, first.request_id);
    asked.granted(1, 30_000, false).await;
    granted.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_holder_that_may_not_renew_is_told_of_the_loss_in_time() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, hand) = Hand::clock();
    let options = ClientOptions { clock, ..cluster.options() };
    let options = options.with_token(AccessToken::generate().text()).unwrap();
    let client = Client::connect(options).await.unwrap();
    let guard = cluster.guard(&client, "a", 1).await;
    hand.advance(Duration::from_secs(10));
    cluster.next_renew().await.1.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    hand.advance(Duration::from_secs(10));
    cluster.next_renew().await.1.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    assert!(guard.is_held(), "the cluster gives it to nobody else yet");
    hand.advance(Duration::from_millis(9_940));
    assert_eq!(guard.lost().await, Loss::Expired);
}

#[test]
fn a_token_never_goes_over_the_network_in_the_clear() {
    let token = AccessToken::generate();
    let options = ClientOptions::new(["127.0.0.1:1", "node-1.example.org:7400"]).with_token(token.text());
    let refused = refusal(options);
    assert!(refused.contains("node-1.example.org:7400") && refused.contains("LEASEHOLD_TLS_CA"), "{refused}");
    ClientOptions::new(["localhost:7400"]).with_token(token.text()).unwrap().validate().unwrap();
}

#[test]
fn what_is_no_token_is_named_and_not_shown() {
    let token = AccessToken::generate();
    let options = || ClientOptions::new(["127.0.0.1:1"]);
    let damaged = &token.text()[..40];
    for (refused, why) in [
        (options().with_token_file("/no/such/file"), "token-file: /no/such/file cannot be read"),
        (options().with_token_file(token.text()), "write it to a file"),
        (options().with_secret_file(token.text()), "secret-file: the value given as a path is a token"),
        (options().with_authority_file(token.text()), "tls-ca: the value given as a path is a token"),
        (options().with_certificate_files(token.text(), "", ""), "tls-cert: the value given as a path is a token"),
        (options().with_token(damaged), "token: line 1 is corrupt"),
        (options().with_token(""), "token: is empty"),
    ] {
        let refused = refusal(refused);
        assert!(refused.contains(why) && !refused.contains(&damaged[8..20]), "{refused}");
    }
}
