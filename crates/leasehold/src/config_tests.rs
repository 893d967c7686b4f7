//! Settings from flags, environment, file and defaults.

use std::collections::BTreeMap;

use clap::Parser;
use leasehold_consensus::Tuning;
use leasehold_frontend::{DelWithoutOwnerCheck, RedisOptions, SetWithoutTtl};

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: ServeArgs,
}

fn flags(line: &[&str]) -> ServeArgs {
    Line::parse_from(std::iter::once("serve").chain(line.iter().copied())).args
}

const ENOUGH: [&str; 6] = ["--node-id", "1", "--data-dir", "/data", "--peers", "1=10.0.0.1:7401"];

fn file(text: &str) -> Result<File, String> {
    toml::from_str(text).map_err(|error| error.to_string())
}

fn refused(line: &[&str]) -> String {
    Settings::merge(flags(line), File::default()).unwrap_err().to_string()
}

#[test]
fn the_grace_period_is_read_from_its_former_variable_too() {
    use crate::command_line::tests::read;
    let given = |line: &str, variables: &[(&str, &str)]| {
        let crate::cli::Verb::Serve(args) = read(line, variables).unwrap().verb else { panic!("serve") };
        (args.grace_period.map(|period| period.as_secs()), args.given.variable("grace-period").map(str::to_owned))
    };
    let (new, former) = (("LEASEHOLD_GRACE_PERIOD", "1s"), ("LEASEHOLD_QUIET", "2s"));
    assert_eq!(given("serve", &[]), (None, None));
    assert_eq!(given("serve", &[former]), (Some(2), Some(former.0.to_owned())));
    assert_eq!(given("serve", &[new, former]), (Some(1), Some(new.0.to_owned())));
    assert_eq!(given("serve --quiet 3s", &[new, former]), (Some(3), None));
}

#[test]
fn flags_win_over_the_file_and_that_over_defaults() {
    let text = "listen = '1.1.1.1:1'\nhttp-listen = '1.1.1.1:2'\nbootstrap = true\n[tuning]\nheartbeat = '70ms'";
    let mut line = ENOUGH.to_vec();
    line.extend(["--listen", "2.2.2.2:9"]);
    let settings = Settings::merge(flags(&line), file(text).unwrap()).unwrap();
    assert_eq!(settings.listen, "2.2.2.2:9");
    assert_eq!(settings.http_listen, "1.1.1.1:2");
    assert_eq!(settings.peer_listen, PEER_LISTEN_DEFAULT);
    assert!(settings.node.bootstrap);
    assert_eq!(settings.node.tuning.heartbeat, Duration::from_millis(70));
    line.push("--bootstrap=false");
    assert!(!Settings::merge(flags(&line), file(text).unwrap()).unwrap().node.bootstrap);
}

#[test]
fn unknown_keys_of_the_file_are_refused_by_name() {
    assert!(file("lisen = '1.1.1.1:1'").unwrap_err().contains("lisen"));
    assert!(file("[tuning]\nheart = '1s'").unwrap_err().contains("heart"));
}

#[test]
fn bad_values_name_their_field() {
    assert!(refused(&ENOUGH[2..]).starts_with("node-id:"));
    assert!(refused(&ENOUGH[..4]).starts_with("peers:"));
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
        let refusal = refused(&["--node-id", "1", "--data-dir", "/d", "--peers", peers]);
        assert!(refusal.starts_with("peers:"), "{peers}: {refusal}");
    }
    for level in ["0", "1000"] {
        let mut line = ENOUGH.to_vec();
        line.extend(["--level-max", level]);
        let refusal = refused(&line);
        assert!(refusal.starts_with("level-max:") && refusal.contains(&format!("1 and {LEVEL_MAX}")), "{refusal}");
    }
    let mut line = ENOUGH.to_vec();
    line.extend(["--listen", "7400"]);
    assert!(refused(&line).starts_with("listen:"));
    let slow = file("[tuning]\nheartbeat = 'soon'").unwrap();
    let refusal = Settings::merge(flags(&ENOUGH), slow).unwrap_err().to_string();
    assert!(refusal.starts_with("tuning.heartbeat:"), "{refusal}");
}

