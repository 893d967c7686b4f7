//! Why one endpoint gave no result.

/// The cause of an endpoint's failure. Only for the `leasehold` commands.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointErrorKind {
    /// The response shows that no retry can help: the server requires TLS, or is not a node's client port.
    Misconfigured,
    /// The node has no room for another connection.
    ConnectionLimit,
    /// The request had no effect, for any other reason.
    Unavailable,
    /// The client connected, but timed out waiting for the response.
    NoResponse,
    /// The call failed, and may have reached the node.
    Interrupted,
}

/// A failure after which another endpoint may still succeed. The kind is for decisions, and the message for people.
#[derive(Debug, Clone)]
pub(crate) struct EndpointError {
    pub(crate) kind: EndpointErrorKind,
    pub(crate) message: String,
}

impl EndpointError {
    pub(crate) fn new(kind: EndpointErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub(crate) fn misconfigured(message: impl Into<String>) -> Self {
        Self::new(EndpointErrorKind::Misconfigured, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(EndpointErrorKind::Unavailable, message)
    }

    pub(crate) fn interrupted(message: impl Into<String>) -> Self {
        Self::new(EndpointErrorKind::Interrupted, message)
    }

    /// Returns whether the request may have been applied.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        match self.kind {
            EndpointErrorKind::NoResponse | EndpointErrorKind::Interrupted => true,
            EndpointErrorKind::Misconfigured | EndpointErrorKind::ConnectionLimit | EndpointErrorKind::Unavailable => {
                false
            }
        }
    }
}
