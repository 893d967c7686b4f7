//! The settings of nodes on this machine: of running ones, the environment, and config files.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_platform::settings::{Secret, read_text, shown_path};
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
/// Keys of this table are copied if their value is a number, a size, a duration or a boolean. A line that is appended to
/// a config file often ends up in it by mistake.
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
    /// The working directory of the process whose settings are being read. Empty: that of this process.
    directory: PathBuf,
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
    settings.directory.clear();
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
        self.directory = fs::read_link(folder.join("cwd")).unwrap_or_default();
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
        match read_text(path).map(|text| text.parse::<Table>()) {
            Ok(Ok(table)) => self.table("", &table),
            // The error would show the line.
            Ok(Err(_)) => self.head("not valid TOML"),
            Err(error) => self.head(&error),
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
        let name = key.to_lowercase().replace('_', "-").replace("redis-", "redis.");
        let is_confidential = |part: &str| CONFIDENTIAL.iter().any(|word| part.contains(word));
        let is_quantity = value.starts_with(|c: char| c.is_ascii_digit()) || value.parse::<bool>().is_ok();
        let is_tuning = name.starts_with(TUNING) && is_quantity && !is_confidential(&name);
        // A URL can have a password before the @.
        let is_harmless = (HARMLESS.contains(&name.as_str()) || is_tuning) && !value.contains('@');
        // A key in a table of passwords may itself be one, in a file that the node rejects.
        let parts: Vec<&str> = name.split('.').collect();
        let shown = parts.split_inclusive(|part| is_confidential(part)).next().unwrap_or_default().join(".");
        let _infallible = writeln!(self.text, "{shown} = {}", if is_harmless { value } else { "(set)" });
        let path = self.directory.join(value);
        if name == "config" {
            self.files.insert(path);
        // Beside a password stand the names of its user and namespace.
        } else if parts.last().is_some_and(|last| is_confidential(last)) {
            // Reading a pipe could block.
            let content = path.is_file().then(|| read_text(&path).ok()).flatten();
            for line in content.as_deref().unwrap_or(value).lines() {
                let Secret { as_written, meant } = line.trim().into();
                self.secrets.extend(std::iter::once(as_written).chain(meant));
            }
        }
    }
}
