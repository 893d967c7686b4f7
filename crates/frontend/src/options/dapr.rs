//! Options of the Dapr API: stores, tokens and listeners.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;

use leasehold_state_machine::NAMESPACE_BYTES_MAX;

/// Maximum number of stores per node.
const STORES_MAX: usize = 64;
/// Maximum number of tokens per node. Each call's token is compared with all of them.
const TOKENS_MAX: usize = 1_024;
/// Maximum number of listeners per node, in addition to the client port and the HTTP port.
const LISTENERS_MAX: usize = 64;
/// Maximum length of a store name, app id or key prefix.
pub(crate) const NAME_PART_BYTES_MAX: usize = 128;
const TOKEN_BYTES_MAX: usize = 4_096;
/// Separates the parts of a lock name. No part may contain `|`, or two stores or applications could silently share a
/// lock.
pub(crate) const SEPARATOR: &str = "||";

/// Configuration of the Dapr lock API on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DaprOptions {
    /// The lock stores. If empty, every call fails as it would on a sidecar without a lock component.
    pub stores: Vec<DaprStore>,
    /// The accepted API tokens. If empty, clients do not need a Dapr token.
    pub tokens: Vec<DaprToken>,
    /// Additional listeners that serve only the Dapr API.
    pub listeners: Vec<DaprListener>,
}

/// A Dapr lock store, which maps a store name to a set of locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DaprStore {
    /// The `store_name` that clients send.
    pub name: String,
    /// The namespace of the store's locks.
    pub namespace: String,
    /// Determines how a resource id maps to a lock name.
    pub key_prefix: KeyPrefix,
    /// Determines how the calling application is identified.
    pub app_id_source: AppIdSource,
    /// The app id of every call if `app_id_source` is `Fixed`. Otherwise, the fallback for calls that provide none.
    pub app_id: Option<String>,
    /// Whether `app_id` is only assumed, because the operator has set none. It then applies only in a cluster that was
    /// formed before format level 9, whose clients may hold locks under it.
    pub is_app_id_assumed: bool,
}

/// The part of a lock name between `lock||` and the resource id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum KeyPrefix {
    /// The app id, as in `lock||orders||resource`. Applications never share a lock.
    #[default]
    AppId,
    /// The store's name.
    StoreName,
    /// No prefix, as in `lock||resource`.
    None,
    /// A fixed string, in lowercase.
    Literal(String),
}

/// The source of a call's app id. The Dapr SDKs do not send one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AppIdSource {
    /// The call's API token.
    Token,
    /// The listener that accepted the call.
    Listener,
    /// The `dapr-app-id` header or gRPC metadata. The client can set it to any value.
    #[default]
    Header,
    /// The store's `app-id`.
    Fixed,
}

/// An accepted value of `dapr-api-token`.
#[derive(Clone, PartialEq, Eq)]
pub struct DaprToken {
    /// The secret value.
    pub token: String,
    /// The id of the application that uses this token.
    pub app_id: Option<String>,
}

/// A listener that serves only the Dapr API.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DaprListener {
    /// HOST:PORT for gRPC.
    pub grpc: Option<String>,
    /// HOST:PORT for HTTP.
    pub http: Option<String>,
    /// The id of the application that connects to this listener.
    pub app_id: Option<String>,
}

/// An invalid Dapr option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct DaprOptionsError {
    /// Name of the option, for example `dapr.stores[0].name`.
    pub field: String,
    /// A description of the problem, including any limit that was exceeded.
    pub problem: String,
}

impl fmt::Debug for DaprToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DaprToken").field("app_id", &self.app_id).finish_non_exhaustive()
    }
}

impl From<String> for KeyPrefix {
    /// Parses `keyPrefix` as a Dapr sidecar does: case is ignored, but whitespace is significant.
    fn from(text: String) -> Self {
        let text = lowercase_per_char(&text);
        match text.as_str() {
            "appid" => Self::AppId,
            "name" => Self::StoreName,
            "none" => Self::None,
            _ => Self::Literal(text),
        }
    }
}

/// Converts to lowercase as Dapr sidecars do: one character at a time, ignoring context.
pub(crate) fn lowercase_per_char(text: &str) -> String {
    text.chars().filter_map(|character| character.to_lowercase().next()).collect()
}

impl FromStr for AppIdSource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "token" => Ok(Self::Token),
            "listener" => Ok(Self::Listener),
            "header" => Ok(Self::Header),
            "fixed" => Ok(Self::Fixed),
            _ => Err(format!("{text:?} is not one of token, listener, header, fixed")),
        }
    }
}