/// Each node would wait for the others for ever.
#[test]
fn a_node_that_other_machines_cannot_reach_is_refused() {
    let line = |own: &str| format!("--node-id 1 --data-dir /d --peers 1={own}:7401,2=10.0.0.2:7401");
    let merged = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        Settings::merge(flags(&words), File::default()).map(|settings| settings.peer_listen)
    };
    for own in ["10.0.0.1", "one.example"] {
        let refusal = merged(&line(own)).unwrap_err().to_string();
        assert!(refusal.starts_with("peer-listen: required") && refusal.contains(own), "{refusal}");
        // The address may be the end of a tunnel.
        assert!(merged(&(line(own) + " --peer-listen 127.0.0.1:9")).is_ok());
    }
    for own in ["127.0.0.1", "localhost", "[::1]"] {
        assert!(merged(&line(own)).is_ok(), "{own}");
    }
}

#[test]
fn peers_are_told_the_listed_address_not_the_one_listened_on() {
    let mut line = ENOUGH.to_vec();
    line.extend(["--peer-listen", "0.0.0.0:7401"]);
    let settings = Settings::merge(flags(&line), File::default()).unwrap();
    assert_eq!(settings.node.peer_address, "10.0.0.1:7401");
    assert_eq!(client_address("0.0.0.0:7400".parse().unwrap(), "10.0.0.1:7401"), "10.0.0.1:7400");
    assert_eq!(client_address("127.0.0.1:7400".parse().unwrap(), "10.0.0.1:7401"), "127.0.0.1:7400");
}

#[test]
fn the_redis_door_is_closed_until_it_is_given_a_port() {
    let settings = |line: &[&str], text: &str| Settings::merge(flags(line), file(text).unwrap());
    assert_eq!(settings(&ENOUGH, "").unwrap().redis_listen, None);
    let listen = "[redis]\nlisten = '1.1.1.1:7403'";
    assert_eq!(settings(&ENOUGH, listen).unwrap().redis_listen.as_deref(), Some("1.1.1.1:7403"));
    let mut line = ENOUGH.to_vec();
    line.extend(["--redis-listen", "2.2.2.2:9"]);
    assert_eq!(settings(&line, listen).unwrap().redis_listen.as_deref(), Some("2.2.2.2:9"), "flags win");
    line.extend(["--listen", "2.2.2.2:8"]);
    line[7] = "7403";
    assert!(settings(&line, "").unwrap_err().to_string().starts_with("redis-listen:"));
}

#[test]
fn redis_clients_are_sent_to_the_address_that_is_set() {
    let advertise = |line: &[&str], text: &str| {
        Settings::merge(flags(line), file(text).unwrap()).map(|settings| settings.frontend.redis.advertise)
    };
    assert_eq!(advertise(&ENOUGH, "").unwrap(), None);
    let text = "[redis]\nadvertise = 'locks-1:17403'";
    assert_eq!(advertise(&ENOUGH, text).unwrap().as_deref(), Some("locks-1:17403"));
    let mut line = ENOUGH.to_vec();
    line.extend(["--redis-advertise", "locks-2:27403"]);
    assert_eq!(advertise(&line, text).unwrap().as_deref(), Some("locks-2:27403"), "flags win");
    let refused = advertise(&ENOUGH, "[redis]\nadvertise = 'locks-1'").unwrap_err().to_string();
    assert!(refused.starts_with("redis-advertise:"), "{refused}");
}

