//! Logging for server processes. Logs go to stderr and are filtered by `LEASEHOLD_LOG`.
//!
//! Audit lines are always JSON, regardless of the log format, so that programs can parse them. All lines go through
//! [`output_queue`], so logging never blocks.

use std::fmt;
use std::io::{self, IsTerminal, Write};

use leasehold_command_io::output_queue::{self, LineKind};
use leasehold_consensus::AUDIT_TARGET;
use leasehold_platform::settings;
use serde::Deserialize;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{Format, Json, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::escaping_writer::EscapingWriter;
use crate::shutdown_noise;

/// The variable that holds the log filter, for example `debug,openraft=warn`.
const FILTER_VARIABLE: &str = "LEASEHOLD_LOG";

static TEXT_LINES: LineKind = LineKind::new(|lost| describe_lost_lines(LogFormat::Text, lost));
static JSON_LINES: LineKind = LineKind::new(|lost| describe_lost_lines(LogFormat::Json, lost));
static AUDIT_LINES: LineKind = LineKind::new(describe_lost_audit_lines);

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LogFormat {
    /// Human-readable
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Initializes logging. `default` is the filter used if `LEASEHOLD_LOG` is not set. The error is a user-facing message.
pub(crate) fn init(format: LogFormat, default: &str) -> Result<(), String> {
    let variable = settings::read_env_var(FILTER_VARIABLE).map_err(|flaw| format!("{FILTER_VARIABLE}: {flaw}"))?;
    let filter = match variable {
        Some(variable) => parse_filter(&variable.text).map_err(|problem| format!("{FILTER_VARIABLE}: {problem}"))?,
        None => EnvFilter::new(default),
    };
    let color = io::stderr().is_terminal();
    let output = LogOutput(if format == LogFormat::Json { &JSON_LINES } else { &TEXT_LINES });
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(output).with_ansi(color);
    // Otherwise tracing-subscriber writes its own errors directly to stderr, which can block or panic.
    let builder = builder.log_internal_errors(false);
    let started = match format {
        LogFormat::Text => builder.event_format(EventFormatter::new(Format::default())).finish().try_init(),
        LogFormat::Json => {
            builder.json().event_format(EventFormatter::new(Format::default().json())).finish().try_init()
        }
    };
    started.map_err(|error| format!("cannot initialize logging: {error}"))
}

/// Formats audit events as JSON and all other events with `F`.
struct EventFormatter<F> {
    default_format: F,
    audit_format: Format<Json>,
}

impl<F> EventFormatter<F> {
    fn new(default_format: F) -> Self {
        let audit_format = Format::default().json().flatten_event(true).with_current_span(false).with_span_list(false);
        Self { default_format, audit_format }
    }
}

impl<S, N, F> FormatEvent<S, N> for EventFormatter<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        match event.metadata().target() {
            // Writing nothing suppresses the event.
            _ if shutdown_noise::should_suppress(event) => Ok(()),
            AUDIT_TARGET => self.audit_format.format_event(context, writer, event),
            _ => self.default_format.format_event(context, writer, event),
        }
    }
}

