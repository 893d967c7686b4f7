//! Who changed the cluster, and how.

/// The target of log lines that tell of such an act. A server writes them as JSON, whatever the format of its log.
pub const AUDIT_TARGET: &str = "audit";