#[test]
fn the_redis_table_is_read_whole() {
    let folder = tempfile::tempdir().unwrap();
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "from the file\n").unwrap();
    let text = format!(
        "[redis]\nnamespace = 'all'\nset-without-ttl = 'cap'\nset-without-ttl-cap = '1h'\ndel-without-owner-check = 'allow'\n\
         connections-max = 7\n[[redis.passwords]]\npassword = 'one'\nuser = 'ann'\nnamespace = 'team'\n\
         [[redis.passwords]]\npassword-file = '{}'\n",
        secret.display()
    );
    let redis = Settings::merge(flags(&ENOUGH), file(&text).unwrap()).unwrap().frontend.redis;
    assert_eq!((redis.namespace.as_str(), redis.connections_max), ("all", 7));
    assert_eq!(redis.set_without_ttl, SetWithoutTtl::Cap(Duration::from_secs(3600)));
    assert_eq!(redis.del_without_owner_check, DelWithoutOwnerCheck::Allow);
    let (one, two) = (&redis.passwords[0], &redis.passwords[1]);
    assert_eq!(
        (one.password.as_str(), one.user.as_deref(), one.namespace.as_deref()),
        ("one", Some("ann"), Some("team"))
    );
    assert_eq!((two.password.as_str(), two.user.as_deref(), two.namespace.as_deref()), ("from the file", None, None));
}

#[test]
fn bad_redis_settings_name_their_field_and_show_no_password() {
    for (text, field) in [
        ("del-without-owner-check = 'cap'", "redis.del-without-owner-check: \"cap\" does not apply to deletions"),
        ("set-without-ttl = 'cap'", "redis.set-without-ttl-cap: required"),
        ("set-without-ttl = 'cap'\nset-without-ttl-cap = 'soon'", "redis.set-without-ttl-cap: \"soon\""),
        ("set-without-ttl = 'cap'\nset-without-ttl-cap = '0s'", "redis.set-without-ttl-cap: must be"),
        ("set-without-ttl = 'allow'\nset-without-ttl-cap = '1h'", "redis.set-without-ttl-cap: only applies with"),
        ("namespace = ''", "redis.namespace:"),
        ("connections-max = 0", "redis.connections-max:"),
        ("[[redis.passwords]]\nuser = 'ann'", "redis.passwords[0]: neither password nor"),
        ("[[redis.passwords]]\npassword = 'a'\npassword-file = 'b'", "redis.passwords[0]: both password and"),
        ("[[redis.passwords]]\npassword-file = '/nonexistent'", "redis.passwords[0].password-file: /nonexistent"),
        ("[[redis.passwords]]\npassword = ''", "redis.passwords.password:"),
    ] {
        let settings = Settings::merge(flags(&ENOUGH), file(&format!("[redis]\n{text}")).unwrap());
        let refusal = settings.unwrap_err().to_string();
        assert!(refusal.starts_with(field), "{text}: {refusal}");
    }
    assert!(file("[redis]\nlisen = 'x'").unwrap_err().contains("lisen"));
    assert!(file("[redis]\nset-without-ttl = 'maybe'").unwrap_err().contains("maybe"));
    let shown = format!("{:?}", file("[[redis.passwords]]\npassword = 'sesame'").unwrap());
    assert!(!shown.contains("sesame"), "{shown}");
}

#[test]
fn an_error_in_a_line_with_a_secret_does_not_show_it() {
    let secret = "leasehold_secret_Zm9vYmFyYmF6cXV4Zm9vYmFy";
    for (text, told) in [
        ("[[redis.passwords]]\npassword = 31415".to_owned(), "line 2"),
        ("[[redis.passwords]]\npassword = 31415sesame".to_owned(), "single quotes"),
        ("[[redis.passwords]]\npasword = '31415'".to_owned(), "unknown field `pasword`"),
        ("redis.passwords = [{ password = 31415 }]".to_owned(), "line 1"),
        ("[[dapr.tokens]]\ntoken = \"\\31415\"".to_owned(), "line 2"),
        (format!("listen = 'a:1'\nsecret-file = {secret}"), "line 2"),
    ] {
        let refusal = parse_file(&text, "config file").unwrap_err().to_string();
        assert!(refusal.contains(told), "{text}: {refusal}");
        assert!(!refusal.contains("31415") && !refusal.contains(secret), "{text}: {refusal}");
    }
}

