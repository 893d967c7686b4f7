//! Collects the settings on this machine from running nodes, the environment and config files.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_platform::settings::{Secret, display_path, read_text};
use toml::{Table, Value};

const CONFIG_PATH_DEFAULT: &str = "/etc/leasehold/leasehold.toml";
const VARIABLE_PREFIX: &str = "leasehold-";
/// Settings whose values are copied. For all others, the bundle records only that they are set.
const SAFE_SETTINGS: [&str; 30] = [
    "advertise",
    "bootstrap",
    "bootstrap-require-tokens",
    "cluster-size-file",
    "config",
    "data-dir",
    "discover",
    "endpoints",
    "http-listen",
    "insecure",
    "join",
    "leader-priority",
    "level-max",
    "listen",
    "log",
    "log-format",
    "metrics-principals",
    "node-id",
    "peer-listen",
    "peers",
    "plaintext",
    "redis.advertise",
    "redis.connections-max",
    "redis.del-without-owner-check",
    "redis.listen",
    "redis.sentinel-advertise",
    "redis.sentinel-listen",
    "rehearse-from",
    "redis.set-without-ttl",
    "tls-names",
];
/// Keys in the `[tuning]` table are copied only if their value is a number, a size, a duration or a boolean, because a
/// line appended to a config file often ends up in that table by mistake.
const TUNING_PREFIX: &str = "tuning.";
/// A setting whose name contains one of these holds a secret or the path to one.
const SECRET_KEYWORDS: [&str; 4] = ["password", "secret", "token", "tls-key"];

#[derive(Default)]
pub(super) struct SettingsReport {
    /// The contents of `settings.txt` in the bundle.
    pub(super) text: String,
    /// Strings that must not appear anywhere in the bundle.
    pub(super) secrets: Vec<String>,
    config_files: BTreeSet<PathBuf>,
    /// The working directory of the process whose settings are being read. Empty for this process.
    working_dir: PathBuf,
}

pub(super) fn collect(config: Option<PathBuf>) -> SettingsReport {
    let mut settings = SettingsReport::default();
    let default_config = || Some(PathBuf::from(CONFIG_PATH_DEFAULT)).filter(|path| path.exists());
    settings.config_files.extend(config.or_else(default_config));
    settings.add_heading("environment of this command");
    for (name, value) in std::env::vars_os() {
        settings.add_variable(&name.to_string_lossy(), &value.to_string_lossy());
    }
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        settings.add_process(&process.path());
    }
    settings.working_dir.clear();
    for file in std::mem::take(&mut settings.config_files) {
        settings.add_config_file(&file);
    }
    settings
}

impl SettingsReport {
    fn add_heading(&mut self, source: &str) {
        let _infallible = writeln!(self.text, "\n# {source}");
    }

