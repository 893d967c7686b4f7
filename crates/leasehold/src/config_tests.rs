//! Tests for merging settings from flags, environment variables, the config file and defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Parser;
use leasehold_consensus::Tuning;
use leasehold_frontend::{DelWithoutOwnerCheck, RedisOptions, SetWithoutTtl};

use super::*;
use crate::cli::CliCommand;
use crate::command_line::tests::parse_with_env;

#[path = "config_redis_tests.rs"]
mod redis;

#[derive(Parser)]
struct ServeParser {
    #[command(flatten)]
    args: ServeArgs,
}

fn parse_flags(line: &[&str]) -> ServeArgs {
    ServeParser::parse_from(std::iter::once("serve").chain(line.iter().copied())).args
}

const MINIMAL_FLAGS: [&str; 6] = ["--node-id", "1", "--data-dir", "/data", "--peers", "1=10.0.0.1:7401"];

fn parse_toml(text: &str) -> Result<RawSettings, String> {
    toml::from_str(text).map_err(|error| error.to_string())
}

fn merge_error(line: &[&str]) -> String {
    Settings::merge(parse_flags(line), RawSettings::default()).unwrap_err().to_string()
}

#[test]
fn only_a_node_on_loopback_forms_a_cluster_by_itself() {
    let bootstrap = |text: &str| {
        let file = parse_toml(&format!("data-dir = '/data'\ninsecure = true\n{text}")).unwrap();
        Settings::merge(parse_flags(&[]), file).unwrap().node.bootstrap
    };
    let peers = "node-id = 1\npeers = { 1 = '127.0.0.1:7401', 2 = '127.0.0.2:7401' }";
    for key in ["bootstrap = true", "rehearse-from = '/missing'"] {
        assert!(bootstrap(&format!("{key}\n{peers}")), "{key}");
        assert!(!bootstrap(&format!("{key}\npeer-listen = '0.0.0.0:7401'\n{peers}")), "{key}");
    }
    assert!(bootstrap(""));
    for text in [peers, "bootstrap = false", "[redis]\nlisten = '0.0.0.0:7403'"] {
        assert!(!bootstrap(text), "{text}");
    }
    for key in ["listen", "peer-listen", "http-listen"] {
        assert!(!bootstrap(&format!("bootstrap = true\n{key} = '10.0.0.1:7409'")), "{key}");
    }
}

#[test]
fn flags_override_file_and_file_overrides_defaults() {
    let text = "listen = '1.1.1.1:1'\nhttp-listen = '1.1.1.1:2'\njoin = true\n[tuning]\nheartbeat = '70ms'";
    let mut line = MINIMAL_FLAGS.to_vec();
    line.extend(["--listen", "2.2.2.2:9", "--insecure"]);
    let settings = Settings::merge(parse_flags(&line), parse_toml(text).unwrap()).unwrap();
    assert_eq!(settings.listen, "2.2.2.2:9");
    assert_eq!(settings.http_listen, "1.1.1.1:2");
    assert_eq!(settings.peer_listen, PEER_LISTEN_DEFAULT);
    assert!(settings.node.join);
    assert_eq!(settings.node.tuning.heartbeat, Duration::from_millis(70));
    line.push("--join=false");
    assert!(!Settings::merge(parse_flags(&line), parse_toml(text).unwrap()).unwrap().node.join);
}

#[test]
fn variables_override_file_and_flags_override_variables() {
    let text = "data-dir = '/data'\nleader-priority = 1\n[redis]\nlisten = '127.0.0.1:1'\nnamespace = 'kept'";
    let merged = |line: &str, variables: &[(&str, &str)]| {
        let CliCommand::Serve(args) = parse_with_env(line, variables).unwrap().subcommand else { panic!("serve") };
        let settings = Settings::merge(*args, parse_toml(text).unwrap()).unwrap();
        assert_eq!(settings.frontend.redis.namespace, "kept");
        (settings.node.leader_priority, settings.redis_listen.unwrap())
    };
    let variables = [("LEASEHOLD_LEADER_PRIORITY", "2"), ("LEASEHOLD_REDIS_LISTEN", "127.0.0.1:2")];
    assert_eq!(merged("serve", &[]), (1, "127.0.0.1:1".to_owned()));
    assert_eq!(merged("serve", &variables), (2, "127.0.0.1:2".to_owned()));
    let line = "serve --leader-priority 3 --redis-listen 127.0.0.1:3";
    assert_eq!(merged(line, &variables), (3, "127.0.0.1:3".to_owned()));
}

