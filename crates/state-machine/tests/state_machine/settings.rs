//! Replicated settings (M112).

use leasehold_state_machine::*;

use crate::cluster_restore::restore_operation;
use crate::commands::invalid_field;
use crate::log::*;

fn mapping(database: u32, namespace: &str) -> Setting {
    Setting::RedisDatabase { database, namespace: namespace.into() }
}

fn set(database: u32, namespace: &str) -> Operation {
    Operation::ChangeSetting(ChangeSetting::Set(mapping(database, namespace)))
}

fn remove(database: u32, namespace: &str) -> Operation {
    Operation::ChangeSetting(ChangeSetting::Remove(mapping(database, namespace)))
}

#[test]
fn database_maps_to_one_namespace() {
    let mut log = TestLog::bootstrapped();
    for accepted in [set(255, "a"), set(1, "b"), set(1, "b"), remove(1, "a"), remove(2, "b")] {
        assert_eq!(log.apply(0, accepted), Outcome::Done);
    }
    for rejected in [set(0, "a"), set(256, "a"), set(1, "a")] {
        assert_eq!(invalid_field(&log.expect_rejected(0, rejected)), "database");
    }
    log.restore_from_rows(Bounds::default());
    assert_eq!(log.machine.settings(), [mapping(1, "b"), mapping(255, "a")]);
}

#[test]
fn database_cannot_be_unmapped_while_its_namespace_has_leases() {
    let mut log = TestLog::bootstrapped();
    log.apply_entry(0, vec![set(1, NAMESPACE), try_lock(req_id(1, 1), "a", 1_000)]);
    assert!(log.expect_rejected(1_000, remove(1, NAMESPACE)).to_string().contains("has leases"));
    assert_eq!(log.apply(1_001, remove(1, NAMESPACE)), Outcome::Done);
    assert_eq!(log.machine.redis_namespace(1), None);
}

#[test]
fn settings_are_in_the_header_tail_and_the_state_hash() {
    let [first, second] = [1, 2].map(|database| {
        let mut log = TestLog::bootstrapped();
        log.apply(0, set(database.into(), "n"));
        assert!(log.machine.to_rows()[0].1.ends_with(&[1, 1, 0, database, 1, b'n']));
        log.machine.state_hash()
    });
    assert_ne!(first, second);
}

#[test]
fn restore_keeps_valid_settings_and_raises_the_level() {
    let Operation::Restore(restore) = restore_operation() else { panic!("not a restore") };
    let settings = vec![mapping(0, "a"), mapping(1, "b")];
    let mut log = TestLog::empty(Bounds::default());
    log.apply(0, Operation::Restore(RestoreCluster { settings, ..restore }));
    assert_eq!((log.machine.settings(), log.machine.level()), (&[mapping(1, "b")][..], LEVEL_SETTINGS));
}

#[test]
fn first_metrics_key_stays_and_hides_no_rate_limit() {
    let Operation::Restore(restore) = restore_operation() else { panic!("not a restore") };
    let rate_limit = Setting::RateLimit { principal: "ann".into(), per_second: 3 };
    let settings = vec![rate_limit, Setting::MetricsKey([1; 32]), Setting::DaprAppIdRequired];
    let mut log = TestLog::empty(Bounds::default());
    log.apply(0, Operation::Restore(RestoreCluster { settings, ..restore }));
    log.apply(0, Operation::ChangeSetting(ChangeSetting::Set(Setting::MetricsKey([2; 32]))));
    assert_eq!((log.machine.metrics_key(), log.machine.level()), (Some([1; 32]), LEVEL_METRICS_KEY));
    assert_eq!((log.machine.rate_limit("ann"), log.machine.is_dapr_app_id_required()), (Some(3), true));
}
