//! Notices when a cluster gets into trouble while a verb listens to it. Silence alone does not tell: perhaps nothing
//! happens.

use std::pin::pin;
use std::time::Duration;

use leasehold_cli::args::ReachArgs;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::note;
use leasehold_cli::reaching;

/// The state of a verb that listens, and of the user's knowledge.
#[derive(Debug)]
pub(super) struct Listening {
    /// After so much silence the cluster is asked for its state.
    patience: Duration,
    /// The cluster had no trouble at the beginning.
    has_begun: bool,
    trouble: Option<String>,
}

impl Listening {
    /// `patience` is how long a cluster without trouble may be silent.
    pub(super) fn new(reach: &ReachArgs, patience: Duration) -> Self {
        Self { patience: patience.max(reach.timeout()), has_begun: false, trouble: None }
    }

    /// Waits for the next item. If the cluster is in trouble at the beginning, that is an error. If it gets into
    /// trouble later, this prints a line and goes on waiting.
    pub(super) async fn next<T>(&mut self, hearing: impl Future<Output = T>) -> Result<T, Failure> {
        let mut hearing = pin!(hearing);
        loop {
            if let Ok(heard) = tokio::time::timeout(self.patience, &mut hearing).await {
                self.note_trouble(None);
                self.has_begun = true;
                return Ok(heard);
            }
            let trouble = reaching::trouble().await;
            if let Some(trouble) = trouble.as_ref().filter(|_| !self.has_begun) {
                return Err(Failure::new(Exit::Unavailable, format!("unavailable: {trouble}")));
            }
            self.has_begun = true;
            self.note_trouble(trouble);
        }
    }

    /// Prints a line if the trouble has changed.
    fn note_trouble(&mut self, trouble: Option<String>) {
        match (&self.trouble, &trouble) {
            (_, Some(trouble)) if self.trouble.as_ref() != Some(trouble) => {
                note(&format!("leasehold: the cluster is unavailable: {trouble}. Still waiting for events"));
            }
            (Some(_), None) => note("leasehold: the cluster is available again"),
            _ => {}
        }
        self.trouble = trouble;
    }
}
