//! Tests for the commands that set up a production cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::process::Command;

use leasehold_platform::token::AccessToken;
use rustix::process::{Signal, geteuid};

use crate::access::{SecuredCluster, path_of, temp_file_with};
use crate::support::{Cluster, assert_fails, eventually, leasehold, path_with_binary, report_skipped, run};

const NOBODY: u32 = 65_534;

#[test]
fn client_dir_has_everything_that_a_client_needs() {
    let secret = temp_file_with(&run(leasehold().arg("secret")).stdout);
    let cluster = Cluster::start_secured(3, path_of(&secret));
    eventually("tokens are required", || cluster.run(["access", "require", "on"]).code == 0);
    let dir = cluster.dir.path().join("team's settings");
    let grant =
        |name| cluster.run(["access", "grant", name, "--namespace", "billing*", "--client-dir", dir.to_str().unwrap()]);

    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("env"), "DATABASE_URL=postgres://db\n").unwrap();
    assert_fails(grant("billing"), 64, "env contains other settings");
    fs::remove_dir_all(&dir).unwrap();

    let printed = grant("billing").expect_success().stdout;
    let http: Vec<&str> = cluster.listen_addresses().into_iter().skip(2).step_by(3).collect();
    assert!(printed.contains(&format!("LEASEHOLD_HTTP={}\n", http.join(","))), "{printed}");
    assert!(!printed.contains("lht_") && !printed.contains("REDIS"), "{printed}");
    assert_eq!(fs::metadata(dir.join("token")).unwrap().permissions().mode() & 0o777, 0o600);
    assert_fails(grant("other"), 64, "token already exists");
    assert!(!cluster.run(["access", "ls"]).stdout.contains("other"), "no token is issued that cannot be stored");

    let mut client = Command::new("sh");
    client.args(["-ac", ". ./env; leasehold lock job -- sh -c 'echo $LEASEHOLD_NAMESPACE'"]).current_dir(&dir);
    assert_eq!(run(client.env_clear().env("PATH", path_with_binary())).expect_success().stdout, "billing\n");
}

#[test]
fn client_dir_replaces_only_files_that_are_as_it_wrote_them() {
    let fixture = SecuredCluster::start();
    let dir = fixture.cluster.dir.path().join("app");
    let run_with_dir = |line: &str| {
        run(fixture
            .cluster
            .command([])
            .args(line.split(' '))
            .arg("--client-dir")
            .arg(&dir)
            .current_dir(&fixture.cluster.dir))
    };
    let read = |name| fs::read_to_string(dir.join(name)).unwrap();
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("ca.pem"), "the CA of a database").unwrap();
    assert_fails(run_with_dir("access grant app --namespace a"), 64, "ca.pem contains other certificates");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    fs::remove_file(dir.join("ca.pem")).unwrap();
    run_with_dir("access grant app --namespace a").expect_success();

    fs::remove_file(dir.join("token")).unwrap();
    let unedited = run_with_dir("access grant other --namespace b").expect_success();
    assert!(read("env").contains("NAMESPACE=b") && unedited.stderr.is_empty(), "{unedited:?}");

    let (edited, token) = (read("env").replace("127.0.0.1", "locks.example.com"), read("token"));
    fs::write(dir.join("env"), &edited).unwrap();
    assert!(run_with_dir("access rotate other").expect_success().stderr.contains("kept"));
    assert!(read("env") == edited && read("token") != token);

    // The remedy of the warning, in a directory without checksums, as 0.3.0 wrote it.
    let token = read("token");
    assert_fails(run_with_dir("access rotate app"), 64, "already exists");
    fs::remove_file(dir.join("env")).unwrap();
    fs::remove_file(dir.join(".leasehold-checksums")).unwrap();
    if geteuid().is_root() {
        chown(dir.join("token"), Some(NOBODY), None).unwrap();
    }
    let renewed = run_with_dir("access rotate other --from-file app/token").expect_success();
    let owner = |name| fs::metadata(dir.join(name)).unwrap().uid();
    assert_eq!(owner("env"), if geteuid().is_root() { NOBODY } else { owner("token") });
    assert!(!renewed.stderr.contains("kept") && read("env").contains("127.0.0.1") && read("token") == token);
}