/// clap cannot distinguish a default from a variable's value, and so would replace the value of the key with it.
#[test]
fn no_setting_has_a_value_without_its_flag_or_variable() {
    let mut file = RawSettings::default();
    let CliCommand::Serve(args) = parse_with_env("serve", &[]).unwrap().subcommand else { panic!("serve") };
    args.override_file(&mut file).unwrap();
    assert_eq!(format!("{file:?}"), format!("{:?}", RawSettings::default()));
}

#[test]
fn unknown_config_key_error_names_key() {
    assert!(parse_toml("lisen = '1.1.1.1:1'").unwrap_err().contains("lisen"));
    assert!(parse_toml("[tuning]\nheart = '1s'").unwrap_err().contains("heart"));
}

#[test]
fn invalid_value_error_names_field() {
    assert!(merge_error(&MINIMAL_FLAGS[2..]).starts_with("node-id:"));
    assert!(merge_error(&MINIMAL_FLAGS[..4]).starts_with("peers:"));
    for peers in [
        "nonsense",
        "1=host",
        "1=http://h:1",
        "1=fe80::1:7401",
        "x=h:1",
        "0=h:1",
        "1=h:1,1=h:2",
        "1=h:1,2=h:1",
        ",",
        "2=h:1",
    ] {
        let message = merge_error(&["--node-id", "1", "--data-dir", "/d", "--peers", peers]);
        assert!(message.starts_with("peers:"), "{peers}: {message}");
    }
    for level in ["0", "7", "1000"] {
        let mut line = MINIMAL_FLAGS.to_vec();
        line.extend(["--level-max", level]);
        let message = merge_error(&line);
        assert!(message.starts_with("level-max:") && message.contains(&format!("8 and {LEVEL_MAX}")), "{message}");
    }
    let mut line = MINIMAL_FLAGS.to_vec();
    line.extend(["--listen", "7400"]);
    assert!(merge_error(&line).starts_with("listen:"));
    let slow = parse_toml("[tuning]\nheartbeat = 'soon'").unwrap();
    let message = Settings::merge(parse_flags(&MINIMAL_FLAGS), slow).unwrap_err().to_string();
    assert!(message.starts_with("tuning.heartbeat:"), "{message}");
}

/// Without this check, the nodes would listen on loopback by default and wait for each other forever.
#[test]
fn non_loopback_peer_address_requires_peer_listen() {
    let line = |own_host: &str| format!("--node-id 1 --data-dir /d --peers 1={own_host}:7401,2=10.0.0.2:7401");
    let merged = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        Settings::merge(parse_flags(&words), RawSettings::default()).map(|settings| settings.peer_listen)
    };
    for own_host in ["10.0.0.1", "one.example"] {
        let message = merged(&line(own_host)).unwrap_err().to_string();
        assert!(message.starts_with("peer-listen: required") && message.contains(own_host), "{message}");
        // An explicit loopback address is allowed, because it may be the end of a tunnel.
        assert!(merged(&(line(own_host) + " --peer-listen 127.0.0.1:9")).is_ok());
    }
    for own_host in ["127.0.0.1", "localhost", "[::1]"] {
        assert!(merged(&line(own_host)).is_ok(), "{own_host}");
    }
}

#[test]
fn advertised_addresses_come_from_peers_not_wildcard_listen_address() {
    let mut line = MINIMAL_FLAGS.to_vec();
    line.extend(["--peer-listen", "0.0.0.0:7401", "--insecure"]);
    let settings = Settings::merge(parse_flags(&line), RawSettings::default()).unwrap();
    assert_eq!(settings.node.peer_address, "10.0.0.1:7401");
    assert_eq!(client_address("0.0.0.0:7400".parse().unwrap(), "10.0.0.1:7401"), "10.0.0.1:7400");
    assert_eq!(client_address("127.0.0.1:7400".parse().unwrap(), "10.0.0.1:7401"), "127.0.0.1:7400");
}

