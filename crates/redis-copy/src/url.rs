//! Redis URLs.
//!
//! A password may contain an unescaped `/`, `?` or `@`, so the credentials end at the last `@`. Otherwise the start of
//! a password could be parsed as the port, and the command would connect to the wrong host.

use leasehold_platform::settings;
use percent_encoding::percent_decode_str;

const HOST_DEFAULT: &str = "127.0.0.1";
const PORT_DEFAULT: u16 = 6379;

/// `redis[s]://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE]`. It has no `Debug`, because it contains a password.
#[derive(Clone)]
pub(super) struct RedisUrl {
    pub(super) is_tls: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    /// `HOST:PORT`.
    pub(super) address: String,
    pub(super) database: u32,
}

impl RedisUrl {
    /// The scheme is optional. An error quotes no part of the text, which may contain a password.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let text = settings::trim_quotes_and_whitespace(text);
        let (scheme, rest) = text.split_once("://").unwrap_or(("redis", text));
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err("the URL must start with redis:// or rediss://"),
        };
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let decode = |text: &str| (!text.is_empty()).then(|| percent_decode_str(text).decode_utf8_lossy().into_owned());
        let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
        // redis-cli ignores all options. These would lead a library to another place than this command.
        let is_significant =
            |name: &str| ["db", "database", "password"].contains(&name) || (!is_tls && ["ssl", "tls"].contains(&name));
        if options.to_ascii_lowercase().split('&').filter_map(|option| option.split('=').next()).any(is_significant) {
            return Err(
                "put the password, the database and TLS into the URL itself, as in rediss://USER:PASSWORD@HOST:6379/0",
            );
        }
        let (address, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()),
            None => (address, Some(PORT_DEFAULT)),
        };
        let database = if database.is_empty() { Some(0) } else { database.parse().ok() };
        let host = if host.is_empty() && !text.is_empty() { HOST_DEFAULT } else { host };
        // Errors quote the address, so an option such as `,password=` must not become part of it.
        let is_invalid_host = host.is_empty() || host.contains([',', ';', '=', ' ']);
        let (Some(port), Some(database), false) = (port, database, is_invalid_host) else {
            return Err("expected a URL such as redis://USER@HOST:6379/0");
        };
        Ok(Self { is_tls, user: decode(user), password: decode(password), address: format!("{host}:{port}"), database })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed_in_their_common_forms() {
        let parse = |text| {
            let RedisUrl { is_tls, user, password, address, database } = RedisUrl::parse(text)?;
            Ok(format!("{is_tls} {} {} {address} {database}", user.unwrap_or_default(), password.unwrap_or_default()))
        };
        for (text, expected) in [
            ("cache", "false   cache:6379 0"),
            (" 'REDISS://ann:p%40ss/w@rd@[::1]:7/3' ", "true ann p@ss/w@rd [::1]:7 3"),
            ("valkeys://:p?@cache:7/1?ssl_cert_reqs=none&ssl=true", "true  p? cache:7 1"),
            ("redis:///2", "false   127.0.0.1:6379 2"),
            ("redis://:secret@[::1]/", "false  secret [::1]:6379 0"),
        ] {
            assert_eq!(parse(text), Ok::<_, &str>(expected.to_owned()));
        }
        for text in [
            "",
            "http://cache",
            "redis://ann:secret",
            "cache/one",
            "cache:6379/0?ssl=true",
            "cache:70000",
            "cache?db=2",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        for text in ["redis://cache?password=secret", "cache,password=secret"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
