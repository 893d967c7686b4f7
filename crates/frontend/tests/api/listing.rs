//! The pages of a listing: each is a snapshot, and its work is bounded.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use leasehold_proto::v1;
use leasehold_state_machine::{Principal, Role, SearchScope, TokenHash};

use crate::server::{Server, acquire_request, expect_granted};

/// A page token is a position of the search, so it would reveal such a lock. This many locks are sorted and searched.
#[tokio::test]
async fn search_examines_no_lock_in_an_unreadable_namespace() {
    let server = Server::start().await;
    let locks = (0..64).map(|number| v1::LockRequest { name: number.to_string(), ..Default::default() });
    let request = v1::AcquireRequest { locks: locks.collect(), ..acquire_request("", None) };
    for namespace in 0..70 {
        server.acquire_now(v1::AcquireRequest { namespace: format!("team{namespace}"), ..request.clone() }).await;
    }
    server.grant_access("reader", "lht_reader", Role::Read, &["team3", "team20", "team2*"]).await;
    let reader = Principal::Token(TokenHash::from_token(b"lht_reader"));
    let (mut visited, mut found, mut after) = (Vec::new(), Vec::new(), None);
    loop {
        let step = server.node.state().search_locks(SearchScope::ReadableBy(Some(&reader)), "7", after.as_ref(), 1);
        found.extend(step.locks.into_iter().map(|lock| lock.namespace));
        let Some(position) = step.resume_after else { break };
        visited.push(position.namespace.clone());
        after = Some(position);
    }
    let mut readable: Vec<String> = (20..30).chain([2, 3]).map(|number| format!("team{number}")).collect();
    readable.sort();
    visited.dedup();
    assert_eq!((&found, &visited), (&readable, &readable));
}

#[tokio::test]
async fn page_ends_after_a_bounded_search_and_the_next_one_continues() {
    let server = Server::start().await;
    // Each namespace costs two skipped locks: one before the prefix, and one after it.
    let locks = ["a", "z"].map(|name| v1::LockRequest { name: name.into(), ..Default::default() });
    let request = v1::AcquireRequest { locks: locks.into(), ..acquire_request("", None) };
    let mut client = server.lock_client();
    let acquires = futures_util::stream::iter(0..2_100).map(|number| {
        let (mut client, namespace) = (client.clone(), format!("tenant{number:04}"));
        let request = v1::AcquireRequest { namespace, ..request.clone() };
        async move { drop(client.acquire(request).await.unwrap()) }
    });
    acquires.buffer_unordered(64).count().await;
    server.acquire_now(v1::AcquireRequest { namespace: "zone".into(), ..acquire_request("job", None) }).await;

    let request = v1::ListRequest { all_namespaces: true, prefix: "job".into(), ..Default::default() };
    let first = client.list(request.clone()).await.unwrap().into_inner();
    assert!(first.locks.is_empty() && !first.next_page_token.is_empty(), "{first:?}");
    let last =
        client.list(v1::ListRequest { page_token: first.next_page_token, ..request }).await.unwrap().into_inner();
    let namespaces: Vec<_> = last.locks.iter().map(|lock| lock.namespace.as_str()).collect();
    assert_eq!((namespaces, last.next_page_token.as_str()), (vec!["zone"], ""));
}

/// Acquires 64 locks whose names begin with `prefix`, each with a value of this size.
async fn acquire_many(server: &Server, prefix: &str, value_bytes: usize) {
    for number in 0..64 {
        let request = acquire_request(&format!("{prefix}{number:02}"), None);
        server.acquire_now(v1::AcquireRequest { value: vec![b'x'; value_bytes], ..request }).await;
    }
}

#[tokio::test]
async fn page_is_a_snapshot_at_its_revision_while_its_locks_change() {
    let server = Server::start().await;
    acquire_many(&server, "m", 2_000).await;
    // Two locks at opposite ends of the page are always acquired and released together.
    let change_both = async {
        for _ in 0..50 {
            let locks = ["a", "z"].map(|name| v1::LockRequest { name: name.into(), ..Default::default() });
            let request = v1::AcquireRequest { locks: locks.into(), ..acquire_request("", None) };
            let granted = expect_granted(server.lock_client().acquire(request).await.unwrap().into_inner());
            let request = v1::CloseLeaseRequest { lease: granted.lease };
            server.lock_client().close_lease(request).await.unwrap();
        }
    };
    let mut lengths = BTreeSet::new();
    let list = async {
        loop {
            let page = server.lock_client().list(v1::ListRequest::default()).await.unwrap().into_inner();
            assert!(page.locks.iter().all(|lock| lock.revision == page.locks[0].revision));
            lengths.insert(page.locks.len());
        }
    };
    tokio::select! {
        () = change_both => {}
        () = list => {}
    }
    assert_eq!(lengths, [64, 66].into());
}

#[tokio::test]
async fn page_of_large_locks_ends_early_and_the_next_one_continues() {
    let server = Server::start().await;
    acquire_many(&server, "m", 4_096).await;
    let first = server.lock_client().list(v1::ListRequest::default()).await.unwrap().into_inner();
    assert!((1..64).contains(&first.locks.len()), "{} locks", first.locks.len());
    let request = v1::ListRequest { page_token: first.next_page_token, ..Default::default() };
    let last = server.lock_client().list(request).await.unwrap().into_inner();
    let names: Vec<_> = first.locks.into_iter().chain(last.locks).map(|lock| lock.name).collect();
    assert_eq!(names, (0..64).map(|number| format!("m{number:02}")).collect::<Vec<_>>());
    assert_eq!(last.next_page_token, "");
}
