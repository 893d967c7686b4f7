//! Releases the locks if `leasehold lock` was killed (`kill -9`, or the kernel was out of memory). Without this they
//! would stay held until the lease ends, although the command is gone.

use leasehold_cli::connection::ConnectionSettings;
use leasehold_cli::output::note;
use leasehold_client::{Client, ClientOptions, Error, Token};

/// Releases the locks that the command's environment names. Call it only after the command and all its descendants have
/// ended. `connection` is a serialized [`ConnectionSettings`].
pub(super) async fn release_locks(connection: &[u8]) {
    let released = match serde_json::from_slice::<ConnectionSettings>(connection) {
        Ok(connection) => release(connection.options()).await.map_err(|error| error.to_string()),
        Err(_) => Err("did not receive the connection settings".to_owned()),
    };
    if let Err(why) = released {
        note(&format!(
            "leasehold: was killed and cannot release its locks, which stay held until the lease ends: {why}"
        ));
    }
}

async fn release(options: ClientOptions) -> Result<(), Error> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let client = Client::connect(ClientOptions { namespace: variable("LEASEHOLD_NAMESPACE"), ..options }).await?;
    // A lock whose grant has already ended is reported in the response, not as an error.
    client.release_all(&held(&variable("LEASEHOLD_TOKENS")), false).await.map(drop)
}

/// A line "TOKEN NAME" for each lock.
fn held(told: &str) -> Vec<(String, Token)> {
    let lock = |line: &str| {
        let (token, name) = line.split_once(' ')?;
        Some((name.to_owned(), Token(token.parse().ok()?)))
    };
    told.lines().filter_map(lock).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_command_is_told_says_what_to_release() {
        assert_eq!(held("7 a b\n8 c"), [("a b".to_owned(), Token(7)), ("c".to_owned(), Token(8))]);
        assert!(held("").is_empty());
    }
}
