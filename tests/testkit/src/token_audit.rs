//! Checks that successively issued fencing tokens increase, whatever happens to the cluster in between.

use std::time::Duration;

use leasehold_client::{Acquisition, Client, ClientOptions, Token, Wait};

/// Tracks the fencing tokens of one client's successive grants.
#[derive(Debug, Default)]
pub struct TokenAudit {
    pub grant_count: u64,
    last_token: Option<Token>,
}

impl TokenAudit {
    /// Records the next token. Returns a violation if it is not greater than the previous one.
    pub fn record(&mut self, token: Token) -> Option<String> {
        self.grant_count += 1;
        let last = self.last_token.replace(token)?;
        (last >= token).then(|| format!("C2: token {token} was given out after {last}"))
    }
}

/// Acquires a lock for an hour. Uses a fresh client, so that no client state depends on data that the nodes may have
/// lost.
pub async fn acquire_token(options: &ClientOptions, name: &str) -> Option<Token> {
    let client = Client::connect(options.clone()).await.ok()?;
    let acquisition = client.raw([name]).ttl(Duration::from_secs(3_600)).run(Wait::Try).await;
    client.close();
    match acquisition {
        Ok(Acquisition::Acquired(acquired)) => Some(acquired.token),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_or_lower_token_is_a_violation() {
        let mut audit = TokenAudit::default();
        let violations: Vec<bool> = [5, 6, 6, 3, 4].map(|token| audit.record(Token(token)).is_some()).into();
        assert_eq!(violations, [false, false, true, true, false]);
    }
}
