//! Formats locks as JSON and as text, consistently across all subcommands.

use leasehold_client::{GrantInfo, LockInfo, LockMode, Loss, LossInfo, LossReason, Mode, SemaphoreInfo};
use leasehold_command_io::output::{format_duration_ms, sanitize};
use leasehold_json::{GrantJson, ModeJson, mode_name};

pub(super) fn grant_json(grant: &GrantInfo) -> GrantJson<'_> {
    let mode = match grant.mode {
        LockMode::Exclusive => ModeJson::new(Mode::Exclusive, 0, 0),
        LockMode::Shared => ModeJson::new(Mode::Shared, 0, 0),
        LockMode::Permits { permits, limit } => ModeJson::new(Mode::Permits, permits, limit),
    };
    GrantJson::new(&grant.name, mode, grant.token.0)
}

/// Formats a mode, for example `shared` or `permits 2/5`.
pub(super) fn mode_text(mode: Mode, permits: u32, limit: u32) -> String {
    if mode == Mode::Permits { format!("permits {permits}/{limit}") } else { mode_name(mode) }
}

pub(super) fn lock_mode_text(mode: LockMode) -> String {
    match mode {
        LockMode::Exclusive => mode_text(Mode::Exclusive, 0, 0),
        LockMode::Shared => mode_text(Mode::Shared, 0, 0),
        LockMode::Permits { permits, limit } => mode_text(Mode::Permits, permits, limit),
    }
}

/// Describes how a grant ended, for example `expired`.
pub(super) fn grant_end_text(reason: LossReason) -> &'static str {
    match reason {
        LossReason::Unspecified => "ended",
        LossReason::Released => "released",
        LossReason::Expired => "expired",
        LossReason::Cancelled => "cancelled",
        LossReason::Forced => "force-released",
        LossReason::LeaseClosed => "lease closed",
        LossReason::Converted => "converted",
    }
}

/// Describes how and when the previous holder's grant ended.
pub(super) fn loss_text(loss: &LossInfo) -> String {
    let reason = grant_end_text(loss.reason());
    let note = if loss.note.is_empty() { String::new() } else { format!(" ({})", sanitize(&loss.note)) };
    format!("previous holder: token {}, {reason} {} ago{note}", loss.token, format_duration_ms(loss.ago_ms))
}

/// Describes why this process lost a lock.
pub(super) fn loss_reason_text(loss: &Loss) -> String {
    sanitize(&loss.to_string())
}

/// Formats slots as in `2,5`.
pub(super) fn slot_list(slots: &[u32]) -> String {
    slots.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

/// Describes a stored limit, as in `stored limit 4, excluded slots 2, draining slots 2`.
pub(super) fn semaphore_text(SemaphoreInfo { limit, excluded, draining_slots, .. }: &SemaphoreInfo) -> String {
    let list =
        |label, slots: &[u32]| if slots.is_empty() { String::new() } else { format!(", {label} {}", slot_list(slots)) };
    let paused = if *limit == 0 { " (paused)" } else { "" };
    format!(
        "stored limit {limit}{paused}{}{}",
        list("excluded slots", excluded),
        list("draining slots", draining_slots)
    )
}

/// Returns the number of permits that the lock has, if its limit is stored.
pub(super) fn capacity(lock: &LockInfo) -> Option<u32> {
    lock.semaphore.as_ref().map(|stored| stored.limit.saturating_sub(stored.excluded.len() as u32))
}

/// Formats a minimum hold as a table cell, which is empty for a grant without one.
pub(super) fn min_hold_cell(min_hold_ms: u64) -> String {
    if min_hold_ms == 0 { String::new() } else { format_duration_ms(min_hold_ms) }
}
