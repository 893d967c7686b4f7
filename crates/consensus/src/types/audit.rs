//! The audit log, which records who changed the cluster and how.

/// The tracing target of audit events. The server always writes them as JSON, regardless of its log format.
pub const AUDIT_TARGET: &str = "audit";
