//! Takes over the locks after `leasehold lock` has been killed, for example by `kill -9` or the OOM killer. Otherwise
//! they would stay held until the lease expires, whether the job ends long before that or cannot be killed at all.

use std::convert::Infallible;
use std::sync::OnceLock;
use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Error, Token};
use leasehold_command_connection::settings::ConnectionSettings;
use leasehold_command_io::output::print_notice;
use leasehold_command_io::signals::exit_code;
use rustix::process::Signal;

const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// The reaper's connection to the cluster, which is opened only after the wrapper has died.
pub(super) struct Takeover {
    /// `Ok(None)` if the command runs under no lock, and an error if the wrapper died while sending the settings.
    settings: serde_json::Result<Option<ConnectionSettings>>,
    client: OnceLock<Client>,
}

impl Takeover {
    /// `settings` is a serialized `Option` of [`ConnectionSettings`].
    pub(super) fn new(settings: &[u8]) -> Self {
        Self { settings: serde_json::from_slice(settings), client: OnceLock::new() }
    }

    /// Renews the session in the command's environment until the future is dropped.
    pub(super) async fn keep_renewing(&self) -> Infallible {
        let (Ok(Some(settings)), Ok(session)) = (&self.settings, variable("LEASEHOLD_LEASE").parse()) else {
            std::future::pending().await
        };
        let attach = async || self.client(settings).await?.attach_session(session).await;
        let _session = loop {
            match attach().await {
                Err(Error::Unavailable { .. }) => tokio::time::sleep(RECONNECT_DELAY).await,
                attached => break attached,
            }
        };
        std::future::pending().await
    }

    /// Releases the locks listed in the command's environment. Call this only after the command and all its
    /// descendants have exited.
    pub(super) async fn release_locks(&self) {
        let released = match &self.settings {
            Ok(None) => Ok(()),
            Ok(Some(settings)) => self.release(settings).await.map_err(|error| error.to_string()),
            Err(_) => Err("did not receive the connection settings".to_owned()),
        };
        if let Err(reason) = released {
            print_notice(&format!(
                "leasehold: was killed and cannot release its locks, which stay held until the lease ends: {reason}"
            ));
        }
    }

    async fn release(&self, settings: &ConnectionSettings) -> Result<(), Error> {
        let client = self.client(settings).await?;
        // A lock whose grant has already ended is reported in the response, not as an error.
        let locks = parse_held_locks(&variable("LEASEHOLD_TOKENS"));
        client.release_with_exit_status(&locks, exit_code(Signal::KILL).into()).await.map(drop)
    }

    async fn client(&self, settings: &ConnectionSettings) -> Result<&Client, Error> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let options = ClientOptions { namespace: variable("LEASEHOLD_NAMESPACE"), ..settings.client_options() };
        let client = Client::connect(options).await?;
        Ok(self.client.get_or_init(|| client))
    }
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// Parses `LEASEHOLD_TOKENS`, which has one "TOKEN NAME" line per lock.
fn parse_held_locks(tokens: &str) -> Vec<(String, Token)> {
    let lock = |line: &str| {
        let (token, name) = line.split_once(' ')?;
        Some((name.to_owned(), Token(token.parse().ok()?)))
    };
    tokens.lines().filter_map(lock).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_variable_parses_into_names_and_tokens() {
        assert_eq!(parse_held_locks("7 a b\n8 c"), [("a b".to_owned(), Token(7)), ("c".to_owned(), Token(8))]);
        assert!(parse_held_locks("").is_empty());
    }
}