impl fmt::Display for AppIdSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token => "token",
            Self::Listener => "listener",
            Self::Header => "header",
            Self::Fixed => "fixed",
        })
    }
}

impl DaprStore {
    /// Creates a store for development. Its locks are in the `default` namespace, scoped by the app id that the client
    /// sends, or else by `default`.
    #[must_use]
    pub fn with_dev_defaults(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            namespace: "default".into(),
            key_prefix: KeyPrefix::AppId,
            app_id_source: AppIdSource::Header,
            app_id: Some("default".into()),
            is_app_id_assumed: false,
        }
    }
}

impl DaprOptionsError {
    /// Creates an error for the option `field`.
    pub fn new(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { field: field.into(), problem: problem.into() }
    }
}

fn check_length(text: &str, bytes_max: usize) -> Result<(), String> {
    match text.len() {
        0 => Err("must not be empty".into()),
        length if length > bytes_max => Err(format!("must be at most {bytes_max} bytes long, not {length}")),
        _ => Ok(()),
    }
}

/// Validates a part of a lock name: a store name, app id or key prefix.
pub fn check_name_part(text: &str) -> Result<(), String> {
    check_length(text, NAME_PART_BYTES_MAX)?;
    if text.chars().any(char::is_control) {
        return Err("must not contain control characters".into());
    }
    if text.contains('|') {
        return Err(format!("must not contain '|', because '{SEPARATOR}' separates the parts of a lock name"));
    }
    Ok(())
}

impl DaprOptions {
    /// Returns an error for the first invalid option.
    pub fn validate(&self) -> Result<(), DaprOptionsError> {
        for (field, count, max) in [
            ("dapr.stores", self.stores.len(), STORES_MAX),
            ("dapr.tokens", self.tokens.len(), TOKENS_MAX),
            ("dapr.listeners", self.listeners.len(), LISTENERS_MAX),
        ] {
            if count > max {
                return Err(DaprOptionsError::new(field, format!("must have at most {max} entries, not {count}")));
            }
        }
        let mut names = HashSet::new();
        for (i, store) in self.stores.iter().enumerate() {
            self.check_store(&format!("dapr.stores[{i}]"), store)?;
            if !names.insert(store.name.as_str()) {
                let problem = format!("{:?} is already the name of another store", store.name);
                return Err(DaprOptionsError::new(format!("dapr.stores[{i}].name"), problem));
            }
        }
        let mut tokens = HashSet::new();
        for (i, token) in self.tokens.iter().enumerate() {
            let reject = |problem: String| Err(DaprOptionsError::new(format!("dapr.tokens[{i}].token"), problem));
            check_app_id(&format!("dapr.tokens[{i}]"), token.app_id.as_ref())?;
            check_length(&token.token, TOKEN_BYTES_MAX).or_else(reject)?;
            if !token.token.bytes().all(|byte| byte.is_ascii_graphic()) {
                return reject("must contain only visible ASCII characters, because it is sent in a header".into());
            }
            if !tokens.insert(token.token.as_str()) {
                return reject("duplicates an earlier token".into());
            }
        }
        for (i, listener) in self.listeners.iter().enumerate() {
            check_app_id(&format!("dapr.listeners[{i}]"), listener.app_id.as_ref())?;
            if listener.grpc.is_none() && listener.http.is_none() {
                let problem = "has no address: set `grpc`, `http` or both to HOST:PORT";
                return Err(DaprOptionsError::new(format!("dapr.listeners[{i}]"), problem));
            }
        }
        Ok(())
    }

    fn check_store(&self, field: &str, store: &DaprStore) -> Result<(), DaprOptionsError> {
        let reject = |name: &str, problem: String| Err(DaprOptionsError::new(format!("{field}.{name}"), problem));
        check_name_part(&store.name).or_else(|problem| reject("name", problem))?;
        let namespace = &store.namespace;
        if namespace.is_empty() || namespace.len() > NAMESPACE_BYTES_MAX || namespace.chars().any(char::is_control) {
            let problem = format!("must be 1 to {NAMESPACE_BYTES_MAX} bytes long, without control characters");
            return reject("namespace", problem);
        }
        if let KeyPrefix::Literal(text) = &store.key_prefix {
            if text.is_empty() {
                // Sidecars disagree on an empty prefix: old versions treat it as "appid", and new ones put an empty
                // part in the name.
                return reject("key-prefix", "must not be empty: omit it, or use \"appid\"".into());
            }
            check_name_part(text).or_else(|problem| reject("key-prefix", problem))?;
        }
        check_app_id(field, store.app_id.as_ref())?;
        if store.app_id.is_some() || store.key_prefix != KeyPrefix::AppId {
            return Ok(());
        }
        match store.app_id_source {
            AppIdSource::Header => Ok(()),
            AppIdSource::Token if self.tokens.iter().any(|token| token.app_id.is_some()) => Ok(()),
            AppIdSource::Listener if self.listeners.iter().any(|listener| listener.app_id.is_some()) => Ok(()),
            AppIdSource::Fixed => reject("app-id", "required when app-id-from is \"fixed\"".into()),
            from => {
                let problem = format!("set to \"{from}\", but no {from} has an app-id, so every call would fail");
                reject("app-id-from", problem)
            }
        }
    }
}

