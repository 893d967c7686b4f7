//! Fencing tokens that are given out one after the other have to rise, whatever became of the cluster in between.

use std::time::Duration;

use leasehold_client::{Acquisition, Client, ClientOptions, Token, Wait};

/// What one client has got, lock after lock.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    pub(crate) grants: u64,
    last: Option<Token>,
}

impl Audit {
    /// Notes the next token. Returns what is wrong with it.
    pub(crate) fn note(&mut self, token: Token) -> Option<String> {
        self.grants += 1;
        let last = self.last.replace(token)?;
        (last >= token).then(|| format!("C2: token {token} was given out after {last}"))
    }
}

/// Takes a lock for an hour, with a client of its own: it has nothing that the nodes could have forgotten.
pub(crate) async fn take(options: &ClientOptions, name: &str) -> Option<Token> {
    let client = Client::connect(options.clone()).await.ok()?;
    let taken = client.raw([name]).ttl(Duration::from_secs(3_600)).run(Wait::Try).await;
    client.close();
    match taken {
        Ok(Acquisition::Acquired(acquired)) => Some(acquired.token),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_repeats_or_goes_back_is_noticed() {
        let mut audit = Audit::default();
        let wrong: Vec<bool> = [5, 6, 6, 3, 4].map(|token| audit.note(Token(token)).is_some()).into();
        assert_eq!(wrong, [false, false, true, true, false]);
    }
}
