//! Finds the clients that write locks on a Redis. Only `MONITOR` shows which keys a client uses.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use leasehold_redis_semantics::Decoder;

use super::redis_side::{READ_SCRIPT, is_lock_key};
use super::selection::Selection;
use super::server::{Connection, Frame, Server, command};

/// These commands change the lock that is their first argument.
const WRITE_COMMANDS: &str = "set setnx setex psetex getset delex delifeq expire pexpire expireat pexpireat hincrby";

/// The address of each client, and a lock that it has written.
pub(super) type Writers = BTreeMap<String, Bytes>;

pub(super) struct Monitor {
    redis: Connection,
    selection: Selection,
    duration_min: Duration,
    writers: Writers,
}

impl Monitor {
    /// Returns `None` if Redis rejects `MONITOR`.
    pub(super) async fn start(
        server: &Server,
        selection: &Selection,
        duration_min: Duration,
    ) -> Result<Option<Self>, Failure> {
        let mut redis = server.connect().await?;
        match redis.call(command(&["MONITOR"])).await {
            Ok(_) => Ok(Some(Self { redis, selection: selection.clone(), duration_min, writers: Writers::new() })),
            Err(Failure { exit: Exit::Rejected, message, .. }) => {
                print_notice(&format!("warning: cannot check that every lock client has the lock user: {message}"));
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Watches until `work` is done, and at least for the minimum duration.
    pub(super) async fn during<T>(
        monitor: Option<Self>,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(T, Writers), Failure> {
        let Some(mut monitor) = monitor else { return Ok((work.await?, Writers::new())) };
        let minimum = tokio::time::sleep(monitor.duration_min);
        let mut work = pin!(async {
            let result = work.await?;
            minimum.await;
            Ok::<_, Failure>(result)
        });
        // Redis keeps every line in memory until it is read.
        let result = loop {
            tokio::select! {
                biased;
                result = &mut work => break result?,
                () = monitor.redis.wait_for_input() => drop(monitor.read_line().await?),
            }
            tokio::task::consume_budget().await;
        };
        monitor.redis.send(&[command(&["QUIT"])]).await?;
        while monitor.read_line().await? {}
        Ok((result, monitor.writers))
    }

    /// Returns false for the reply to `QUIT`.
    async fn read_line(&mut self) -> Result<bool, Failure> {
        let Frame::SimpleString(line) = self.redis.read_reply().await? else { return Err(self.redis.invalid_reply()) };
        self.writers.extend(parse_write(&line, self.redis.server.url.database, &self.selection));
        Ok(line != "OK")
    }
}

/// A line looks like `1700000000.5 [0 10.0.0.7:5000] "SET" "lock:a" "me"`.
fn parse_write(line: &[u8], database: u32, selection: &Selection) -> Option<(String, Bytes)> {
    let (source, words) = std::str::from_utf8(line).ok()?.split_once(" [")?.1.split_once("] ")?;
    // The commands of a script have no address, but its `EVAL` has.
    let (_, address) =
        source.split_once(' ').filter(|(number, address)| number.parse() == Ok(database) && *address != "lua")?;
    // The words are quoted as in an inline command.
    let argv = Decoder::default().next(&mut BytesMut::from(&*format!("{words}\r\n"))).ok()??.argv;
    let keys = match (String::from_utf8_lossy(&argv[0]).to_ascii_lowercase().as_str(), &argv[1..]) {
        ("eval" | "evalsha" | "fcall", [script, count, rest @ ..]) if script != READ_SCRIPT => {
            rest.get(..std::str::from_utf8(count).ok()?.parse().ok()?)?
        }
        ("del" | "unlink", keys) => keys,
        ("mset" | "msetnx", pairs) => &pairs.iter().step_by(2).cloned().collect::<Vec<_>>(),
        (name, arguments) if WRITE_COMMANDS.split(' ').any(|it| it == name) => arguments.get(..1)?,
        _ => return None,
    };
    Some((address.to_owned(), keys.iter().find(|key| is_lock_key(key, selection))?.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_to_a_lock_in_the_database_counts() {
        let selection = Selection { patterns: vec!["lock:*".to_owned()], ..Selection::default() };
        let parse = |line: &str| parse_write(format!("1.5 {line}").as_bytes(), 0, &selection);
        assert_eq!(parse(r#"[0 a:1] "SET" "lock:\xc3\xa9 \"" "me""#), Some(("a:1".into(), "lock:é \"".into())));
        assert_eq!(parse(r#"[0 [::1]:1] "evalsha" "f" "2" "a" "lock:a""#), Some(("[::1]:1".into(), "lock:a".into())));
        for line in [r#"[0 a:1] "DEL" "a" "lock:a""#, r#"[0 a:1] "MSET" "a" "me" "lock:a" "me""#] {
            assert_eq!(parse(line), Some(("a:1".into(), "lock:a".into())), "{line}");
        }
        for line in [
            r#"[0 a:1] "MSET" "a" "lock:a""#,
            r#"[1 a:1] "SET" "lock:a" "me""#,
            r#"[0 lua] "SET" "lock:a" "me""#,
            r#"[0 a:1] "GET" "lock:a""#,
            r#"[0 a:1] "SET" "cache:a" "lock:a""#,
            r#"[0 a:1] "EVAL" "f" "1" "a" "lock:a""#,
            r#"[0 a:1] "EVAL" "f" "9" "lock:a""#,
        ] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
