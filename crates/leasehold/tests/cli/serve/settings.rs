//! Tests for what `leasehold serve` and its `--check` report about settings.

use super::{exit_code_and_stderr, leasehold, serve_command};

#[test]
fn invalid_setting_error_names_setting() {
    let dir = tempfile::tempdir().unwrap();
    let (code, output) = exit_code_and_stderr(leasehold().arg("serve").args(["--node-id", "1"]));
    assert_eq!((code, output.contains("data-dir: required")), (64, true), "{output}");
    let (code, output) = exit_code_and_stderr(serve_command(dir.path()).args(["--advertise", "nonsense"]));
    assert_eq!((code, output.contains("advertise:")), (64, true), "{output}");
    let (code, output) = exit_code_and_stderr(serve_command(dir.path()).env("LEASEHOLD_LOG", "a=b=c"));
    assert_eq!((code, output.contains("LEASEHOLD_LOG")), (64, true), "{output}");

    let config = dir.path().join("leasehold.toml");
    std::fs::write(&config, "lisen = '127.0.0.1:1'\n").unwrap();
    let (code, output) = exit_code_and_stderr(serve_command(dir.path()).arg("--config").arg(&config));
    assert_eq!(code, 64);
    assert!(output.contains("lisen") && output.contains("leasehold.toml"), "{output}");
    let (code, output) = exit_code_and_stderr(serve_command(dir.path()).args(["--config", "/nonexistent.toml"]));
    assert_eq!((code, output.contains("/nonexistent.toml")), (64, true), "{output}");
}

/// An operator checks a node's settings with the new binary before an upgrade, to find those that were removed.
#[test]
fn serve_check_reports_unknown_flag_key_and_variable() {
    let dir = tempfile::tempdir().unwrap();
    let check = || {
        let mut command = serve_command(dir.path());
        command.arg("--check");
        command
    };
    let (code, output) = exit_code_and_stderr(check().args(["--restore", "backup"]));
    assert!(code == 64 && output.contains("'--restore'"), "{code}: {output}");

    let config = dir.path().join("leasehold.toml");
    std::fs::write(&config, "bootstrap-from = 'backup'\n").unwrap();
    let (code, output) = exit_code_and_stderr(check().arg("--config").arg(&config));
    assert!(code == 64 && output.contains("unknown field `bootstrap-from`"), "{code}: {output}");

    let names =
        ["LEASEHOLD_RESTORE", "LEASEHOLD_BOOTSTRAP_FROM", "LEASEHOLD_GRACE_PERIOD", "LEASEHOLD_HOLDERS_STOPPED"];
    let checked = check().envs(names.map(|name| (name, "1"))).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
    let warnings = String::from_utf8(checked.stderr).unwrap();
    for name in names {
        assert!(warnings.contains(&format!("ignoring unknown variable {name}: remove it")), "{warnings}");
    }
}

#[test]
fn bootstrap_settings_that_cannot_work_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    for (flags, expected) in [
        (&["--bootstrap-require-tokens"][..], "bootstrap-require-tokens: requires TLS"),
        (&["--cluster-size-file", "/dev/null"], "cluster-size-file: /dev/null"),
    ] {
        let (code, output) = exit_code_and_stderr(serve_command(dir.path()).args(flags));
        assert!(code == 64 && output.contains(expected), "{flags:?}: {code}: {output}");
    }
}

#[test]
fn console_password_flag_causes_warning() {
    let dir = tempfile::tempdir().unwrap();
    let warnings = |flags: &[&str]| {
        let mut command = serve_command(dir.path());
        let checked = command.arg("--check").args(flags).env("LEASEHOLD_CONSOLE_PASSWORD", "sesame").output().unwrap();
        assert!(checked.status.success(), "{checked:?}");
        String::from_utf8(checked.stderr).unwrap()
    };
    let warning = warnings(&["--console-password", "sesame"]);
    assert!(warning.contains("console-password-file") && !warning.contains("sesame"), "{warning}");
    assert!(!warnings(&[]).contains("console-password"));
}

#[test]
fn serve_check_prints_merged_settings_without_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("node.toml");
    std::fs::write(&config, "leader-priority = 1\ntuning.log-mib = 99\n[[redis.passwords]]\npassword = 'sesame'")
        .unwrap();
    let secret = String::from_utf8(leasehold().arg("secret").output().unwrap().stdout).unwrap();
    std::fs::write(dir.path().join("cluster-secret"), &secret).unwrap();
    let mut command = serve_command(&dir.path().join("data"));
    command
        .current_dir(dir.path())
        .args(["--check", "--secret-file", "cluster-secret", "--tls-ca", "unused.pem"])
        .args(["--leader-priority", "7", "--config"])
        .arg(config)
        .env("LEASEHOLD_CONSOLE_PASSWORD", "sesame");
    let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
    for expected in [
        "leader-priority 7",
        "tuning.log-mib 99",
        "redis.namespace default",
        "redis.passwords (1 hidden)",
        "secret-file cluster-secret",
        "tls-ca (not set)",
    ] {
        assert!(output.lines().any(|line| line.split_whitespace().eq(expected.split(' '))), "{expected}: {output}");
    }
    assert!(!output.contains("sesame") && !output.contains(secret.trim()), "{output}");
}
