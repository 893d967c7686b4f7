//! The calls that read and watch locks and sessions.

mod contended;
mod history;
mod lock_page;
mod locks;
mod loss_ages;
mod principal_locks;
mod revisions;
mod sessions;
mod watch;

pub(super) use self::principal_locks::PrincipalScanCache;
pub(crate) use self::watch::AuthorizedWatch;
