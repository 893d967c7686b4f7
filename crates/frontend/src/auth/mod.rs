//! Authentication and authorization for all APIs: the principal of a call and its permission checks (`caller`),
//! credentials from the configuration (`passwords`, `dapr_tokens`), and the [`audit`] log.
//!
//! The checks here guard reads, and reject some writes early. The state machine authorizes every write when it applies
//! the command (M89).

pub(crate) mod audit;
mod caller;
mod dapr_tokens;
mod passwords;

pub(crate) use self::caller::{Caller, Standing, bearer_token, is_known, looks_like_ours, named_by};
pub(crate) use self::dapr_tokens::{TOKEN_HEADER, find_token};
pub(crate) use self::passwords::{Password, Passwords};
