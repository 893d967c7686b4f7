//! Restores the backup of a release with this build.

use serde_json::Value;

use super::archive::Archive;
use super::recorded::{assert_same_sections, parse_backup};

pub(super) fn backup_is_restored(archive: &Archive) {
    let mut nodes = archive.prepare_nodes("three");
    for node in &mut nodes.local.nodes {
        node.flags.extend(["--rehearse-from".into(), archive.path("three.backup").into()]);
    }
    nodes.local.start_all().unwrap();
    crate::support::eventually("the restore", || nodes.run_at(1, &["cluster", "backup"]).code == 0);

    let mut recorded = parse_backup(&archive.read("three.backup"));
    // Tracking starts again at the time of the restore (M128).
    for setting in recorded.get_mut("settings").and_then(Value::as_array_mut).into_iter().flatten() {
        setting.as_object_mut().unwrap().remove("since_unix_ms");
    }
    let restored = parse_backup(&nodes.run_at(1, &["cluster", "backup"]).expect_success().stdout);
    assert_same_sections(&restored, &recorded, &["limits", "namespaces", "settings"]);
    assert!(restored["next-number"].as_u64().unwrap() > recorded["next-number"].as_u64().unwrap(), "tokens must rise");
    assert_eq!(moves(&restored), moves(&recorded));
}

/// Returns the parts of each move that a restore keeps (M133).
fn moves(backup: &Value) -> Vec<(&Value, &Value, bool)> {
    let records = backup["redis-moves"].as_array().into_iter().flatten();
    records.map(|record| (&record["namespace"], &record["details"], record["owner"] == "finished")).collect()
}