#[test]
fn the_example_file_is_valid() {
    let text = include_str!("../../../deploy/leasehold.toml");
    let settings = Settings::merge(ServeArgs::default(), file(text).unwrap()).unwrap();
    assert_eq!(settings.node.tuning, Tuning::default(), "the example shows the defaults");
    assert_eq!((settings.redis_listen, settings.frontend.redis), (None, RedisOptions::default()));
}

/// Loads a config file with these bytes.
fn loaded(bytes: &[u8]) -> Result<Settings, String> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.toml");
    std::fs::write(&path, bytes).unwrap();
    let line = ["--config", path.to_str().unwrap()];
    Settings::load(flags(&line)).map_err(|error| error.to_string())
}

const LEAST: &str = "node-id = 1\ndata-dir = '/data'\npeers = '1=10.0.0.1:7401'\n";

#[test]
fn a_file_is_read_as_editors_save_it() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let marked = "\u{feff}".to_owned() + LEAST;
    for bytes in [
        marked.clone().into_bytes(),
        utf16(&marked),
        LEAST.replace('\n', "\r\n").into(),
        LEAST.replace('\n', "\r").into(),
    ] {
        assert_eq!(loaded(&bytes).unwrap().node.peer_address, "10.0.0.1:7401");
    }
    let refusal = loaded(&[LEAST.as_bytes(), b"# caf\xe9\n"].concat()).unwrap_err();
    assert!(refusal.contains("line 4") && refusal.contains("UTF-8"), "{refusal}");
}

#[test]
fn values_are_taken_in_their_usual_spellings() {
    let rest = "node-id = \"1\"\ndata-dir = '/data'\nbootstrap = 'true'\nlisten = ' 1.1.1.1:1'\n";
    for peers in [
        "peers = '1=a:1, 2 = b:1,'",
        "peers = ['1=a:1', '2=b:1']",
        "[peers]\n1 = 'a:1'\n2 = 'b:1'",
        "peers = '''\n1=a:1,\n2=b:1\n'''",
        "peers = '1=a:1; 2=b:1'",
        "peers = '1=a:1 2=b:1'",
    ] {
        let text = format!("{rest}peer-listen = '0.0.0.0:2'\n{peers}");
        let settings = Settings::merge(flags(&[]), file(&text).unwrap()).unwrap();
        assert_eq!(settings.node.peers, BTreeMap::from([(1, "a:1".into()), (2, "b:1".into())]), "{peers}");
        assert_eq!((settings.node.bootstrap, settings.listen.as_str()), (true, "1.1.1.1:1"));
    }
    for (text, told) in [
        ("[tuning]\nheartbeat = 100", "use \"100ms\""),
        ("node-id = 'one'", "\"one\" is not a positive whole number"),
        ("node-id = [1]", "expected a positive whole number"),
        ("bootstrap = 'maybe'", "\"maybe\" is not a valid boolean: use true or false"),
        ("Node_Id = 1", "did you mean node-id?"),
        ("[tuning]\nheartbeat = 5s", "use heartbeat = \"5s\", with the quotes"),
        ("[tuning]\nheartbeat = true", "use a value such as"),
        ("[tuning]\nmemory-mib = '1.5MB'", "use a whole number of MiB"),
        ("peers = 1", "use peers = "),
        ("node-id\u{a0}= 1", "U+00A0"),
    ] {
        let refusal = parse_file(text, "config file").unwrap_err().to_string();
        assert!(refusal.contains(told), "{text}: {refusal}");
    }
}

