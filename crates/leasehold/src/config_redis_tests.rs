//! Tests for the settings of the Redis listener.

use super::*;

#[test]
fn redis_listener_is_disabled_until_address_is_set() {
    let settings = |line: &[&str], text: &str| Settings::merge(parse_flags(line), parse_toml(text).unwrap());
    assert_eq!(settings(&MINIMAL_FLAGS, "").unwrap().redis_listen, None);
    let listen = "insecure = true\n[redis]\nlisten = '1.1.1.1:7403'";
    assert_eq!(settings(&MINIMAL_FLAGS, listen).unwrap().redis_listen.as_deref(), Some("1.1.1.1:7403"));
    let mut line = MINIMAL_FLAGS.to_vec();
    line.extend(["--redis-listen", "2.2.2.2:9"]);
    assert_eq!(settings(&line, listen).unwrap().redis_listen.as_deref(), Some("2.2.2.2:9"), "flags win");
    line.extend(["--listen", "2.2.2.2:8"]);
    line[7] = "7403";
    assert!(settings(&line, "").unwrap_err().to_string().starts_with("redis-listen:"));
}

#[test]
fn sentinel_port_requires_redis_port_and_its_own_address() {
    let settings = |flags: &[&str], text: &str| {
        Settings::merge(parse_flags(&[&MINIMAL_FLAGS, flags].concat()), parse_toml(text).unwrap())
    };
    let text = "[redis]\nlisten = '127.0.0.1:1'\nsentinel-listen = '127.0.0.1:2'\nsentinel-advertise = 'a:3'";
    let addresses = |flags| {
        let settings = settings(flags, text).unwrap();
        [settings.sentinel_listen.unwrap(), settings.frontend.redis.sentinel_advertise_address.unwrap()]
    };
    assert_eq!(addresses(&[]), ["127.0.0.1:2", "a:3"]);
    assert_eq!(
        addresses(&["--redis-sentinel-listen=127.0.0.1:4", "--redis-sentinel-advertise=b:5"]),
        ["127.0.0.1:4", "b:5"]
    );
    for text in ["", text] {
        let message = settings(&["--redis-sentinel-listen=127.0.0.1:1"], text).unwrap_err().to_string();
        assert!(message.contains("redis-sentinel-listen") && message.contains("redis-listen"), "{message}");
    }
}

#[test]
fn redis_advertise_is_read_from_flag_or_file() {
    let advertise = |line: &[&str], text: &str| {
        Settings::merge(parse_flags(line), parse_toml(text).unwrap())
            .map(|settings| settings.frontend.redis.advertise_address)
    };
    assert_eq!(advertise(&MINIMAL_FLAGS, "").unwrap(), None);
    let text = "[redis]\nadvertise = 'locks-1:17403'";
    assert_eq!(advertise(&MINIMAL_FLAGS, text).unwrap().as_deref(), Some("locks-1:17403"));
    let mut line = MINIMAL_FLAGS.to_vec();
    line.extend(["--redis-advertise", "locks-2:27403"]);
    assert_eq!(advertise(&line, text).unwrap().as_deref(), Some("locks-2:27403"), "flags win");
    let message = advertise(&MINIMAL_FLAGS, "[redis]\nadvertise = 'locks-1'").unwrap_err().to_string();
    assert!(message.starts_with("redis-advertise:"), "{message}");
}

#[test]
fn redis_table_resolves_policies_limits_and_passwords() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "from the file\n").unwrap();
    let text = format!(
        "[redis]\nnamespace = 'all'\nset-without-ttl = 'cap'\nset-without-ttl-cap = '1h'\ndel-without-owner-check = 'allow'\n\
         connections-max = 7\n[[redis.passwords]]\npassword = 'one'\nuser = 'ann'\nnamespace = 'team'\n\
         [[redis.passwords]]\npassword-file = '{}'\n",
        secret.display()
    );
    let redis = Settings::merge(parse_flags(&MINIMAL_FLAGS), parse_toml(&text).unwrap()).unwrap().frontend.redis;
    assert_eq!((redis.namespace.as_str(), redis.connections_max), ("all", Some(7)));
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
fn invalid_redis_setting_error_names_field_and_hides_password() {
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
        let settings = Settings::merge(parse_flags(&MINIMAL_FLAGS), parse_toml(&format!("[redis]\n{text}")).unwrap());
        let message = settings.unwrap_err().to_string();
        assert!(message.starts_with(field), "{text}: {message}");
    }
    assert!(parse_toml("[redis]\nlisen = 'x'").unwrap_err().contains("lisen"));
    assert!(parse_toml("[redis]\nset-without-ttl = 'maybe'").unwrap_err().contains("maybe"));
    let shown = format!("{:?}", parse_toml("[[redis.passwords]]\npassword = 'sesame'").unwrap());
    assert!(!shown.contains("sesame"), "{shown}");
}
