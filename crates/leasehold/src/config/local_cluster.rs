//! The part of a config file that the nodes of `dev --nodes` and `chaos` share.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use leasehold_local_cluster::DEMO_STORE_NAME;
use leasehold_platform::settings::Secret;
use toml::{Table, Value};

use super::{ConfigError, Settings, read_file};

/// The keys that apply to a local cluster. The others name addresses, files and members of a real one.
const SHARED_KEYS: [&str; 10] = [
    "console-password",
    "console-password-file",
    "dapr",
    "dapr-app-id",
    "dapr-store",
    "http-origins",
    "log-format",
    "metrics-principals",
    "redis",
    "tuning",
];
const ADDRESS_KEYS: [&str; 5] = ["listen", "advertise", "sentinel-listen", "sentinel-advertise", "listeners"];

pub(crate) struct LocalClusterConfig {
    table: Table,
    pub(crate) has_console_password: bool,
    pub(crate) warnings: Vec<String>,
}

impl LocalClusterConfig {
    pub(crate) fn load(path: Option<&Path>) -> Result<Self, ConfigError> {
        let unused_addresses = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 4];
        let text = path.map(read_file).transpose()?.unwrap_or_default();
        let Settings { frontend, mut warnings, .. } =
            Settings::for_dev_from_text(path, &text, Path::new("unused"), unused_addresses, None)?;
        if !frontend.dapr.listeners.is_empty() {
            warnings.push("dapr.listeners: ignored, because several nodes cannot share their ports".to_owned());
        }
        let mut table: Table = text.parse().map_err(|_| ConfigError::new("config", "the file is not valid TOML"))?;
        table.retain(|key, _| SHARED_KEYS.contains(&key));
        for (_, section) in &mut table {
            section
                .as_table_mut()
                .into_iter()
                .for_each(|section| section.retain(|key, _| !ADDRESS_KEYS.contains(&key)));
        }
        if frontend.dapr.stores.is_empty() {
            table.insert("dapr-store".to_owned(), Value::from(DEMO_STORE_NAME));
        }
        if table.contains_key("dapr-store") {
            table.entry("dapr-app-id").or_insert_with(|| Value::from("default"));
        }
        Ok(Self { table, has_console_password: frontend.console_password.is_some(), warnings })
    }

    pub(crate) fn set_console_password(&mut self, password: &Secret) {
        self.table.remove("console-password-file");
        self.table.insert("console-password".to_owned(), Value::from(password.raw.as_str()));
    }

    /// Returns the contents of the nodes' config file.
    pub(crate) fn text(&self) -> String {
        self.table.to_string()
    }
}