#[test]
fn sizes_words_and_truths_are_taken_as_people_write_them() {
    for size in ["2048", "2_048", "'2048'", "'2GiB'", "'2 gb'", "2048.0", "'2048 MiB'"] {
        let text = format!("{LEAST}[tuning]\nmemory-mib = {size}");
        assert_eq!(loaded(text.as_bytes()).unwrap().frontend.memory_max, Some(2 << 30), "{size}");
    }
    for truth in ["true", "'TRUE'", "'yes'", "'on'", "1"] {
        let text = format!("{LEAST}bootstrap = {truth}\nlog-format = 'JSON '\n[redis]\nset-without-ttl = 'Allow'");
        let settings = loaded(text.as_bytes()).unwrap();
        assert!(settings.node.bootstrap && settings.log_format == LogFormat::Json, "{truth}");
        assert_eq!(settings.frontend.redis.set_without_ttl, SetWithoutTtl::Allow);
    }
}

#[test]
fn what_will_not_do_as_meant_is_remarked_on() {
    let secret = |text: &str| {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        std::fs::write(&path, text).unwrap();
        (folder, path)
    };
    let (_lines, lines) = secret("one\ntwo\n");
    let (_variable, variable) = secret("REDIS_PASSWORD=one\n");
    for (table, told) in [
        (format!("[[redis.passwords]]\npassword-file = '{}'", lines.display()), "has 2 lines"),
        (format!("[[redis.passwords]]\npassword-file = '{}'", variable.display()), "begins with REDIS_PASSWORD="),
        ("[[redis.passwords]]\npassword = \"a\\tb\"".to_owned(), "use single quotes"),
        ("[[redis.passwords]]\npassword = 'a'\nuser = ' ann '".to_owned(), "redis.passwords[0].user: "),
        ("[redis]\nset-without-ttl = 'cap'\nset-without-ttl-cap = '48h'".to_owned(), "clamped to 1day"),
        ("[[dapr.stores]]\nname = 'a'\nkey-prefix = 'app-id'".to_owned(), "did you mean \"appid\"?"),
    ] {
        let remarks = loaded(format!("{LEAST}{table}").as_bytes()).unwrap().remarks;
        assert!(remarks.iter().any(|remark| remark.contains(told)), "{table}: {remarks:?}");
    }
    let two = "node-id = 1\ndata-dir = '/data'\npeer-listen = '10.0.0.1:1'\npeers = '1=10.0.0.1:1,2=0.0.0.0:1'";
    assert!(loaded(two.as_bytes()).unwrap().remarks[0].contains("other nodes cannot reach node 2"));
}

#[test]
fn listeners_have_a_port_each_and_a_host() {
    let refusal = |lines: &str| loaded(format!("{LEAST}{lines}").as_bytes()).unwrap_err();
    assert!(refusal("listen = '0.0.0.0:7402'").starts_with("http-listen: port 7402 is already used by listen"));
    for address in ["*:7500", ":7500", "7500"] {
        let refusal = refusal(&format!("listen = '{address}'"));
        assert!(refusal.contains("use 127.0.0.1:7500, or 0.0.0.0:7500"), "{refusal}");
    }
}

#[test]
fn an_error_tells_where_the_setting_was_made() {
    let refusal = loaded(format!("{LEAST}[tuning]\nheartbeat = '0s'\n").as_bytes()).unwrap_err();
    assert!(refusal.contains("(line 5 of the config file /"), "{refusal}");
    let refusal = loaded(b"# nothing yet\n").unwrap_err();
    assert!(refusal.contains("is empty)"), "{refusal}");
    let refusal = loaded(format!("{LEAST}\nlisten = '7400'\n").as_bytes()).unwrap_err();
    assert!(refusal.starts_with("listen: ") && refusal.contains("(line 5 of the config file /"), "{refusal}");
    let refusal = loaded(b"node-id = 1\ndata-dir = '~/lh'\npeers = '1=10.0.0.1:7401'\n").unwrap_err();
    assert!(refusal.starts_with("data-dir: ") && refusal.contains("(line 2 of "), "{refusal}");
}

