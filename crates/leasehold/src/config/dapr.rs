//! The `[dapr]` table of the config file.

use std::path::PathBuf;

use leasehold_frontend::{
    DaprListener, DaprOptions, DaprOptionsError, DaprStore, DaprToken, KeyPrefix, check_name_part,
};
use leasehold_platform::settings::{Secret, display_path};
use serde::Deserialize;

use super::file::trim_name;
use super::{ConfigError, parse_address};

const NAMESPACE_DEFAULT: &str = "default";

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct FileDapr {
    #[serde(default)]
    stores: Vec<FileStore>,
    #[serde(default)]
    tokens: Vec<FileToken>,
    #[serde(default)]
    listeners: Vec<FileListener>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct FileStore {
    /// Name of a Dapr lock store (required)
    name: String,
    /// Namespace of its locks (default: `default`)
    namespace: Option<String>,
    /// Prefix of its lock names: `appid`, `name`, `none` or a custom string (default: `appid`)
    key_prefix: Option<String>,
    /// Source of the app id: `header`, `token`, `listener` or `fixed` (default: `header`)
    app_id_from: Option<String>,
    /// App id to use if that source provides none
    app_id: Option<String>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct FileToken {
    /// A Dapr API token. If any is configured, every Dapr call needs one
    token: Option<String>,
    /// File that contains the token
    token_file: Option<PathBuf>,
    /// App that the token identifies
    app_id: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct FileListener {
    /// Address of a gRPC listener for Dapr only
    grpc: Option<String>,
    /// Address of an HTTP listener for Dapr only
    http: Option<String>,
    /// App that uses these listeners
    app_id: Option<String>,
}

impl std::fmt::Debug for FileToken {
    /// Omits the token, to keep it out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileToken").field("app_id", &self.app_id).finish_non_exhaustive()
    }
}

impl From<DaprOptionsError> for ConfigError {
    fn from(error: DaprOptionsError) -> Self {
        Self::new(error.field, error.problem)
    }
}

impl FileDapr {
    pub(super) fn token_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.tokens.iter().filter_map(|token| token.token_file.as_ref())
    }

    /// Reads the token files, adds the store from `--dapr-store`, and validates the result.
    pub(super) fn resolve(
        self,
        store: Option<String>,
        app_id: Option<String>,
        warnings: &mut Vec<String>,
    ) -> Result<DaprOptions, ConfigError> {
        let mut stores = Vec::with_capacity(self.stores.len() + 1);
        for (i, file) in self.stores.into_iter().enumerate() {
            stores.push(file.resolve(i, warnings)?);
        }
        let store = store.map(|store| DaprStore::with_dev_defaults(trim_name("dapr-store", store, warnings)));
        match (store, app_id.map(|text| trim_name("dapr-app-id", text, warnings))) {
            (Some(store), None) => stores.push(DaprStore { is_app_id_assumed: true, ..store }),
            (Some(store), Some(app_id)) => {
                check_name_part(&app_id).map_err(|problem| ConfigError::new("dapr-app-id", problem))?;
                stores.push(DaprStore { app_id: Some(app_id), ..store });
            }
            (None, Some(_)) => {
                let problem = "applies only to dapr-store: set that too, or use app-id in [[dapr.stores]]";
                return Err(ConfigError::new("dapr-app-id", problem));
            }
            (None, None) => {}
        }
        let mut tokens = Vec::with_capacity(self.tokens.len());
        let mut cleaned_tokens = Vec::new();
        for (i, token) in self.tokens.into_iter().enumerate() {
            let (token, cleaned) = token.resolve(i, warnings)?;
            tokens.push(token);
            cleaned_tokens.extend(cleaned);
        }
        for token in &cleaned_tokens {
            // Also accept each token without its surrounding quotes or whitespace, unless that form is ambiguous
            // because another entry maps it to a different application.
            if cleaned_tokens.iter().any(|other| other.token == token.token && other.app_id != token.app_id) {
                warnings.push(
                    "dapr.tokens: two tokens for different applications differ only in surrounding \
                 quotes or spaces, so clients must send them exactly as written"
                        .into(),
                );
            } else if !tokens.iter().any(|other: &DaprToken| other.token == token.token) {
                tokens.push(token.clone());
            }
        }
        let mut listeners = Vec::with_capacity(self.listeners.len());
        for (i, FileListener { grpc, http, app_id }) in self.listeners.into_iter().enumerate() {
            let address = |field: &str, address: Option<String>| {
                address.map(|address| parse_address(&format!("dapr.listeners[{i}].{field}"), &address)).transpose()
            };
            let (grpc, http) = (address("grpc", grpc)?, address("http", http)?);
            listeners.push(DaprListener { grpc, http, app_id });
        }
        let options = DaprOptions { stores, tokens, listeners };
        options.validate()?;
        Ok(options)
    }
}

impl FileStore {
    fn resolve(self, i: usize, warnings: &mut Vec<String>) -> Result<DaprStore, ConfigError> {
        let from = self.app_id_from.map(|text| text.trim().to_lowercase().parse()).transpose();
        let from = from.map_err(|problem| ConfigError::new(format!("dapr.stores[{i}].app-id-from"), problem));
        if let Some(warning) = self.key_prefix.as_deref().and_then(key_prefix_warning) {
            warnings.push(format!("dapr.stores[{i}].key-prefix: {warning}"));
        }
        let mut clean = |field: &str, text| trim_name(&format!("dapr.stores[{i}].{field}"), text, warnings);
        Ok(DaprStore {
            name: clean("name", self.name),
            namespace: self.namespace.map_or_else(|| NAMESPACE_DEFAULT.into(), |text| clean("namespace", text)),
            // Do not trim: a Dapr sidecar keeps the whitespace, so trimming would produce lock names that differ from
            // the sidecar's.
            key_prefix: self.key_prefix.map_or_else(KeyPrefix::default, KeyPrefix::from),
            app_id_source: from?.unwrap_or_default(),
            app_id: self.app_id.map(|text| clean("app-id", text)),
            is_app_id_assumed: false,
        })
    }
}

/// Returns a warning if the prefix looks like a misspelled Dapr keyword. Such a prefix is treated as a literal that all
/// applications share.
fn key_prefix_warning(prefix: &str) -> Option<String> {
    let letters = |text: &str| text.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_lowercase();
    let word = ["appid", "name", "none"].into_iter().find(|word| letters(prefix) == *word)?;
    (!prefix.eq_ignore_ascii_case(word)).then(|| {
        format!("{prefix:?} is treated as a literal prefix, shared by all applications: did you mean \"{word}\"?")
    })
}

impl FileToken {
    /// Returns the token as written and, if it differs, the token without surrounding quotes or whitespace.
    fn resolve(self, i: usize, warnings: &mut Vec<String>) -> Result<(DaprToken, Option<DaprToken>), ConfigError> {
        let invalid = |name: &str, problem: String| ConfigError::new(format!("dapr.tokens[{i}].{name}"), problem);
        let secret = match (self.token, self.token_file) {
            (Some(token), None) => Secret::from(token.as_str()),
            (None, Some(path)) => {
                let invalid = |problem: String| invalid("token-file", format!("{} {problem}", display_path(&path)));
                let secret = Secret::read(&path).map_err(invalid)?;
                if let Some(warning) = secret.likely_mistake() {
                    let token = secret.cleaned.as_ref().unwrap_or(&secret.raw);
                    if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                        return Err(invalid(warning));
                    }
                    warnings.push(format!("dapr.tokens[{i}].token-file: {} {warning}", display_path(&path)));
                }
                secret
            }
            (None, None) => return Err(invalid("token", "required unless token-file is set".into())),
            (Some(_), Some(_)) => {
                return Err(invalid("token", "conflicts with token-file: set only one of them".into()));
            }
        };
        let Secret { raw, cleaned } = secret;
        let app_id = self.app_id.map(|text| trim_name(&format!("dapr.tokens[{i}].app-id"), text, warnings));
        let token = |token| DaprToken { token, app_id: app_id.clone() };
        Ok(match cleaned {
            // A token with whitespace or non-ASCII characters cannot be sent in a header, so only the cleaned form is
            // usable.
            Some(cleaned) if !raw.bytes().all(|byte| byte.is_ascii_graphic()) => (token(cleaned), None),
            cleaned => (token(raw), cleaned.map(token)),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use leasehold_frontend::AppIdSource;

    use super::*;

    fn parse_options(text: &str) -> Result<DaprOptions, String> {
        let file: FileDapr = toml::from_str(text).map_err(|error| error.to_string())?;
        file.resolve(None, None, &mut Vec::new()).map_err(|error| error.to_string())
    }

    #[test]
    fn dapr_table_resolves_stores_tokens_and_listeners() {
        let mut secret = tempfile::NamedTempFile::new().unwrap();
        writeln!(secret, "hush").unwrap();
        let text = format!(
            "[[stores]]\nname = 'a'\n[[stores]]\nname = 'b'\nnamespace = 'n'\nkey-prefix = 'shared'\n\
             app-id-from = 'token'\n[[tokens]]\ntoken = 't'\napp-id = 'orders'\n[[tokens]]\ntoken-file = '{}'\n\
             [[listeners]]\ngrpc = '127.0.0.1:0'\napp-id = 'billing'\n",
            secret.path().display()
        );
        let options = parse_options(&text).unwrap();
        assert_eq!(options.stores[0].namespace, "default");
        assert_eq!(
            (&options.stores[0].key_prefix, options.stores[0].app_id_source),
            (&KeyPrefix::AppId, AppIdSource::Header)
        );
        assert_eq!(options.stores[1].key_prefix, KeyPrefix::Literal("shared".into()));
        assert_eq!((options.tokens[0].app_id.as_deref(), options.tokens[1].token.as_str()), (Some("orders"), "hush"));
        assert_eq!(options.listeners[0].app_id.as_deref(), Some("billing"));
    }

    #[test]
    fn key_prefix_keeps_whitespace_like_dapr_sidecar() {
        let options = parse_options("[[stores]]\nname = 'locks'\nkey-prefix = 'Shared '").unwrap();
        assert_eq!(options.stores[0].key_prefix, KeyPrefix::from("shared ".to_owned()));
    }

    #[test]
    fn token_file_is_trimmed_and_quoted_token_yields_both_forms() {
        let mut secret = tempfile::NamedTempFile::new().unwrap();
        let path = secret.path().display().to_string();
        let mut tokens = |text: &str| {
            secret.as_file_mut().set_len(0).unwrap();
            std::fs::write(secret.path(), text).unwrap();
            let options = parse_options(&format!("[[tokens]]\ntoken-file = '{path}'")).unwrap();
            options.tokens.into_iter().map(|token| token.token).collect::<Vec<_>>()
        };
        for text in ["hush\n\n", "hush \r\n", "\u{feff}hush", "\u{a0}hush"] {
            assert_eq!(tokens(text), ["hush"], "{text:?}");
        }
        assert_eq!(tokens("'hush'\n"), ["'hush'", "hush"], "the quoted form is also accepted");
    }

    #[test]
    fn documented_example_config_is_valid() {
        #[derive(Deserialize)]
        struct ExampleConfig {
            dapr: FileDapr,
        }
        let page = include_str!("../../../../docs/reference/http.md");
        let blocks = leasehold_markdown::code_blocks(page);
        let block = &blocks.iter().find(|block| block.language == "toml").unwrap().text;
        let options =
            toml::from_str::<ExampleConfig>(block).unwrap().dapr.resolve(None, None, &mut Vec::new()).unwrap();
        assert_eq!((options.stores.len(), options.tokens.len(), options.listeners.len()), (1, 1, 1));
    }

    #[test]
    fn invalid_value_error_names_field() {
        for (text, field) in [
            ("[[stores]]\nname = ''", "dapr.stores[0].name: "),
            ("[[stores]]\nname = 'a'\napp-id-from = 'moon'", "dapr.stores[0].app-id-from: "),
            ("[[tokens]]\napp-id = 'a'", "dapr.tokens[0].token: "),
            ("[[tokens]]\ntoken = 'a'\ntoken-file = 'b'", "dapr.tokens[0].token: "),
            ("[[tokens]]\ntoken-file = '/nonexistent'", "dapr.tokens[0].token-file: /nonexistent "),
            ("[[listeners]]\ngrpc = '1.1.1.1:1'\n[[listeners]]\nhttp = '3500'", "dapr.listeners[1].http: "),
        ] {
            let error = parse_options(text).unwrap_err();
            assert!(error.starts_with(field), "{text}: {error}");
        }
        assert!(parse_options("[[stores]]\nname = 'a'\nkey-prefx = 'b'").unwrap_err().contains("key-prefx"));
    }
}