/// Queues lines of one kind for stderr. As a `MakeWriter`, it gives audit lines their own kind.
struct LogOutput(&'static LineKind);

impl<'a> MakeWriter<'a> for LogOutput {
    type Writer = EscapingWriter<Self>;

    fn make_writer(&'a self) -> Self::Writer {
        EscapingWriter(Self(self.0))
    }

    fn make_writer_for(&'a self, line: &Metadata<'_>) -> Self::Writer {
        EscapingWriter(Self(if line.target() == AUDIT_TARGET { &AUDIT_LINES } else { self.0 }))
    }
}

/// Each call to `write` must contain one complete line.
impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        output_queue::write_stderr(self.0, line);
        // A failpoint can kill the process right after its log line, for which the tests look.
        if cfg!(feature = "failpoints") && String::from_utf8_lossy(line).contains("leasehold_failpoints") {
            output_queue::flush();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats the line itself, because an event could be filtered out, or be dropped from the queue in turn.
fn describe_lost_lines(format: LogFormat, lost: u64) -> String {
    let (message, target) = ("dropped log lines, because stderr was blocked", module_path!());
    let mut time = String::new();
    let _formatted = SystemTime.format_time(&mut Writer::new(&mut time));
    match format {
        LogFormat::Text => format!("{time}  WARN {target}: {message} lost={lost}"),
        LogFormat::Json => format!(
            r#"{{"timestamp":"{time}","level":"WARN","fields":{{"message":"{message}","lost":{lost}}},"target":"{target}"}}"#
        ),
    }
}

fn describe_lost_audit_lines(lost: u64) -> String {
    format!(r#"{{"act":"lose_lines","lost":{lost},"target":"{AUDIT_TARGET}"}}"#)
}

/// Level names used by other programs, and their `tracing` equivalents.
const LEVEL_ALIASES: [(&str, &str); 9] = [
    ("warning", "warn"),
    ("err", "error"),
    ("critical", "error"),
    ("fatal", "error"),
    ("information", "info"),
    ("notice", "info"),
    ("verbose", "debug"),
    ("all", "trace"),
    ("none", "off"),
];
/// Crate names and the audit target. A bare word in the filter that is not a level must start with one of these.
const KNOWN_TARGETS: [&str; 15] = [
    "leasehold",
    AUDIT_TARGET,
    "openraft",
    "tonic",
    "tower",
    "hyper",
    "h2",
    "axum",
    "tokio",
    "sled",
    "mio",
    "rustls",
    "want",
    "metrics",
    "redis",
];

/// Returns whether a directive contains a semicolon, whitespace or a single colon, none of which can occur in a module
/// path.
fn has_invalid_separator(part: &str) -> bool {
    part.contains(|c: char| c == ';' || c.is_whitespace()) || part.replace("::", "").contains(':')
}

/// Parses a log filter. `EnvFilter` treats a word that is not a level as a module name and silences all other modules,
/// so such a word must name a known crate unless the filter also sets a default level.
fn parse_filter(text: &str) -> Result<EnvFilter, String> {
    let mut parts: Vec<String> = text.split(',').map(|part| part.trim().to_owned()).collect();
    for part in &mut parts {
        let level_start = part.rfind('=').map_or(0, |at| at + 1);
        let level_name = part[level_start..].trim().to_lowercase();
        if let Some((_, canonical)) = LEVEL_ALIASES.iter().find(|(other, _)| *other == level_name) {
            part.replace_range(level_start.., canonical);
        }
    }
    if let Some(part) = parts.iter().find(|part| !part.contains('[') && has_invalid_separator(part)) {
        let suggestion = part.replace([';', ' '], ",").replace("::", "\0").replace(':', "=").replace('\0', "::");
        return Err(format!(
            "{part:?} would disable logging: separate directives with commas and use MODULE=LEVEL, such as {suggestion}"
        ));
    }
    let is_level = |part: &str| part.parse::<LevelFilter>().is_ok();
    let is_unknown = |part: &&String| {
        let is_word = part.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        is_word && !is_level(part) && !KNOWN_TARGETS.iter().any(|name| part.starts_with(name))
    };
    if !parts.iter().any(|part| is_level(part))
        && let Some(word) = parts.iter().find(is_unknown)
    {
        let levels = "off, error, warn, info, debug or trace";
        return Err(format!("{word:?} is not a log level: use {levels}, or MODULE=LEVEL, such as info,openraft=debug"));
    }
    EnvFilter::try_new(parts.join(",")).map_err(|error| format!("{text:?}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_lines_are_reported_in_format_of_log() {
        let text = describe_lost_lines(LogFormat::Text, 7);
        assert!(
            text.ends_with("Z  WARN leasehold::logging: dropped log lines, because stderr was blocked lost=7"),
            "{text}"
        );
        let json: serde_json::Value = serde_json::from_str(&describe_lost_lines(LogFormat::Json, 7)).unwrap();
        assert_eq!((&json["level"], &json["fields"]["lost"]), (&"WARN".into(), &7.into()));
        assert_eq!(describe_lost_audit_lines(7), r#"{"act":"lose_lines","lost":7,"target":"audit"}"#);
    }

    #[test]
    fn filter_accepts_level_aliases() {
        for (text, expected) in [
            ("warning", "warn"),
            ("WARNING", "warn"),
            ("Info", "info"),
            ("none", "off"),
            ("debug, openraft=warning", "openraft=warn,debug"),
            ("openraft", "openraft=trace"),
            ("leasehold_frontend::dapr=debug", "leasehold_frontend::dapr=debug"),
        ] {
            assert_eq!(parse_filter(text).unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn filter_that_would_disable_logging_is_rejected() {
        for text in ["wran", "loud", "yes", "wran,openraft=debug"] {
            assert!(parse_filter(text).unwrap_err().contains("off, error, warn, info, debug or trace"), "{text}");
        }
        assert!(parse_filter("info,jobs").is_ok(), "logging stays enabled");
        for text in ["info;leasehold=debug", "info leasehold=debug", "info,leasehold:debug"] {
            assert!(parse_filter(text).unwrap_err().ends_with("leasehold=debug"), "{text}");
        }
    }
}