#[test]
fn names_of_the_file_lose_their_blanks_and_keep_their_quotes() {
    let text = "[redis]\nnamespace = 'prod '\n[[dapr.stores]]\nname = 'a'\nnamespace = \"'prod'\"\n";
    let settings = Settings::merge(flags(&ENOUGH), file(text).unwrap()).unwrap();
    assert_eq!(settings.frontend.redis.namespace, "prod");
    assert_eq!(settings.frontend.dapr.stores[0].namespace, "'prod'");
    assert_eq!(settings.remarks.len(), 2, "{:?}", settings.remarks);
}

#[test]
fn a_password_is_what_its_file_means() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    let text = format!("[[redis.passwords]]\npassword-file = '{}'\n", secret.path().display());
    let passwords = |written: &str| {
        std::fs::write(secret.path(), written).unwrap();
        let settings = Settings::merge(flags(&ENOUGH), file(&format!("[redis]\n{text}")).unwrap()).unwrap();
        settings.frontend.redis.passwords.into_iter().map(|password| password.password).collect::<Vec<_>>()
    };
    for written in ["sesame", "sesame\n", "sesame\r\n", "sesame\n\n"] {
        assert_eq!(passwords(written), ["sesame"], "{written:?}");
    }
    // Clients that read the same file send the text as it is written.
    for written in ["sesame ", "\u{feff}sesame", "\"sesame\"", "\tsesame"] {
        assert_eq!(passwords(written), [written, "sesame"]);
    }
}

/// Otherwise a client that sends the password without quotes would get the namespace of the first entry.
#[test]
fn passwords_that_differ_in_quotes_alone_count_as_they_are_written() {
    let passwords = |second: &str| {
        let text = format!(
            "[[redis.passwords]]\npassword = '\"s\"'\nnamespace = 'orders'\n[[redis.passwords]]\npassword = \"'s'\"\nnamespace = '{second}'"
        );
        let settings = Settings::merge(flags(&ENOUGH), file(&text).unwrap()).unwrap();
        settings.frontend.redis.passwords.into_iter().map(|password| password.password).collect::<Vec<_>>()
    };
    assert_eq!(passwords("billing"), ["\"s\"", "'s'"]);
    assert_eq!(passwords("orders"), ["\"s\"", "'s'", "s"]);
}

#[test]
fn the_name_of_a_pod_is_taken_from_every_source() {
    let machine = node_id::machine();
    let expected = NodeId::Hostname.number(&machine);
    let rest = "data-dir = '/data'\npeers = '1=127.0.0.1:1,2=127.0.0.1:2'\n";
    let by_file = Settings::merge(flags(&[]), file(&format!("node-id = 'hostname'\n{rest}")).unwrap());
    let by_flag = Settings::merge(flags(&["--node-id", "hostname"]), file(rest).unwrap());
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
fn a_restore_is_checked_before_anything_starts() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("backup").to_string_lossy().into_owned();
    let mut line = ENOUGH.to_vec();
    line.extend(["--restore", &path]);
    let told = |text: &str| {
        std::fs::write(&path, text).unwrap();
        refused(&line)
    };
    for (text, why) in [
        ("", "is empty"),
        ("[limits]", "not a Leasehold backup"),
        ("# Backup of a Leasehold cluster\n", "this backup is truncated"),
    ] {
        let refusal = told(text);
        assert!(refusal.starts_with("restore: ") && refusal.contains(why), "{refusal}");
    }
    let quiet = refused(&[&ENOUGH[..], &["--quiet", "1h"]].concat());
    assert!(quiet.starts_with("grace-period: ") && quiet.contains("bootstrap"), "{quiet}");
    let anew = |more: &[&str]| {
        let line = [&ENOUGH[..], &["--bootstrap"], more].concat();
        Settings::merge(flags(&line), File::default()).unwrap().node.anew.map(|anew| anew.quiet)
    };
    assert_eq!(anew(&[]), None);
    assert_eq!(anew(&["--quiet", "1h"]), Some(Some(Duration::from_secs(3_600))));
    assert_eq!(anew(&["--grace-period", "1h"]), Some(Some(Duration::from_secs(3_600))));
    assert_eq!(anew(&["--holders-stopped"]), Some(Some(Duration::ZERO)));
}

