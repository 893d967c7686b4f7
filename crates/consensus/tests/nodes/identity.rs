//! Tests of data directory ownership.

use leasehold_consensus::{StartError, Tuning};
use tokio::net::TcpListener;

use crate::cluster::Cluster;

#[tokio::test]
async fn data_dir_of_another_node_is_rejected() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.wait_for_leader().await;
    cluster.stop(1).await;
    let dir = cluster.temp_dirs.remove(&1).unwrap();
    cluster.temp_dirs.insert(2, dir);
    cluster.peers.insert(2, "127.0.0.1:1".into());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    match cluster.launch(2, listener).await {
        Err(StartError::Identity(text)) => assert!(text.contains("belongs to node 1"), "{text}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn data_dir_in_use_is_rejected() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    match cluster.launch(1, listener).await {
        Err(StartError::Data(text)) => assert!(text.contains("in use by another process"), "{text}"),
        other => panic!("{other:?}"),
    }
}
