//! Restores the backup of a release with this build.

use serde_json::Value;

use super::archive::Archive;
use super::recorded::{assert_same_sections, parse_backup};

pub(super) fn backup_is_restored(archive: &Archive) {
    let mut nodes = archive.prepare_nodes("three");
    nodes.local.start_all().unwrap();
    let backup = archive.path("three.backup");
    let init = ["cluster", "init", "--from", backup.to_str().unwrap(), "--grace-period", "0s"];
    nodes.run_at(1, &init).expect_success();
    nodes.wait_until_ready();

    let mut recorded = parse_backup(&archive.read("three.backup"));
    // Tracking starts again at the time of the restore (M128).
    for setting in recorded.get_mut("settings").and_then(Value::as_array_mut).into_iter().flatten() {
        setting.as_object_mut().unwrap().remove("since_unix_ms");
    }
    let restored = parse_backup(&nodes.run_at(1, &["cluster", "backup"]).expect_success().stdout);
    assert_same_sections(&restored, &recorded, &["limits", "namespaces", "settings"]);
    assert_eq!(moves(&restored), moves(&recorded));

    let grant = nodes.run_at(1, &["acquire", "bulk-10", "--try", "-o", "json"]).expect_success().json();
    let token: u64 = grant["token"].as_str().unwrap().parse().unwrap();
    assert!(token >= recorded["next-number"].as_u64().unwrap(), "tokens must rise");
}

/// Returns the parts of each move that a restore keeps (M133).
fn moves(backup: &Value) -> Vec<(&Value, &Value, bool)> {
    let records = backup["redis-moves"].as_array().into_iter().flatten();
    records.map(|record| (&record["namespace"], &record["details"], record["owner"] == "finished")).collect()
}
