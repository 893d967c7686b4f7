//! The settings of nodes on this machine: of running ones, the environment, and config files.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_platform::settings::shown_path;
use toml::{Table, Value};

const CONFIG_DEFAULT: &str = "/etc/leasehold/leasehold.toml";
const VARIABLES: &str = "leasehold-";
/// Those whose values are copied. Of all others, the file says only that they are set.
const HARMLESS: [&str; 27] = [
    "advertise",
    "bootstrap",
    "config",
    "data-dir",
    "discover",
    "endpoints",
    "grace-period",
    "holders-stopped",
    "http-listen",
    "insecure",
    "join",
    "leader-priority",
    "level-max",
    "listen",
    "log",
    "log-format",
    "node-id",
    "peer-listen",
    "peers",
    "plaintext",
    "quiet",
    "redis.advertise",
    "redis.connections-max",
    "redis.del-without-owner-check",
    "redis.listen",
    "redis.set-without-ttl",
    "tls-names",
];
/// All keys of this table are harmless.
const TUNING: &str = "tuning.";
/// What the name of a setting has that holds a secret, or names its file.
const CONFIDENTIAL: [&str; 4] = ["password", "secret", "token", "tls-key"];

#[derive(Default)]
pub(super) struct Settings {
    /// For the bundle.
    pub(super) text: String,
    /// Texts that must not appear in any part of it.
    pub(super) secrets: Vec<String>,
    files: BTreeSet<PathBuf>,
}

pub(super) fn find(config: Option<PathBuf>) -> Settings {
    let mut settings = Settings::default();
    settings.files.extend(config.or_else(|| Some(CONFIG_DEFAULT.into()).filter(|path: &PathBuf| path.exists())));
    settings.head("environment of this command");
    for (name, value) in std::env::vars_os() {
        settings.variable(&name.to_string_lossy(), &value.to_string_lossy());
    }
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    for process in processes {
        settings.process(&process.path());
    }
    for file in std::mem::take(&mut settings.files) {
        settings.file(&file);
    }
    settings
}

impl Settings {
    fn head(&mut self, source: &str) {
        let _infallible = writeln!(self.text, "\n# {source}");
    }

    /// Adds a running node. Others than root see only their own processes' environment.
    fn process(&mut self, folder: &Path) {
        let read = |name: &str| fs::read(folder.join(name)).unwrap_or_default();
        let texts = |bytes: Vec<u8>| {
            bytes.split(|byte| *byte == 0).map(|text| String::from_utf8_lossy(text).into_owned()).collect::<Vec<_>>()
        };
        let words = texts(read("cmdline"));
        let is_node = words.first().is_some_and(|program| program.ends_with("leasehold"))
            && words.get(1).is_some_and(|verb| ["serve", "start", "dev"].contains(&verb.as_str()));
        if !is_node {
            return;
        }
        self.head(&format!("process {}", folder.file_name().unwrap_or_default().display()));
        let mut words = words.iter().skip(2).peekable();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--") else { continue };
            match flag.split_once('=') {
                Some((flag, value)) => self.setting(flag, value),
                None => {
                    let value = words.next_if(|next| !next.starts_with("--"));
                    self.setting(flag, value.map_or("true", String::as_str));
                }
            }
        }
        for variable in texts(read("environ")) {
            let (name, value) = variable.split_once('=').unwrap_or_default();
            self.variable(name, value);
        }
    }

    fn variable(&mut self, name: &str, value: &str) {
        let key = name.to_lowercase().replace('_', "-");
        if let Some(key) = key.strip_prefix(VARIABLES) {
            self.setting(key, value);
        }
    }

    fn file(&mut self, path: &Path) {
        self.head(&format!("config file {}", shown_path(path)));
        match fs::read_to_string(path).map(|text| text.parse::<Table>()) {
            Ok(Ok(table)) => self.table("", &table),
            // The error would show the line.
            Ok(Err(_)) => self.head("not valid TOML"),
            Err(error) => self.head(&format!("cannot be read: {error}")),
        }
    }

    fn table(&mut self, before: &str, table: &Table) {
        for (key, value) in table {
            self.value(&format!("{before}{key}"), value);
        }
    }

    fn value(&mut self, key: &str, value: &Value) {
        match value {
            Value::Table(table) => self.table(&format!("{key}."), table),
            Value::Array(values) => values.iter().for_each(|value| self.value(key, value)),
            Value::String(text) => self.setting(key, text),
            other => self.setting(key, &other.to_string()),
        }
    }

    fn setting(&mut self, key: &str, value: &str) {
        // The flags and variables of the table "redis" have a dash.
        let name = key.replace("redis-", "redis.");
        let is_harmless = HARMLESS.contains(&name.as_str()) || name.starts_with(TUNING);
        let _infallible = writeln!(self.text, "{name} = {}", if is_harmless { value } else { "(set)" });
        if name == "config" {
            self.files.insert(value.into());
        }
        // Beside a password stand the names of its user and namespace.
        let last = name.rsplit('.').next().unwrap_or_default();
        if CONFIDENTIAL.iter().any(|part| last.contains(part)) {
            let text = fs::read_to_string(value).unwrap_or_else(|_| value.to_owned());
            self.secrets.extend(text.lines().map(|line| line.trim().to_owned()));
        }
    }
}
