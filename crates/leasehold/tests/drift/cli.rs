//! Generates docs/reference/cli.md from `--help`.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::reference::{check_or_update_page, code_span, markdown_table};

/// Options shared by at least this many commands are documented only once.
const COMMON_OPTION_USES_MIN: usize = 10;

/// Runs `leasehold` with an empty environment and returns its stdout followed by its stderr.
pub(crate) fn cli_output(arguments: &[&str]) -> Result<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_leasehold")).args(arguments).env_clear().output()?;
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// A subcommand, argument or option in a help text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HelpEntry {
    /// The command-line syntax, such as `--ttl <DUR>`.
    pub(crate) syntax: String,
    text: String,
}

impl HelpEntry {
    /// Returns the long flag without its dashes, or an empty string if there is none.
    pub(crate) fn flag(&self) -> &str {
        self.syntax.split("--").nth(1).and_then(|rest| rest.split([' ', '[']).next()).unwrap_or_default()
    }

    /// Returns the environment variable (empty if there is none) and the description as Markdown.
    pub(crate) fn env_var_and_description(&self) -> (&str, String) {
        let parts = self.text.split_once(" [env: ").and_then(|(before, rest)| Some((before, rest.split_once(']')?)));
        let (before, (variable, after)) = parts.unwrap_or((&self.text, ("", "")));
        (variable.trim_end_matches('='), escape_markdown(&format!("{before}{after}")))
    }

    fn table_row(&self) -> [String; 3] {
        let (variable, description) = self.env_var_and_description();
        [code_span(&self.syntax), code_span(variable), description]
    }
}