#[test]
fn backup_is_private_and_reaches_every_target_of_a_redirection() {
    let cluster = Cluster::start();
    let dir = tempfile::tempdir().unwrap();
    let backup = |path: &str| run(cluster.command(["cluster", "backup", "--file", path]).current_dir(&dir));
    eventually("a backup", || backup("new").code == 0);
    assert_eq!(fs::metadata(dir.path().join("new")).unwrap().permissions().mode() & 0o777, 0o600);
    symlink("target", dir.path().join("dangling")).unwrap();
    fs::write(dir.path().join("linked"), "yesterday").unwrap();
    fs::hard_link(dir.path().join("linked"), dir.path().join("twin")).unwrap();
    for (path, written) in [("dangling", "target"), ("linked", "linked"), ("-", ""), ("/dev/stdout", "")] {
        let printed = backup(path).expect_success().stdout;
        let text = if written.is_empty() { printed } else { fs::read_to_string(dir.path().join(written)).unwrap() };
        assert!(leasehold_consensus::Backup::parse(&text).is_ok(), "{path}: {text}");
    }
    assert_eq!(fs::read_to_string(dir.path().join("twin")).unwrap(), "yesterday");
    backup("/dev/null").expect_success();
    let append = ["-c", "leasehold cluster backup --file /dev/stdout >>twin"];
    let mut shell = Command::new("sh");
    shell.args(append).current_dir(&dir).env("PATH", path_with_binary());
    run(shell.envs(cluster.command([]).get_envs().filter_map(|(name, value)| Some((name, value?))))).expect_success();
    let appended = fs::read_to_string(dir.path().join("twin")).unwrap();
    leasehold_consensus::Backup::parse(appended.strip_prefix("yesterday").expect(&appended)).unwrap();
    let bundle = ["debug", "bundle", "--log", "twin", "--out", "./twin"];
    assert_fails(run(cluster.command(bundle).current_dir(&dir)), 64, "this command reads");
    assert_fails(backup("missing/file"), 64, "missing/file");
    if cfg!(target_os = "linux") {
        assert_fails(backup("/dev/full"), 70, "No space left");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 5, "no other file is left");
}

#[test]
fn token_from_file_is_registered_idempotently_and_never_printed() {
    let fixture = SecuredCluster::start();
    let token = AccessToken::generate();
    let grant = |text: &str| {
        let file = temp_file_with(text);
        fixture.cluster.run(["access", "grant", "billing", "--namespace", "default", "--from-file", path_of(&file)])
    };
    for invalid in ["", "sesame", &token.text()[..40], &format!("{}=", token.text())] {
        assert_fails(grant(invalid), 64, "openssl rand");
    }
    for text in [token.text().to_owned(), format!("\"{}\"\r\n", token.text())] {
        let granted = grant(&text).expect_success();
        assert!(!format!("{granted:?}").contains("lht_"), "{granted:?}");
    }
    assert_fails(grant(AccessToken::generate().text()), 65, "already exists");
    fixture.run(Some(&temp_file_with(token.text())), &["acquire", "a"]).expect_success();
    assert_eq!(fixture.cluster.get_lock("a")["holders"][0]["principal"], "billing");
}

#[test]
fn failed_backup_keeps_previous_file() {
    let mut cluster = Cluster::start();
    let dir = tempfile::tempdir().unwrap();
    let [file, link] = ["backup", "link"].map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    fs::write(&file, "old").unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
    symlink(&file, &link).unwrap();
    eventually("a backup", || cluster.run(["cluster", "backup", "--file", &link]).code == 0);
    let backup = fs::read_to_string(&file).unwrap();
    leasehold_consensus::Backup::parse(&backup).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_fails(cluster.run(["cluster", "backup", "--file", dir.path().to_str().unwrap()]), 64, "not a regular file");

    cluster.stop_all_and_read_logs(Signal::TERM);
    assert_eq!(cluster.run(["cluster", "backup", "--file", &file]).code, 69);
    assert_eq!(fs::read_to_string(&file).unwrap(), backup);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "no temporary file is left");
}

#[test]
fn check_as_root_fails_if_service_user_cannot_read_secret() {
    if !geteuid().is_root() {
        return report_skipped("checking the files of another user needs root");
    }
    // Other users may be unable to enter $TMPDIR.
    let secret = tempfile::NamedTempFile::new_in("/tmp").unwrap();
    fs::write(&secret, run(leasehold().arg("secret")).stdout).unwrap();
    let data_dir = tempfile::tempdir().unwrap();
    let check = || {
        run(leasehold()
            .args(["serve", "--check", "--secret-file", path_of(&secret), "--data-dir"])
            .arg(data_dir.path()))
    };
    assert!(check().expect_success().stderr.contains("only root can read"));
    chown(data_dir.path(), Some(NOBODY), None).unwrap();
    assert_fails(check(), 64, &format!("chown {NOBODY} {}", path_of(&secret)));
    chown(secret.path(), Some(NOBODY), None).unwrap();
    assert!(!check().expect_success().stderr.contains("only root can read"));

    // Only root can read this draft.
    let draft = temp_file_with("log-format = \"text\"\n");
    run(leasehold().args(["serve", "--check", "--config", path_of(&draft), "--data-dir"]).arg(data_dir.path()))
        .expect_success();
}
