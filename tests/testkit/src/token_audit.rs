//! Fencing tokens that are given out one after the other have to rise, whatever became of the cluster in between.

use std::time::Duration;

use leasehold_client::{Acquisition, Client, ClientOptions, Token, Wait};

/// What one client has got, lock after lock.
#[derive(Debug, Default)]
pub(crate) struct TokenAudit {
    pub(crate) grants: u64,
    last_token: Option<Token>,
}

impl TokenAudit {
    /// Notes the next token. Returns what is wrong with it.
    pub(crate) fn record(&mut self, token: Token) -> Option<String> {
        self.grants += 1;
        let last = self.last_token.replace(token)?;
        (last >= token).then(|| format!("C2: token {token} was given out after {last}"))
    }
}

/// Takes a lock for an hour, with a client of its own: it has nothing that the nodes could have forgotten.
pub(crate) async fn acquire_token(options: &ClientOptions, name: &str) -> Option<Token> {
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
