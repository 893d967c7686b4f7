//! A minimal Redis client, for both a real Redis and the Redis port of a node.
//!
//! Every connection, including the one for `MONITOR`, must check certificates as `--redis-tls-verify` specifies. With
//! `ca`, that includes trusting a server's own certificate as the CA.

use std::fmt::Display;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::try_join_all;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{format_duration, sanitize};
use leasehold_platform::net::{ByteStream, Dialer, is_certificate_rejected};
use leasehold_redis_semantics::{Protocol, Reply};
use redis_protocol::resp2::decode::decode_bytes_mut;
pub(super) use redis_protocol::resp2::types::BytesFrame as Frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::url::RedisUrl;
use super::with_advice;

/// A node runs only 64 commands of a connection at a time, so a large copy needs several.
const CONNECTIONS_MAX: usize = 8;
/// Commands that are sent before their replies are read. The replies must fit into the socket buffers.
const BATCH_SIZE: usize = 1_024;
/// Fewer commands are not worth another connection.
const SHARE_MIN: usize = 256;
const READ_BYTES: usize = 256 << 10;

pub(super) type Command = Vec<Bytes>;

pub(super) fn command(words: &[&str]) -> Command {
    words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

pub(super) fn eval(script: &str, keys: &[Bytes], args: &[Bytes]) -> Command {
    [&command(&["EVAL", script, &keys.len().to_string()])[..], keys, args].concat()
}

#[derive(Clone)]
pub(super) struct Server {
    /// The flag that specifies this server, for error messages.
    pub(super) flag: &'static str,
    pub(super) url: RedisUrl,
    /// The password file's text with the quotes and spaces around it, which may belong to the password.
    pub(super) verbatim_password: Option<String>,
    pub(super) dialer: Dialer,
    pub(super) timeout: Duration,
    /// For `CLIENT SETNAME`.
    pub(super) client_name: Option<String>,
}

impl Server {
    /// Connects, authenticates and selects the database.
    pub(super) async fn connect(&self) -> Result<Connection, Failure> {
        let RedisUrl { user, password, address, database, .. } = &self.url;
        let stream = self.with_timeout(self.dialer.dial(address)).await?;
        let mut connection = Connection { server: self.clone(), stream, input: BytesMut::new() };
        if let Some(password) = password {
            let auth =
                |password| command(&Vec::from_iter(["AUTH"].into_iter().chain(user.as_deref()).chain([password])));
            let mut result = connection.call(auth(password)).await;
            if let (Err(Failure { exit: Exit::Rejected, .. }), Some(verbatim)) = (&result, &self.verbatim_password) {
                result = connection.call(auth(verbatim)).await;
            }
            result.map_err(|failure| match failure.exit {
                Exit::Rejected => {
                    let flag = self.flag;
                    with_advice(failure, format!("check the user in {flag}, and the password in {flag}-password-file"))
                }
                _ => failure,
            })?;
        }
        if *database != 0 {
            connection.call(command(&["SELECT", &database.to_string()])).await?;
        }
        if let Some(name) = &self.client_name {
            connection.set_name(name).await?;
        }
        Ok(connection)
    }

    /// Runs independent commands concurrently, and returns their replies in order.
    pub(super) async fn run_all(&self, commands: &[Command]) -> Result<Vec<Frame>, Failure> {
        let shares = commands.chunks(commands.len().div_ceil(CONNECTIONS_MAX).max(SHARE_MIN));
        let runs = shares.map(|share| async move { self.connect().await?.pipeline(share).await });
        Ok(try_join_all(runs).await?.concat())
    }

    pub(super) fn failure(&self, exit: Exit, problem: impl Display) -> Failure {
        Failure::new(exit, sanitize(&format!("{} {}: {problem}", self.flag, self.url.address)))
    }

    async fn with_timeout<T>(&self, operation: impl Future<Output = std::io::Result<T>>) -> Result<T, Failure> {
        let problem = match tokio::time::timeout(self.timeout, operation).await {
            Ok(Ok(value)) => return Ok(value),
            // Its message already has the remedy.
            Ok(Err(error)) if is_certificate_rejected(&error) => return Err(self.failure(Exit::Unavailable, error)),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {}", format_duration(self.timeout)),
        };
        let advice = match self.flag {
            "--redis" if self.url.is_tls => ": check the port, that it uses TLS, and whether it needs --redis-tls-cert",
            _ => ": check the port, that it is running, and whether it uses TLS",
        };
        Err(self.failure(Exit::Unavailable, format!("{problem}{advice}")))
    }
}

/// A server's error reply to a command.
pub(super) struct ErrorReply {
    /// The first word of the reply, such as `ERR` or `NOAUTH`.
    pub(super) code: String,
    pub(super) failure: Failure,
}

pub(super) struct Connection {
    pub(super) server: Server,
    stream: Box<dyn ByteStream>,
    input: BytesMut,
}

impl Connection {
    pub(super) async fn call(&mut self, command: Command) -> Result<Frame, Failure> {
        Ok(self.pipeline(&[command]).await?.remove(0))
    }

    /// Like [`Self::call`], for a caller that needs the code of an error reply.
    pub(super) async fn try_call(&mut self, command: Command) -> Result<Result<Frame, ErrorReply>, Failure> {
        self.send(std::slice::from_ref(&command)).await?;
        let reply = self.read_reply().await?;
        Ok(self.check_reply(&command, reply))
    }

    /// Names this connection, and those that are later opened from its `server`.
    pub(super) async fn set_name(&mut self, name: &str) -> Result<(), Failure> {
        self.call(command(&["CLIENT", "SETNAME", name])).await?;
        self.server.client_name = Some(name.to_owned());
        Ok(())
    }

    /// Runs a command that returns a string.
    pub(super) async fn text(&mut self, words: &[&str]) -> Result<String, Failure> {
        match self.call(command(words)).await? {
            Frame::BulkString(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            _ => Err(self.invalid_reply()),
        }
    }

    /// Fails at the first error reply, with [`Exit::Rejected`]. Every other failure is [`Exit::Unavailable`].
    pub(super) async fn pipeline(&mut self, commands: &[Command]) -> Result<Vec<Frame>, Failure> {
        let mut replies = Vec::with_capacity(commands.len());
        for batch in commands.chunks(BATCH_SIZE) {
            self.send(batch).await?;
            for command in batch {
                let reply = self.read_reply().await?;
                replies.push(self.check_reply(command, reply).map_err(|error| error.failure)?);
            }
        }
        Ok(replies)
    }

    fn check_reply(&self, command: &[Bytes], reply: Frame) -> Result<Frame, ErrorReply> {
        let error = match reply {
            Frame::Error(error) => error,
            reply => return Ok(reply),
        };
        let code = error.split(' ').next().unwrap_or_default().to_owned();
        let problem = format!("{} failed: {error}", command[0].escape_ascii());
        Err(ErrorReply { code, failure: self.server.failure(Exit::Rejected, problem) })
    }

    /// Sends commands without reading their replies.
    pub(super) async fn send(&mut self, commands: &[Command]) -> Result<(), Failure> {
        let mut output = BytesMut::new();
        for command in commands {
            // A request is encoded like an array reply.
            Reply::Array(command.iter().cloned().map(Reply::Bulk).collect()).encode(Protocol::Resp2, &mut output);
        }
        self.server.with_timeout(self.stream.write_all(&output)).await?;
        self.server.with_timeout(self.stream.flush()).await
    }

    /// Waits without a timeout until a frame begins, or the connection ends. Cancel safe, as is [`Self::read_reply`].
    pub(super) async fn wait_for_input(&mut self) {
        if self.input.is_empty() {
            // `read_reply` reports a failure.
            let _read = self.stream.read_buf(&mut self.input).await;
        }
    }

    pub(super) async fn read_reply(&mut self) -> Result<Frame, Failure> {
        loop {
            if !self.input.is_empty()
                && let Some((frame, ..)) = decode_bytes_mut(&mut self.input).map_err(|_| self.invalid_reply())?
            {
                return Ok(frame);
            }
            // An incomplete reply is decoded again from its start, so small reads would take quadratic time.
            self.input.reserve(READ_BYTES);
            let read = async {
                match self.stream.read_buf(&mut self.input).await? {
                    0 => Err(std::io::Error::other("the connection was closed")),
                    _ => Ok(()),
                }
            };
            self.server.with_timeout(read).await?;
        }
    }

    pub(super) fn invalid_reply(&self) -> Failure {
        self.server.failure(Exit::Unavailable, "unexpected reply: check that this is a Redis port (7403 on a node)")
    }
}
