//! Converts outcomes, views and events of the state machine to protobuf messages.

mod access;
mod acquire;
mod cluster;
mod event;
mod history;
mod limits;
mod lock;
mod session;
mod settings;

use leasehold_proto::v1;
use leasehold_state_machine::{FencingToken, LossReason, LossView, Mode, Revision};

pub(crate) use self::access::access_entry;
pub(crate) use self::acquire::{
    cancel_response, deadlock_response, ended_response, force_release_response, granted_response, grants,
    held_response, release_response, set_value_response, wait_ended_response,
};
pub(crate) use self::cluster::{cluster_status, raise_level_response};
pub(crate) use self::event::push_watch_events;
pub(crate) use self::history::{history_entry, recorded_entry};
pub(crate) use self::limits::{cluster_limit, namespace_limit};
pub(crate) use self::lock::{check_token_response, free_lock_view, lock_info, principal_lock};
pub(crate) use self::session::session_info;
pub(crate) use self::settings::{setting, tracked_pattern};

/// The wire representation of a mode. `permits` and `limit` are set only for [`Mode::Permits`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct WireMode {
    mode: i32,
    permits: u32,
    limit: u32,
}

fn wire_mode(mode: Mode) -> WireMode {
    let plain = |mode: v1::Mode| WireMode { mode: mode.into(), permits: 0, limit: 0 };
    match mode {
        Mode::Exclusive => plain(v1::Mode::Exclusive),
        Mode::Shared => plain(v1::Mode::Shared),
        Mode::Permits { permits, limit } => WireMode { mode: v1::Mode::Permits.into(), permits, limit },
    }
}

fn grant(name: String, mode: Mode, token: FencingToken) -> v1::Grant {
    let WireMode { mode, permits, limit } = wire_mode(mode);
    v1::Grant { name, mode, token: token.0, permits, limit, slot: None, slots: Vec::new() }
}

pub(crate) fn loss_reason(reason: Option<LossReason>) -> v1::LossReason {
    match reason {
        None => v1::LossReason::Unspecified,
        Some(LossReason::Released) => v1::LossReason::Released,
        Some(LossReason::Expired) => v1::LossReason::Expired,
        Some(LossReason::Cancelled) => v1::LossReason::Cancelled,
        Some(LossReason::Forced) => v1::LossReason::Forced,
        Some(LossReason::LeaseClosed) => v1::LossReason::LeaseClosed,
        Some(LossReason::Converted) => v1::LossReason::Converted,
    }
}

fn loss(view: LossView) -> v1::Loss {
    let LossView { token, reason, note, ago_ms } = view;
    v1::Loss { token: token.0, reason: loss_reason(Some(reason)).into(), note, ago_ms }
}

pub(crate) fn revision(revision: Revision) -> v1::Revision {
    v1::Revision { index: revision.index, ordinal: revision.ordinal }
}

/// Converts a count to its 32-bit wire type. Real counts are far below the maximum.
pub(crate) fn saturating_u32(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}