/// Escapes plain text for Markdown, leaving inline code unchanged.
fn escape_markdown(text: &str) -> String {
    let escape = |(at, part): (usize, &str)| match at % 2 {
        0 => part.replace('<', "\\<").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

/// A parsed help text.
#[derive(Debug, Default)]
pub(crate) struct Help {
    about: String,
    usage: String,
    commands: Vec<HelpEntry>,
    pub(crate) options: Vec<HelpEntry>,
    /// The text after the options, with line breaks preserved.
    notes: String,
}

impl Help {
    pub(crate) fn from_command(command: &[&str]) -> Result<Self> {
        let text = cli_output(&[command, &["--help"]].concat())?;
        let help = Self::parse(&text);
        ensure!(!help.usage.is_empty(), "{command:?} prints no help:\n{text}");
        Ok(help)
    }

    fn parse(text: &str) -> Self {
        let (about, rest) = text.split_once("Usage: ").unwrap_or_default();
        let (usage, rest) = rest.split_once("\n\n").unwrap_or((rest, ""));
        let about = about.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut help = Self { about, usage: usage.replace("\n       ", "\n"), ..Self::default() };
        let mut heading = "";
        for line in rest.lines() {
            let text = line.trim();
            let indent = line.len() - line.trim_start().len();
            // The top level has one section of commands per task.
            let is_command = heading == "Commands:" || help.usage == "leasehold <COMMAND>" && heading != "Options:";
            let entries = if is_command { &mut help.commands } else { &mut help.options };
            if !help.notes.is_empty() || indent == 0 && !text.is_empty() && !is_heading(text) {
                help.notes = help.notes + line.trim_end() + "\n";
            } else if indent == 0 && !text.is_empty() {
                heading = text;
            } else if indent == 2 || indent == 6 && text.starts_with("--") {
                let (syntax, text) = text.split_once("  ").unwrap_or((text, ""));
                entries.push(HelpEntry { syntax: syntax.to_owned(), text: text.trim().to_owned() });
            } else if let Some(entry) = entries.last_mut() {
                let words: Vec<&str> =
                    entry.text.split(' ').chain(text.split(' ')).filter(|it| !it.is_empty()).collect();
                entry.text = words.join(" ");
            }
        }
        help.commands.retain(|command| command.syntax != "help");
        help.options.retain(|option| option.flag() != "help");
        help
    }
}

/// Returns whether `line` is a section heading such as `Options:`.
fn is_heading(line: &str) -> bool {
    line.ends_with(':') && line.split(' ').count() <= 3 && !line.starts_with("Example")
}

/// Collects the help of a command and, recursively, of its subcommands.
fn collect_help(command: &[&str], found: &mut Vec<(String, Help)>) -> Result<()> {
    let help = Help::from_command(command)?;
    let subcommands: Vec<String> = help.commands.iter().map(|entry| entry.syntax.clone()).collect();
    found.push(([&["leasehold"], command].concat().join(" "), help));
    subcommands.iter().try_for_each(|name| collect_help(&[command, &[name]].concat(), found))
}

fn render_section(name: &str, help: &Help, common: &[&HelpEntry]) -> String {
    let mut parts = vec![format!("## {name}"), escape_markdown(&help.about), format!("```text\n{}\n```", help.usage)];
    let link = |entry: &HelpEntry| format!("[`{0}`](#{1}-{0})", entry.syntax, name.replace(' ', "-"));
    if !help.commands.is_empty() {
        parts.push(markdown_table(
            ["Command", "Description"],
            help.commands.iter().map(|it| [link(it), escape_markdown(&it.text)]),
        ));
    }
    let (shared, own): (Vec<&HelpEntry>, Vec<&HelpEntry>) =
        help.options.iter().partition(|option| common.contains(option));
    if name == "leasehold serve" {
        parts.push("See [Settings](settings.md) for its options.".to_owned());
    } else if !own.is_empty() {
        parts
            .push(markdown_table(["Argument", "Variable", "Description"], own.iter().map(|option| option.table_row())));
    }
    if !shared.is_empty() {
        let flags: Vec<String> = shared.iter().map(|option| format!("`--{}`", option.flag())).collect();
        parts.push(format!("[Common options](#common-options): {}.", flags.join(", ")));
    }
    if !help.notes.is_empty() {
        parts.push(format!("```text\n{}```", help.notes));
    }
    parts.iter().map(|part| part.trim()).collect::<Vec<_>>().join("\n\n")
}

#[test]
fn reference_page_for_cli_is_up_to_date() -> Result<()> {
    let mut commands = Vec::new();
    collect_help(&[], &mut commands)?;
    let options = || commands.iter().flat_map(|(_, help)| &help.options);
    let mut common: Vec<&HelpEntry> = Vec::new();
    for option in options() {
        if !common.contains(&option) && options().filter(|other| *other == option).count() >= COMMON_OPTION_USES_MIN {
            common.push(option);
        }
    }
    let sections: Vec<String> = commands.iter().map(|(name, help)| render_section(name, help, &common)).collect();
    let common = markdown_table(["Option", "Variable", "Description"], common.iter().map(|option| option.table_row()));
    check_or_update_page("cli", &[("common options", common), ("commands", sections.join("\n\n"))])
}

#[test]
fn help_is_parsed_in_short_and_long_layouts() {
    let text = "Does\nit\n\nUsage: a b\n\nCommands:\n  get   Gets a\n        lock\n  help  Helps\n\nOptions:\n      \
                --id <ID>\n          A <number>\n          \n          [env: ID=]\n\n  -o, --out  Format\n\nExit: 0\n  or 1\n";
    let help = Help::parse(text);
    assert_eq!([help.about.as_str(), &help.usage, &help.notes], ["Does it", "a b", "Exit: 0\n  or 1\n"]);
    assert_eq!(help.commands, [HelpEntry { syntax: "get".into(), text: "Gets a lock".into() }]);
    let rows: Vec<[String; 3]> = help.options.iter().map(HelpEntry::table_row).collect();
    assert_eq!(rows, [["`--id <ID>`", "`ID`", "A \\<number>"], ["`-o, --out`", "", "Format"]]);
}
