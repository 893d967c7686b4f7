//! The error of a call that has tried several endpoints, with the cause of each failure.

use crate::connection::endpoint_error::{EndpointError, EndpointErrorKind};
use crate::error::Error;

/// An [`Error`] with the causes that its message lists. Only for the `leasehold` commands: a new field in `Error` would
/// break the programs that match on all of them.
#[doc(hidden)]
#[derive(Debug)]
pub struct DetailedError {
    /// The error that the public function returns.
    pub error: Error,
    /// Each address with its failure. Empty if the options are invalid, or a node has rejected the call.
    pub(super) failures: Vec<(String, EndpointError)>,
}

impl DetailedError {
    /// Returns the addresses that failed in this way.
    #[must_use]
    pub fn endpoints_with(&self, kind: EndpointErrorKind) -> Vec<String> {
        let matching = self.failures.iter().filter(|(_, failure)| failure.kind == kind);
        matching.map(|(address, _)| address.clone()).collect()
    }

    pub(super) fn without_failures(error: Error) -> Self {
        Self { error, failures: Vec::new() }
    }
}

pub(super) fn describe_failures(failures: &[(String, EndpointError)]) -> String {
    let problems = failures.iter().map(|(address, failure)| format!("{address}: {}", failure.message));
    problems.collect::<Vec<_>>().join("; ")
}