#[test]
fn plaintext_is_allowed_or_denied_in_both_spellings() {
    use encryption::Unencrypted::{Refused, Taken};
    for (word, meaning) in [("allow", Taken), ("taken", Taken), ("deny", Refused), ("Refused", Refused)] {
        assert_eq!(flags(&["--plaintext", word]).encryption.plaintext, Some(meaning), "{word}");
        assert_eq!(file(&format!("plaintext = '{word}'")).unwrap().plaintext, Some(meaning), "{word}");
    }
}

#[test]
fn origins_are_those_that_browsers_send() {
    let line = |origins: &str| [&ENOUGH[..], &["--http-origins", origins]].concat().join("\n");
    let settings = |origins: &str| {
        let line = line(origins);
        Settings::merge(flags(&line.lines().collect::<Vec<_>>()), File::default())
    };
    let origins = settings("https://a.example/, http://10.0.0.1:8080").unwrap().frontend.http_origins;
    assert_eq!(origins, ["https://a.example", "http://10.0.0.1:8080"]);
    for wrong in ["a.example", "*", "https://*", "https://a.example/page"] {
        let refusal = settings(wrong).unwrap_err().to_string();
        assert!(refusal.starts_with("http-origins:") && refusal.contains("https://locks.example.org"), "{refusal}");
    }
}

#[test]
fn the_password_of_the_console_is_set_anywhere_and_shown_nowhere() {
    let merged = |more: &[&str], text: &str| Settings::merge(flags(&[&ENOUGH[..], more].concat()), file(text).unwrap());
    let password =
        |more: &[&str], text: &str| merged(more, text).unwrap().frontend.console_password.unwrap().as_written;
    let text = "console-password = 'open-sesame'";
    assert_eq!(password(&[], text), "open-sesame");
    assert_eq!(password(&["--console-password", "flag"], text), "flag");
    let shown = format!("{:?} {:?}", file(text), merged(&[], text).unwrap());
    assert!(!shown.contains("sesame"), "{shown}");
    for wrong in ["''", "'open sesame'", "'sésame'"] {
        let refusal = merged(&[], &format!("console-password = {wrong}")).unwrap_err().to_string();
        assert!(refusal.starts_with("console-password: must be one or more") && !refusal.contains("same"), "{refusal}");
    }
    let slip = parse_file("console-password = open-sesame", "config file").unwrap_err().to_string();
    assert!(slip.contains("line 1") && !slip.contains("sesame"), "{slip}");
}

#[test]
fn the_password_of_the_console_is_read_from_a_file() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "from-file\n").unwrap();
    let path = secret.path().to_str().unwrap();
    let password = |more: &[&str], text: &str| {
        let merged = Settings::merge(flags(&[&ENOUGH[..], more].concat()), file(text).unwrap());
        merged.map_or_else(|error| error.to_string(), |settings| settings.frontend.console_password.unwrap().as_written)
    };
    assert_eq!(password(&[], &format!("console-password-file = '{path}'")), "from-file");
    assert_eq!(password(&["--console-password-file", path], "console-password = 'other'"), "from-file");
    assert!(password(&["--console-password-file", path, "--console-password", "flag"], "").contains("conflicts"));
    assert!(password(&["--console-password-file", "/no/such/file"], "").contains("/no/such/file"));
}
