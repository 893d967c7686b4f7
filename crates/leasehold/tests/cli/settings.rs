//! One environment file, read by a shell on one host and by `docker run --env-file` on another, which keeps quotes and
//! blanks.

use std::net::TcpListener;

use crate::support::{Run, Server, leasehold, run};

#[test]
fn hosts_with_the_same_line_in_their_environment_exclude_each_other() {
    let server = Server::start();
    let host =
        |verb: &[&str], namespace: &str| run(server.command([]).args(verb).env("LEASEHOLD_NAMESPACE", namespace));
    assert_eq!(host(&["acquire", "nightly", "--try"], "prod").code, 0);
    for kept in ["\"prod\"", "'prod'", "prod ", "prod\r"] {
        let second = host(&["acquire", "nightly", "--try"], kept);
        assert_eq!(second.code, 75, "{kept:?}: {second:?}");
        assert!(second.stderr.contains("LEASEHOLD_NAMESPACE"), "it is said what was left out: {second:?}");
    }
    let slip = host(&["acquire", "nightly", "--try"], "\"prod");
    assert_eq!(slip.code, 64, "{slip:?}");
    assert!(slip.stderr.contains("LEASEHOLD_NAMESPACE") && slip.stderr.contains("write prod"), "{slip:?}");
    let comment = host(&["acquire", "nightly", "--try"], "prod # of the shop");
    assert!(comment.code == 64 && comment.stderr.contains("write prod"), "a shell leaves it out: {comment:?}");
    assert_eq!(host(&["acquire", "nightly", "--try"], "").code, 0, "set to nothing: the namespace \"default\"");
    assert_eq!(host(&["get", "nightly", "--namespace", "default"], "prod").code, 0);
}

#[test]
fn a_namespace_with_quotes_of_its_own_stays_one() {
    let server = Server::start();
    let name = "'prod'";
    let inner = "\"$0\" get outer -o json";
    let program = env!("CARGO_BIN_EXE_leasehold");
    let told = server.run(["lock", "outer", "--namespace", name, "--", "sh", "-c", inner, program]);
    assert_eq!(told.code, 0, "{told:?}");
    assert_eq!(told.json()["namespace"], name, "the client that the command runs looks where the lock is");
}

/// Starts a node as far as its folder, in `place`: it cannot listen.
fn serve(place: &std::path::Path, data_dir: &str) -> Run {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let mut command = leasehold();
    command.args(["serve", "--node-id", "1", "--peers", "1=127.0.0.1:1", "--listen", &address]);
    run(command.env("LEASEHOLD_DATA_DIR", data_dir).current_dir(place))
}

fn folders(place: &std::path::Path) -> Vec<String> {
    std::fs::read_dir(place).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn a_data_folder_is_the_one_that_is_meant_or_none() {
    for kept in ["\"data\"", "'data'", "data ", "data\n"] {
        let place = tempfile::tempdir().unwrap();
        let ended = serve(place.path(), kept);
        assert!(ended.code == 64 && ended.stderr.contains("listen: "), "{kept:?}: {ended:?}");
        assert_eq!(folders(place.path()), ["data"], "{kept:?}");
    }
    for (unreplaced, way) in [
        ("~/data", "use the full path"),
        ("\"$HOME/data\"", "use the full path"),
        ("data\"", "write data"),
        ("data # here", "write data"),
    ] {
        let place = tempfile::tempdir().unwrap();
        let ended = serve(place.path(), unreplaced);
        assert_eq!(ended.code, 64, "{ended:?}");
        for told in ["data-dir: ", way, "LEASEHOLD_DATA_DIR"] {
            assert!(ended.stderr.contains(told), "{told}: {ended:?}");
        }
        assert!(folders(place.path()).is_empty(), "{unreplaced}");
    }
}

/// Earlier versions made a folder with quotes in its name. What is in it is not left behind for an empty one.
#[test]
fn a_folder_that_has_a_nodes_data_stays_in_use() {
    let place = tempfile::tempdir().unwrap();
    let folder = place.path().join("\"data\"");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("identity"), "").unwrap();
    let ended = serve(place.path(), "\"data\"");
    assert!(ended.stderr.contains("keeps using it") && ended.stderr.contains("listen: "), "{ended:?}");
    assert_eq!(folders(place.path()), ["\"data\""]);
}
