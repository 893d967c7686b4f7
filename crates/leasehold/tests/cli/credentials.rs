//! Tests every setting that names a credential file with a wrong value: the credential itself, or an endless file.

use std::fs::{self, File};

use leasehold_platform::token::AccessToken;

use crate::support::{RunOutput, assert_fails, free_address, generate_secret_file, leasehold, run};

const TLS_FILE_FLAGS: [&str; 3] = ["tls-cert", "tls-key", "tls-ca"];
/// Config file snippets for each setting that takes a path.
const PATH_CONFIG_SNIPPETS: [&str; 7] = [
    "secret-file = 'PATH'",
    "tls-cert = 'PATH'\ntls-key = 'PEM'\ntls-ca = 'PEM'",
    "tls-cert = 'PEM'\ntls-key = 'PATH'\ntls-ca = 'PEM'",
    "tls-cert = 'PEM'\ntls-key = 'PEM'\ntls-ca = 'PATH'",
    "data-dir = 'PATH'",
    "[[redis.passwords]]\npassword-file = 'PATH'",
    "[[dapr.tokens]]\ntoken-file = 'PATH'",
];

/// Returns the flags of a subcommand that take a path, according to its help.
fn path_flags_of(subcommand: &str) -> Vec<String> {
    let help = run(leasehold().args([subcommand, "--help"])).stdout;
    let flags = help.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let flag = words.next()?.strip_prefix("--")?;
        ["<FILE>", "<DIR>"].contains(&words.next()?).then(|| flag.to_owned())
    });
    flags.collect()
}

#[test]
fn secret_or_token_passed_as_path_is_never_printed() {
    let dir = tempfile::tempdir().unwrap();
    let write_file = |name: &str, text: &str| {
        let file = dir.path().join(name);
        fs::write(&file, text).unwrap();
        file.to_str().unwrap().to_owned()
    };
    let secret = run(leasehold().arg("secret")).stdout.trim().to_owned();
    let pem = write_file("ca.pem", &run(leasehold().args(["secret", "ca", &write_file("secret", &secret)])).stdout);
    let token = AccessToken::generate();
    for text in [secret.as_str(), token.text()] {
        let assert_hidden = |output: &RunOutput, context: &str| {
            let shown = [&output.stdout, &output.stderr].iter().any(|output| output.contains(&text[24..36]));
            assert!(!shown, "{context}: {output:?}");
            // The command must fail, unless the secret was passed to `secret-file`. That setting also accepts the
            // secret itself, because many users set the variable that way.
            assert!(output.code != 0 || (context.contains("secret-file") && text == secret), "{context}: {output:?}");
        };
        for subcommand in ["serve", "get"] {
            let flags = path_flags_of(subcommand);
            assert!(
                TLS_FILE_FLAGS.iter().chain(&["secret-file"]).all(|flag| flags.iter().any(|f| f == flag)),
                "{flags:?}"
            );
            for flag in flags {
                let line = |name: &str| {
                    let mut line = leasehold();
                    line.arg(subcommand).env("LEASEHOLD_DATA_DIR", dir.path().join("data"));
                    match subcommand {
                        "serve" => line.arg("--check"),
                        _ => line.args([name, "--endpoints", "127.0.0.1:1", "--timeout", "100ms"]),
                    };
                    // The three TLS flags must be set together.
                    for other in TLS_FILE_FLAGS.iter().filter(|other| flag.starts_with("tls-") && **other != flag) {
                        line.args([&format!("--{other}"), &pem]);
                    }
                    line
                };
                assert_hidden(&run(line("a").args([&format!("--{flag}"), text])), &format!("{subcommand} --{flag}"));
                let variable = format!("LEASEHOLD_{}", flag.to_uppercase().replace('-', "_"));
                assert_hidden(
                    &run(line("a").env(&variable, text)),
                    &format!("{subcommand} with {flag} by its variable"),
                );
            }
            for variable in ["LEASEHOLD_SECRET_FILE", "LEASEHOLD_TOKEN_FILE"] {
                let help = run(leasehold().args([subcommand, "--help"]).env(variable, text)).stdout;
                assert!(help.contains("--secret-file") && !help.contains(&text[24..36]), "{help}");
            }
        }
        for line in [
            ["secret", "ca", text, "", ""],
            ["debug", "log", "--data-dir", text, ""],
            ["cluster", "backup", "--data-dir", text, ""],
            ["dev", "--config", text, "", ""],
        ] {
            assert_hidden(&run(leasehold().args(line.iter().filter(|word| !word.is_empty()))), line[0]);
        }
        for line in PATH_CONFIG_SNIPPETS {
            let config = write_file("node.toml", &line.replace("PATH", text).replace("PEM", &pem));
            let mut check = leasehold();
            check.args(["serve", "--check", "--config", &config]);
            if !line.starts_with("data-dir") {
                check.env("LEASEHOLD_DATA_DIR", dir.path().join("data"));
            }
            assert_hidden(&run(&mut check), line);
        }
    }
}

#[test]
fn endless_file_is_rejected_wherever_a_file_is_read() {
    const ENDLESS: &str = "/dev/zero";
    const PROBLEM: &str = "larger than 16 MiB: check that this is the right file";
    let dir = tempfile::tempdir().unwrap();
    let (_file, secret) = generate_secret_file();
    fs::write(dir.path().join("PEM"), run(leasehold().args(["secret", "ca", &secret])).stdout).unwrap();
    let command = |line: &str| {
        let mut command = leasehold();
        command.args(line.replace("PATH", ENDLESS).split(' ')).current_dir(&dir).stdin(File::open(ENDLESS).unwrap());
        command.env("LEASEHOLD_ENDPOINTS", free_address()).env("LEASEHOLD_DATA_DIR", dir.path().join("data"));
        command
    };
    for line in [
        "ls --token-file PATH",
        "ls --secret-file PATH",
        "ls --tls-ca PATH",
        "ls --tls-ca PEM --tls-cert PATH --tls-key PEM",
        "ls --tls-ca PEM --tls-cert PEM --tls-key PATH",
        "access grant a --namespace a --not-for-redis --from-file PATH",
        "cluster init --from PATH",
        "cluster init --from -",
        "secret ca PATH",
        "secret ca",
        "serve --check --config PATH",
        "serve --check --console-password-file PATH",
    ] {
        assert_fails(run(&mut command(line)), 64, PROBLEM);
    }
    assert_fails(run(command("ls").env("LEASEHOLD_TOKEN_FILE", ENDLESS)), 64, PROBLEM);
    for snippet in PATH_CONFIG_SNIPPETS.iter().filter(|snippet| !snippet.starts_with("data-dir")) {
        fs::write(dir.path().join("node.toml"), snippet.replace("PATH", ENDLESS)).unwrap();
        assert_fails(run(&mut command("serve --check --config node.toml")), 64, PROBLEM);
    }
}