    /// Adds the settings of a process if it is a node. Only root can read the environment of another user's process.
    ///
    /// procfs fails the test below. It rejects a command line that is not UTF-8, which would leave that node's secrets
    /// in the bundle.
    fn add_process(&mut self, proc_dir: &Path) {
        let read = |name: &str| fs::read(proc_dir.join(name)).unwrap_or_default();
        let texts = |bytes: Vec<u8>| {
            bytes.split(|byte| *byte == 0).map(|text| String::from_utf8_lossy(text).into_owned()).collect::<Vec<_>>()
        };
        let words = texts(read("cmdline"));
        let is_node = words.first().is_some_and(|program| program.ends_with("leasehold"))
            && words.get(1).is_some_and(|subcommand| ["serve", "start", "dev"].contains(&subcommand.as_str()));
        if !is_node {
            return;
        }
        self.add_heading(&format!("process {}", proc_dir.file_name().unwrap_or_default().display()));
        self.working_dir = fs::read_link(proc_dir.join("cwd")).unwrap_or_default();
        let mut words = words.iter().skip(2).peekable();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--") else { continue };
            match flag.split_once('=') {
                Some((flag, value)) => self.add_setting(flag, value),
                None => {
                    let value = words.next_if(|next| !next.starts_with("--"));
                    self.add_setting(flag, value.map_or("true", String::as_str));
                }
            }
        }
        for variable in texts(read("environ")) {
            let (name, value) = variable.split_once('=').unwrap_or_default();
            self.add_variable(name, value);
        }
    }

    fn add_variable(&mut self, name: &str, value: &str) {
        let key = name.to_lowercase().replace('_', "-");
        if let Some(key) = key.strip_prefix(VARIABLE_PREFIX) {
            self.add_setting(key, value);
        }
    }

    fn add_config_file(&mut self, path: &Path) {
        self.add_heading(&format!("config file {}", display_path(path)));
        match read_text(path).map(|text| text.parse::<Table>()) {
            Ok(Ok(table)) => self.add_table("", &table),
            // Omit the parse error, because it quotes the line.
            Ok(Err(_)) => self.add_heading("not valid TOML"),
            Err(error) => self.add_heading(&error),
        }
    }

    fn add_table(&mut self, prefix: &str, table: &Table) {
        for (key, value) in table {
            self.add_value(&format!("{prefix}{key}"), value);
        }
    }

    fn add_value(&mut self, key: &str, value: &Value) {
        match value {
            Value::Table(table) => self.add_table(&format!("{key}."), table),
            Value::Array(values) => values.iter().for_each(|value| self.add_value(key, value)),
            Value::String(text) => self.add_setting(key, text),
            other => self.add_setting(key, &other.to_string()),
        }
    }

    fn add_setting(&mut self, key: &str, value: &str) {
        // Normalize flag and variable names, such as `redis-listen`, to the config key, `redis.listen`.
        let name = key.to_lowercase().replace('_', "-").replace("redis-", "redis.");
        let is_confidential = |part: &str| SECRET_KEYWORDS.iter().any(|word| part.contains(word));
        let is_quantity = value.starts_with(|c: char| c.is_ascii_digit()) || value.parse::<bool>().is_ok();
        let is_tuning = name.starts_with(TUNING_PREFIX) && is_quantity && !is_confidential(&name);
        // A URL can have a password before the @.
        let is_safe = (SAFE_SETTINGS.contains(&name.as_str()) || is_tuning) && !value.contains('@');
        // Truncate the key after its first part that contains a secret keyword: in a malformed config file, a key in a
        // password table may itself be a password.
        let parts: Vec<&str> = name.split('.').collect();
        let shown = parts.split_inclusive(|part| is_confidential(part)).next().unwrap_or_default().join(".");
        let _infallible = writeln!(self.text, "{shown} = {}", if is_safe { value } else { "(set)" });
        let path = self.working_dir.join(value);
        if name == "config" {
            self.config_files.insert(path);
        // Check only the last part, because a password entry also has a user and a namespace, which are not secret.
        } else if parts.last().is_some_and(|last| is_confidential(last)) {
            // Reading a pipe could block.
            let content = path.is_file().then(|| read_text(&path).ok()).flatten();
            for line in content.as_deref().unwrap_or(value).lines() {
                let Secret { raw, cleaned } = line.trim().into();
                self.secrets.extend(std::iter::once(raw).chain(cleaned));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_of_a_node_are_found_if_an_argument_is_not_utf8() {
        let proc_dir = tempfile::tempdir().unwrap();
        fs::write(proc_dir.path().join("cmdline"), b"leasehold\0serve\0--data-dir\0/K\xf6ln\0").unwrap();
        fs::write(proc_dir.path().join("environ"), b"LEASEHOLD_CONSOLE_PASSWORD=sesame\0").unwrap();
        let mut report = SettingsReport::default();
        report.add_process(proc_dir.path());
        assert_eq!(report.secrets, ["sesame"]);
    }
}
