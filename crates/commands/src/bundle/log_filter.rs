//! Selects the log lines that go into a bundle.
//!
//! A log file can contain anything, so only lines of a known kind are kept. Collectors add prefixes and wrap lines in
//! JSON, so a kind is recognized anywhere in the line.

/// Modules whose log lines contain no lock names or values at level INFO and above.
const SAFE_LOG_TARGETS: [&str; 6] = [
    "leasehold::",
    "leasehold_consensus::",
    "leasehold_frontend::",
    "leasehold_platform::",
    "leasehold_state_machine::",
    "openraft::",
];
/// Substrings that identify systemd's messages about the service, and the first line of a panic. The panic message
/// itself is on the next line, so it is not matched.
const PROCESS_EVENT_MARKERS: [&str; 3] = ["leasehold.service: ", "leasehold.service - ", " panicked at "];
/// Lowercase names of settings and fields that identify a namespace, a tracked lock or a client.
const IDENTIFYING_FIELDS: [&str; 9] =
    ["namespace", "pattern", "principal", "passwords", "app_id", "app-id", "dapr_store", "dapr-store", "dapr.tokens"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LogSource {
    /// The journal of the node's systemd unit.
    NodeJournal,
    /// A file, which can also contain the output of clients.
    Unknown,
}

#[derive(Debug, PartialEq, Eq)]
enum Sensitivity {
    Safe,
    MayContainNames,
    MayContainSecrets,
}

/// Returns the lines to keep, and the number of omitted lines.
pub(super) fn filter(log: &str, source: LogSource, with_names: bool) -> (String, usize) {
    let (mut kept, mut omitted) = (String::new(), 0);
    for line in log.lines().map(strip_colors).filter(|line| !line.trim().is_empty()) {
        let sensitivity = classify_line(&line, source);
        if sensitivity == Sensitivity::Safe || (with_names && sensitivity == Sensitivity::MayContainNames) {
            kept.extend([line.as_str(), "\n"]);
        } else {
            omitted += 1;
        }
    }
    (kept, omitted)
}

fn classify_line(line: &str, source: LogSource) -> Sensitivity {
    let words: Vec<&str> = line.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let has_word = |wanted: &[&str]| words.iter().any(|word| wanted.contains(word));
    let contains = |text: &str, parts: &[&str]| parts.iter().any(|part| text.contains(part));
    // Lines at these levels can contain requests and Raft log entries. Match substrings rather than words, because a
    // JSON-escaped color code can directly precede the level.
    if contains(line, &["DEBUG", "TRACE"]) {
        return Sensitivity::MayContainSecrets;
    }
    let is_audit = words.windows(2).any(|pair| pair == ["target", "audit"]);
    let is_node_event = has_word(&["INFO", "WARN", "ERROR"]) && contains(line, &SAFE_LOG_TARGETS);
    // A node prints startup errors in this form. Client commands use it too, and their messages contain lock names.
    let is_message = line.starts_with("leasehold: ") || line.contains("]: leasehold: ");
    if is_audit || (is_message && source == LogSource::Unknown) {
        Sensitivity::MayContainNames
    } else if !is_node_event && !is_message && !contains(line, &PROCESS_EVENT_MARKERS) {
        Sensitivity::MayContainSecrets
    } else if contains(&line.to_lowercase(), &IDENTIFYING_FIELDS) {
        Sensitivity::MayContainNames
    } else {
        Sensitivity::Safe
    }
}

/// Removes the color codes that a node writes to a terminal.
fn strip_colors(line: &str) -> String {
    let mut parts = line.split('\u{1b}');
    let first = parts.next();
    first.into_iter().chain(parts.map(|part| part.split_once('m').map_or(part, |(_, rest)| rest))).collect()
}
