//! Authentication and authorization for all APIs: the principal of a call and its permission checks (`client`),
//! credentials from the configuration (`passwords`, `dapr_tokens`), and the [`audit`] log.
//!
//! The checks here guard reads, and reject some writes early. The state machine authorizes every write when it applies
//! the command (M89).

pub(crate) mod audit;
mod client;
mod dapr_tokens;
mod passwords;

pub(crate) use self::client::{
    ClientContext, QuotaClass, bearer_token, has_token_prefix, is_known_principal, principal_for_token,
};
pub(crate) use self::dapr_tokens::{TOKEN_HEADER, find_token};
pub(crate) use self::passwords::{PasswordPrincipal, PasswordRegistry};
