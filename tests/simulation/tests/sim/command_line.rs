//! Tests the arguments and the output of `sim`.

use std::process::Command;

#[test]
fn closed_pipe_changes_neither_the_exit_status_nor_the_json_file() {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("summary.json");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    sim.args("--seed 1 --steps 100 --voters 1 --rounds 0 --persistent none --ask none --once".split(' '));
    let output = sim.arg("--json").arg(&json).stdout(writer).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(json.exists());
}

#[test]
fn invalid_argument_is_named_in_error() {
    let output = Command::new(env!("CARGO_BIN_EXE_sim")).args(["--seeds", "0"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("--seeds: 0 is not between 1 and"), "{output:?}");
}
