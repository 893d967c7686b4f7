//! Tests of `leasehold observe` on an election that is sometimes without a leader.

use crate::support::{BackgroundProcess, Cluster};

#[test]
fn observe_reports_current_leader_and_vacancies() {
    let cluster = Cluster::start();
    let current = || cluster.run(["observe", "a", "--once", "-o", "json"]).json();
    assert!(current().is_null());
    let mut observer = BackgroundProcess::start(&mut cluster.command(["observe", "a", "--vacancies", "--events", "3"]));
    assert_eq!(observer.read_line(), "a  no leader");
    assert_eq!(cluster.run(["acquire", "a", "--value", "host:1"]).code, 0);
    assert!(observer.read_line().ends_with("host:1"));
    let leader = current();
    assert_eq!(leader["value"], "host:1");
    assert_eq!(cluster.run(["release", "a", leader["token"].as_str().unwrap()]).code, 0);
    assert_eq!(observer.wait().stdout, "a  no leader\n");
}