#[test]
fn parse_error_does_not_print_line_with_secret() {
    let secret = "leasehold_secret_Zm9vYmFyYmF6cXV4Zm9vYmFy";
    for (text, expected) in [
        ("[[redis.passwords]]\npassword = 31415".to_owned(), "line 2"),
        ("[[redis.passwords]]\npassword = 31415sesame".to_owned(), "single quotes"),
        ("[[redis.passwords]]\npasword = '31415'".to_owned(), "unknown field `pasword`"),
        ("redis.passwords = [{ password = 31415 }]".to_owned(), "line 1"),
        ("[[dapr.tokens]]\ntoken = \"\\31415\"".to_owned(), "line 2"),
        (format!("listen = 'a:1'\nsecret-file = {secret}"), "line 2"),
    ] {
        let message = parse_file(&text, "config file").unwrap_err().to_string();
        assert!(message.contains(expected), "{text}: {message}");
        assert!(!message.contains("31415") && !message.contains(secret), "{text}: {message}");
    }
}

#[test]
fn top_level_key_in_a_table_gets_a_hint() {
    for table in ["[tuning]", "[redis]", "[[redis.passwords]]"] {
        let error = |key| parse_file(&format!("{table}\n{key} = true"), "config file").unwrap_err().to_string();
        let misplaced = error("bootstrap-require-tokens");
        assert!(misplaced.ends_with("move it above the first [table] of the file"), "{misplaced}");
        assert!(!error("no-such-key").contains("top-level"), "{table}");
    }
}

#[test]
fn example_config_file_is_valid_once_tls_or_insecure_is_chosen() {
    let text = include_str!("../../../deploy/leasehold.toml");
    let merge = |flags| Settings::merge(parse_flags(flags), parse_toml(text).unwrap());
    assert_eq!(merge(&[]).unwrap_err().field, "secret-file");
    let settings = merge(&["--insecure"]).unwrap();
    assert_eq!(settings.node.tuning, Tuning::default(), "the example shows the defaults");
    assert_eq!((settings.redis_listen, settings.frontend.redis), (None, RedisOptions::default()));
}

/// Writes `bytes` to a temporary config file and loads it.
fn load_config(bytes: &[u8]) -> Result<Settings, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, bytes).unwrap();
    let line = ["--config", path.to_str().unwrap()];
    Settings::load(parse_flags(&line)).map_err(|error| error.to_string())
}

const MINIMAL_CONFIG: &str = "node-id = 1\ndata-dir = '/data'\npeers = '1=10.0.0.1:7401'\n";

#[test]
fn config_file_accepts_bom_utf16_and_any_line_ending() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let with_bom = "\u{feff}".to_owned() + MINIMAL_CONFIG;
    for bytes in [
        with_bom.clone().into_bytes(),
        utf16(&with_bom),
        MINIMAL_CONFIG.replace('\n', "\r\n").into(),
        MINIMAL_CONFIG.replace('\n', "\r").into(),
    ] {
        assert_eq!(load_config(&bytes).unwrap().node.peer_address, "10.0.0.1:7401");
    }
    let message = load_config(&[MINIMAL_CONFIG.as_bytes(), b"# caf\xe9\n"].concat()).unwrap_err();
    assert!(message.contains("line 4") && message.contains("UTF-8"), "{message}");
}