fn check_app_id(field: &str, app_id: Option<&String>) -> Result<(), DaprOptionsError> {
    let checked = app_id.map_or(Ok(()), |app_id| check_name_part(app_id));
    checked.map_err(|problem| DaprOptionsError::new(format!("{field}.app-id"), problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(options: DaprOptions) -> String {
        options.validate().unwrap_err().to_string()
    }

    fn options_with_store(change: impl FnOnce(&mut DaprStore)) -> DaprOptions {
        let mut store = DaprStore::with_dev_defaults("lockstore");
        change(&mut store);
        DaprOptions { stores: vec![store], ..DaprOptions::default() }
    }

    fn dapr_token(token: &str) -> DaprToken {
        DaprToken { token: token.into(), app_id: None }
    }

    #[test]
    fn validation_error_names_invalid_field() {
        assert_eq!(options_with_store(|_| ()).validate(), Ok(()));
        let long = "x".repeat(NAME_PART_BYTES_MAX + 1);
        assert!(
            validation_error(options_with_store(|store| store.name = String::new()))
                .starts_with("dapr.stores[0].name: ")
        );
        assert!(
            validation_error(options_with_store(|store| store.name = "a|b".into()))
                .starts_with("dapr.stores[0].name: ")
        );
        assert!(
            validation_error(options_with_store(|store| store.namespace = "\n".into()))
                .starts_with("dapr.stores[0].namespace: ")
        );
        let prefix = validation_error(options_with_store(|store| store.key_prefix = KeyPrefix::Literal(long.clone())));
        assert!(prefix.starts_with("dapr.stores[0].key-prefix: ") && prefix.contains("at most 128"), "{prefix}");
        assert!(
            validation_error(options_with_store(|store| store.app_id = Some(long)))
                .starts_with("dapr.stores[0].app-id: ")
        );
        let duplicated = vec![DaprStore::with_dev_defaults("a"), DaprStore::with_dev_defaults("a")];
        let duplicated = DaprOptions { stores: duplicated, ..DaprOptions::default() };
        assert!(validation_error(duplicated).starts_with("dapr.stores[1].name: "));
        for tokens in [vec![dapr_token("")], vec![dapr_token("a b")], vec![dapr_token(&"x".repeat(5_000))]] {
            let tokens = DaprOptions { tokens, ..DaprOptions::default() };
            assert!(validation_error(tokens).starts_with("dapr.tokens[0].token: "));
        }
        let duplicated = DaprOptions { tokens: vec![dapr_token("a"), dapr_token("a")], ..DaprOptions::default() };
        assert!(validation_error(duplicated).starts_with("dapr.tokens[1].token: "));
        let without_address = DaprOptions { listeners: vec![DaprListener::default()], ..DaprOptions::default() };
        assert!(validation_error(without_address).starts_with("dapr.listeners[0]: "));
    }

    #[test]
    fn store_without_any_app_id_is_rejected() {
        let without = |from| options_with_store(|store| (store.app_id_source, store.app_id) = (from, None));
        assert!(validation_error(without(AppIdSource::Fixed)).starts_with("dapr.stores[0].app-id: "));
        assert!(validation_error(without(AppIdSource::Token)).starts_with("dapr.stores[0].app-id-from: "));
        assert!(validation_error(without(AppIdSource::Listener)).starts_with("dapr.stores[0].app-id-from: "));
        assert_eq!(without(AppIdSource::Header).validate(), Ok(()));
        let mut by_token = without(AppIdSource::Token);
        by_token.tokens = vec![DaprToken { token: "secret".into(), app_id: Some("orders".into()) }];
        assert_eq!(by_token.validate(), Ok(()));
        let unscoped = options_with_store(|store| {
            (store.app_id_source, store.app_id, store.key_prefix) = (AppIdSource::Token, None, KeyPrefix::None);
        });
        assert_eq!(unscoped.validate(), Ok(()));
    }

    #[test]
    fn debug_output_omits_tokens() {
        let options = DaprOptions { tokens: vec![dapr_token("hush")], ..DaprOptions::default() };
        assert!(!format!("{options:?}").contains("hush"));
    }
}