#[test]
fn config_accepts_common_value_formats_and_explains_invalid_ones() {
    let rest = "node-id = \"1\"\ndata-dir = '/data'\njoin = 'true'\nlisten = ' 1.1.1.1:1'\n";
    for peers in [
        "peers = '1=a:1, 2 = b:1,'",
        "peers = ['1=a:1', '2=b:1']",
        "[peers]\n1 = 'a:1'\n2 = 'b:1'",
        "peers = '''\n1=a:1,\n2=b:1\n'''",
        "peers = '1=a:1; 2=b:1'",
        "peers = '1=a:1 2=b:1'",
    ] {
        let text = format!("{rest}insecure = true\npeer-listen = '0.0.0.0:2'\n{peers}");
        let settings = Settings::merge(parse_flags(&[]), parse_toml(&text).unwrap()).unwrap();
        assert_eq!(settings.node.peers, BTreeMap::from([(1, "a:1".into()), (2, "b:1".into())]), "{peers}");
        assert_eq!((settings.node.join, settings.listen.as_str()), (true, "1.1.1.1:1"));
    }
    for (text, expected) in [
        ("[tuning]\nheartbeat = 100", "use \"100ms\""),
        ("node-id = 'one'", "\"one\" is not a positive whole number"),
        ("node-id = [1]", "expected a positive whole number"),
        ("bootstrap = 'maybe'", "\"maybe\" is not a valid boolean: use true or false"),
        ("Node_Id = 1", "did you mean node-id?"),
        ("[tuning]\nheartbeat = 5s", "use heartbeat = \"5s\", with the quotes"),
        ("[tuning]\nheartbeat = true", "use a value such as"),
        ("[tuning]\nmemory-mib = '1.5MB'", "use a whole number of MiB"),
        ("[tuning]\nlog-mib = '2GiB'", "without a unit"),
        ("peers = 1", "use peers = "),
        ("node-id\u{a0}= 1", "U+00A0"),
    ] {
        let message = parse_file(text, "config file").unwrap_err().to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn sizes_keywords_and_booleans_accept_common_spellings() {
    for size in ["2048", "2_048", "'2048'", "2048.0"] {
        let text = format!("{MINIMAL_CONFIG}[tuning]\nmemory-mib = {size}");
        assert_eq!(load_config(text.as_bytes()).unwrap().frontend.memory_max, Some(2 << 30), "{size}");
    }
    for value in ["true", "'TRUE'", "'yes'", "'on'", "1"] {
        let text = format!("{MINIMAL_CONFIG}join = {value}\nlog-format = 'JSON '\n[redis]\nset-without-ttl = 'Allow'");
        let settings = load_config(text.as_bytes()).unwrap();
        assert!(settings.node.join && settings.log_format == LogFormat::Json, "{value}");
        assert_eq!(settings.frontend.redis.set_without_ttl, SetWithoutTtl::Allow);
    }
}

#[test]
fn likely_config_mistakes_cause_warnings() {
    let secret = |text: &str| {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        std::fs::write(&path, text).unwrap();
        (dir, path)
    };
    let (_lines, lines) = secret("one\ntwo\n");
    let (_variable, variable) = secret("REDIS_PASSWORD=one\n");
    for (table, expected) in [
        (format!("[[redis.passwords]]\npassword-file = '{}'", lines.display()), "has 2 lines"),
        (format!("[[redis.passwords]]\npassword-file = '{}'", variable.display()), "begins with REDIS_PASSWORD="),
        ("[[redis.passwords]]\npassword = \"a\\tb\"".to_owned(), "use single quotes"),
        ("[[redis.passwords]]\npassword = 'a'\nuser = ' ann '".to_owned(), "redis.passwords[0].user: "),
        ("[redis]\nset-without-ttl = 'cap'\nset-without-ttl-cap = '48h'".to_owned(), "clamped to 1day"),
        ("[[dapr.stores]]\nname = 'a'\nkey-prefix = 'app-id'".to_owned(), "did you mean \"appid\"?"),
    ] {
        let warnings = load_config(format!("{MINIMAL_CONFIG}{table}").as_bytes()).unwrap().warnings;
        assert!(warnings.iter().any(|remark| remark.contains(expected)), "{table}: {warnings:?}");
    }
    let two = "node-id = 1\ndata-dir = '/data'\npeer-listen = '127.0.0.1:1'\npeers = '1=10.0.0.1:1,2=0.0.0.0:1'";
    assert!(load_config(two.as_bytes()).unwrap().warnings[0].contains("other nodes cannot reach node 2"));
}

#[test]
fn listen_address_with_duplicate_port_or_no_host_is_rejected() {
    let message = |lines: &str| load_config(format!("{MINIMAL_CONFIG}{lines}").as_bytes()).unwrap_err();
    assert!(message("listen = '0.0.0.0:7402'").starts_with("http-listen: port 7402 is already used by listen"));
    for address in ["*:7500", ":7500", "7500"] {
        let message = message(&format!("listen = '{address}'"));
        assert!(message.contains("use 127.0.0.1:7500, or 0.0.0.0:7500"), "{message}");
    }
}

#[test]
fn config_error_reports_line_of_setting() {
    let message = load_config(format!("{MINIMAL_CONFIG}[tuning]\nheartbeat = '0s'\n").as_bytes()).unwrap_err();
    assert!(message.contains("(line 5 of the config file /"), "{message}");
    let message = load_config(b"# nothing yet\n").unwrap_err();
    assert!(message.contains("is empty)"), "{message}");
    let message = load_config(format!("{MINIMAL_CONFIG}\nlisten = '7400'\n").as_bytes()).unwrap_err();
    assert!(message.starts_with("listen: ") && message.contains("(line 5 of the config file /"), "{message}");
    let message = load_config(b"node-id = 1\ndata-dir = '~/lh'\npeers = '1=10.0.0.1:7401'\n").unwrap_err();
    assert!(message.starts_with("data-dir: ") && message.contains("(line 2 of "), "{message}");
}

#[test]
fn cluster_size_file_in_config_file_applies_to_serve_but_not_to_dev() {
    let size = tempfile::NamedTempFile::new().unwrap();
    let text = format!("{MINIMAL_CONFIG}cluster-size-file = '{}'", size.path().display());
    let message = load_config(text.as_bytes()).unwrap_err();
    assert!(message.starts_with("cluster-size-file: ") && message.contains("(line 4 of "), "{message}");

    std::fs::write(&size, "3\n").unwrap();
    assert_eq!(load_config(text.as_bytes()).unwrap().node.cluster_size_file.as_deref(), Some(size.path()));

    let addresses = [SocketAddr::from(([127, 0, 0, 1], 0)); 4];
    let dev = Settings::for_dev_from_text(None, &text, Path::new("unused"), addresses, None).unwrap();
    assert_eq!(dev.node.cluster_size_file, None);
}

#[test]
fn names_in_config_file_are_trimmed_but_keep_quotes() {
    let text = "[redis]\nnamespace = 'prod '\n[[dapr.stores]]\nname = 'a'\nnamespace = \"'prod'\"\n";
    let settings = Settings::merge(parse_flags(&MINIMAL_FLAGS), parse_toml(text).unwrap()).unwrap();
    assert_eq!(settings.frontend.redis.namespace, "prod");
    assert_eq!(settings.frontend.dapr.stores[0].namespace, "'prod'");
    assert_eq!(settings.warnings.len(), 2, "{:?}", settings.warnings);
}

#[test]
fn password_file_yields_literal_and_cleaned_password() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    let text = format!("[[redis.passwords]]\npassword-file = '{}'\n", secret.path().display());
    let passwords = |written: &str| {
        std::fs::write(secret.path(), written).unwrap();
        let settings =
            Settings::merge(parse_flags(&MINIMAL_FLAGS), parse_toml(&format!("[redis]\n{text}")).unwrap()).unwrap();
        settings.frontend.redis.passwords.into_iter().map(|password| password.password).collect::<Vec<_>>()
    };
    for written in ["sesame", "sesame\n", "sesame\r\n", "sesame\n\n"] {
        assert_eq!(passwords(written), ["sesame"], "{written:?}");
    }
    // Clients that read the same file may send its contents verbatim.
    for written in ["sesame ", "\u{feff}sesame", "\"sesame\"", "\tsesame"] {
        assert_eq!(passwords(written), [written, "sesame"]);
    }
}

/// If the unquoted form were accepted too, it would match both entries, and a client that sends it would always get the
/// first entry's namespace.
#[test]
fn passwords_differing_only_in_quotes_stay_literal_across_namespaces() {
    let passwords = |second: &str| {
        let text = format!(
            "[[redis.passwords]]\npassword = '\"s\"'\nnamespace = 'orders'\n[[redis.passwords]]\npassword = \"'s'\"\nnamespace = '{second}'"
        );
        let settings = Settings::merge(parse_flags(&MINIMAL_FLAGS), parse_toml(&text).unwrap()).unwrap();
        settings.frontend.redis.passwords.into_iter().map(|password| password.password).collect::<Vec<_>>()
    };
    assert_eq!(passwords("billing"), ["\"s\"", "'s'"]);
    assert_eq!(passwords("orders"), ["\"s\"", "'s'", "s"]);
}

#[test]
fn hostname_node_id_works_from_flag_and_file() {
    let hostname = leasehold_os::hostname();
    let expected = NodeIdSetting::Hostname.resolve(&hostname);
    let rest = "data-dir = '/data'\npeers = '1=127.0.0.1:1,2=127.0.0.1:2'\n";
    let by_file = Settings::merge(parse_flags(&[]), parse_toml(&format!("node-id = 'hostname'\n{rest}")).unwrap());
    let by_flag = Settings::merge(parse_flags(&["--node-id", "hostname"]), parse_toml(rest).unwrap());
    for settings in [by_file, by_flag] {
        match (&expected, settings) {
            (Ok(number), Ok(settings)) => assert_eq!(settings.node.node_id, *number),
            (Ok(number), Err(error)) => {
                assert!(error.to_string().starts_with(&format!("peers: does not list node {number}, ")), "{error}");
            }
            (Err(problem), settings) => {
                assert_eq!(settings.unwrap_err().to_string(), format!("node-id: {problem}"));
            }
        }
    }
}

#[test]
fn plaintext_accepts_its_values_in_any_case() {
    use encryption::PlaintextPolicy::{Allow, Deny};
    for (word, expected) in [("allow", Allow), ("deny", Deny), ("Deny", Deny)] {
        assert_eq!(parse_flags(&["--plaintext", word]).flags.plaintext, Some(expected), "{word}");
        assert_eq!(parse_toml(&format!("plaintext = '{word}'")).unwrap().plaintext, Some(expected), "{word}");
    }
}

#[test]
fn host_names_are_the_own_and_advertised_names() {
    let flags = [
        "--node-id=1",
        "--data-dir=data",
        "--peers=1=own:1,2=other:1",
        "--peer-listen=127.0.0.1:1",
        "--http-listen=localhost:2",
    ];
    let text = "advertise = 'public:3'\ntls-names = 'balancer'\n[redis]\nadvertise = 'redis:4'";
    let names = Settings::merge(parse_flags(&flags), parse_toml(text).unwrap()).unwrap().frontend.host_names;
    assert_eq!(names, ["balancer", "own", "public", "localhost", "redis", leasehold_os::hostname().as_str()]);
}

#[test]
fn http_origins_are_normalized_and_validated() {
    let line = |origins: &str| [&MINIMAL_FLAGS[..], &["--http-origins", origins]].concat().join("\n");
    let settings = |origins: &str| {
        let line = line(origins);
        Settings::merge(parse_flags(&line.lines().collect::<Vec<_>>()), RawSettings::default())
    };
    let origins = settings("https://a.example/, http://10.0.0.1:8080").unwrap().frontend.http_origins;
    assert_eq!(origins, ["https://a.example", "http://10.0.0.1:8080"]);
    for invalid in ["a.example", "*", "https://*", "https://a.example/page"] {
        let message = settings(invalid).unwrap_err().to_string();
        assert!(message.starts_with("http-origins:") && message.contains("https://locks.example.org"), "{message}");
    }
}

#[test]
fn console_password_comes_from_flag_or_config_and_is_never_printed() {
    let merged = |extra_flags: &[&str], text: &str| {
        Settings::merge(parse_flags(&[&MINIMAL_FLAGS[..], extra_flags].concat()), parse_toml(text).unwrap())
    };
    let password =
        |extra_flags: &[&str], text: &str| merged(extra_flags, text).unwrap().frontend.console_password.unwrap().raw;
    let text = "console-password = 'open-sesame'";
    assert_eq!(password(&[], text), "open-sesame");
    assert_eq!(password(&["--console-password", "flag"], text), "flag");
    let shown = format!("{:?} {:?}", parse_toml(text), merged(&[], text).unwrap());
    assert!(!shown.contains("sesame"), "{shown}");
    for invalid in ["''", "'open sesame'", "'sésame'"] {
        let message = merged(&[], &format!("console-password = {invalid}")).unwrap_err().to_string();
        assert!(message.starts_with("console-password: must be one or more") && !message.contains("same"), "{message}");
    }
    let syntax_error = parse_file("console-password = open-sesame", "config file").unwrap_err().to_string();
    assert!(syntax_error.contains("line 1") && !syntax_error.contains("sesame"), "{syntax_error}");
}

#[test]
fn console_password_is_read_from_password_file() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "from-file\n").unwrap();
    let path = secret.path().to_str().unwrap();
    let password = |extra_flags: &[&str], text: &str| {
        let merged =
            Settings::merge(parse_flags(&[&MINIMAL_FLAGS[..], extra_flags].concat()), parse_toml(text).unwrap());
        merged.map_or_else(|error| error.to_string(), |settings| settings.frontend.console_password.unwrap().raw)
    };
    assert_eq!(password(&[], &format!("console-password-file = '{path}'")), "from-file");
    assert_eq!(password(&["--console-password-file", path], "console-password = 'other'"), "from-file");
    assert_eq!(password(&["--console-password", "flag"], &format!("console-password-file = '{path}'")), "flag");
    assert!(password(&["--console-password-file", path, "--console-password", "flag"], "").contains("conflicts"));
    assert!(password(&["--console-password-file", "/no/such/file"], "").contains("/no/such/file"));
}
