//! Tests for parsing flags and their environment variables.

use leasehold_command_connection::args::ClientArgs;

use super::*;

pub(crate) fn parse_with_env(line: &str, variables: &[(&str, &str)]) -> Result<CommandLine, String> {
    let line: Vec<OsString> = std::iter::once("leasehold").chain(line.split(' ')).map(Into::into).collect();
    let lookup = |name: &str| {
        let found = variables.iter().find(|(variable, _)| name == *variable);
        // Isolate the test from the real environment.
        Some(found.map_or("", |(_, text)| *text).into())
    };
    parse_from(command_for(&line), line, &lookup).map_err(|rejection| match rejection {
        CommandLineError::Clap(error) => error.to_string(),
        CommandLineError::Variable(failure) => failure.message,
    })
}

/// Parses an `ls` command line and returns its client arguments and the warnings.
fn parse_ls(line: &str, variables: &[(&str, &str)]) -> (ClientArgs, Vec<String>) {
    let CommandLine { subcommand, warnings } = parse_with_env(line, variables).unwrap();
    let CliCommand::Client(leasehold_commands::ClientCommand::Ls(args)) = subcommand else { panic!("ls") };
    (args.client, warnings)
}

#[test]
fn namespace_variable_is_stripped_of_quotes_and_whitespace() {
    for raw in ["\"prod\"", "'prod'", "prod ", "prod\r", "\u{feff}prod"] {
        let (client, warnings) = parse_ls("ls", &[("LEASEHOLD_NAMESPACE", raw)]);
        assert_eq!(client.options().namespace, "prod", "{raw:?}");
        assert!(warnings.len() == 1 && warnings[0].starts_with("LEASEHOLD_NAMESPACE: "), "{warnings:?}");
    }
    for empty in ["", " ", "\"\""] {
        let (client, warnings) = parse_ls("ls", &[("LEASEHOLD_NAMESPACE", empty)]);
        assert_eq!((client.options().namespace.as_str(), warnings.len()), ("default", 0), "{empty:?}");
    }
}

#[test]
fn namespace_flag_and_verbatim_variable_keep_quotes() {
    for input in ["'prod'", "it's", "\"a"] {
        let (client, warnings) = parse_ls(&format!("ls --namespace {input}"), &[("LEASEHOLD_NAMESPACE", "\"other\"")]);
        assert_eq!(client.options().namespace, input);
        assert_eq!(warnings.len(), usize::from(input == "'prod'"), "{warnings:?}");
    }
    for input in ["team\u{a0}a", "Ko\u{308}ln"] {
        let (client, warnings) = parse_ls("ls", &[("LEASEHOLD_NAMESPACE", input)]);
        assert_eq!((client.options().namespace.as_str(), warnings.len()), (input, 1), "{warnings:?}");
    }
    let variables = [("LEASEHOLD_NAMESPACE", "'prod'"), ("LEASEHOLD_NAMESPACE_VERBATIM", "'prod'")];
    assert_eq!(parse_ls("ls", &variables).0.options().namespace, "'prod'", "set by an outer lock");
}

#[test]
fn endpoints_variable_is_stripped_of_quotes_and_whitespace() {
    for raw in ["\"a:1,b:2\"", "a:1, b:2", "'a:1','b:2'", "a:1,b:2,\r\n"] {
        let (client, warnings) = parse_ls("ls", &[("LEASEHOLD_ENDPOINTS", raw)]);
        assert_eq!((client.options().endpoints, warnings.len()), (vec!["a:1".into(), "b:2".into()], 0), "{raw:?}");
    }
    assert_eq!(parse_ls("ls", &[("LEASEHOLD_ENDPOINTS", "")]).0.options().endpoints, ["127.0.0.1:7400"]);
}

#[test]
fn every_variable_is_parsed_without_the_other_flags() {
    let mut names = BTreeSet::new();
    collect_variables(&Cli::command(), &mut names);
    assert!(names.contains("LEASEHOLD_REHEARSE_FROM"), "{names:?}");
    let (root, mut variables) = (Cli::command(), Vec::new());
    let subcommands = root.get_subcommands().flat_map(|group| group.get_subcommands().chain([group]));
    let line: Vec<OsString> = subcommands.map(|subcommand| subcommand.get_name().into()).collect();
    apply_env_defaults(root, &line, &|name| names.contains(name).then(|| "true".into()), &mut variables);
    assert_eq!(variables.into_iter().map(|variable| variable.name).collect::<BTreeSet<_>>(), names);
}

#[test]
fn variables_apply_to_aliases_and_nested_subcommands() {
    assert_eq!(parse_ls("list", &[("LEASEHOLD_NAMESPACE", "'prod'")]).0.options().namespace, "prod");
    let error = parse_with_env("access list", &[("LEASEHOLD_DISCOVER", "perhaps")]).unwrap_err();
    assert!(error.starts_with("LEASEHOLD_DISCOVER: "), "{error}");
}

#[test]
fn invalid_variable_is_rejected_only_by_commands_that_use_it() {
    let invalid_variables = [("LEASEHOLD_NAMESPACE", "\"prod"), ("LEASEHOLD_NODE_ID", "'one'")];
    let error = parse_with_env("ls", &invalid_variables).unwrap_err();
    assert!(error.starts_with("LEASEHOLD_NAMESPACE: ") && error.ends_with("write prod"), "{error}");
    assert!(parse_with_env("ls --namespace prod", &invalid_variables).is_ok(), "the flag takes precedence");
    assert!(parse_with_env("dev", &invalid_variables).is_ok(), "dev takes no namespace");
    let error = parse_with_env("serve", &invalid_variables).unwrap_err();
    assert!(error.starts_with("LEASEHOLD_NODE_ID: ") && error.contains("--node-id"), "{error}");
    let error = parse_with_env("serve --node-id two", &invalid_variables).unwrap_err();
    assert!(error.contains("two") && !error.contains("LEASEHOLD"), "{error}");
}

#[test]
fn every_variable_with_a_path_may_contain_a_dollar_sign() {
    for variable in ["LEASEHOLD_DATA_DIR", "LEASEHOLD_REHEARSE_FROM", "LEASEHOLD_CLUSTER_SIZE_FILE"] {
        assert_eq!(parse_with_env("serve", &[(variable, "/srv/$team/a")]).err(), None, "{variable}");
    }
    assert!(parse_with_env("serve", &[("LEASEHOLD_ADVERTISE", "$host:7400")]).is_err());
}

#[test]
fn serve_records_source_of_each_setting() {
    let variables = [("LEASEHOLD_NODE_ID", "\"1\""), ("LEASEHOLD_DATA_DIR", "'d'"), ("LEASEHOLD_BOOTSTRAP", "yes ")];
    let CliCommand::Serve(args) = parse_with_env("serve --listen a:1", &variables).unwrap().subcommand else {
        panic!("serve")
    };
    assert_eq!(args.sources.variable_name("node-id"), Some("LEASEHOLD_NODE_ID"));
    assert_eq!(args.sources.raw_value("data-dir"), Some(OsStr::new("'d'")));
    assert!(args.sources.is_set_by_flag("listen") && !args.sources.is_set_by_flag("data-dir"));
    assert_eq!(args.sources.variable_name("peers"), None, "empty value");
}

#[test]
fn lock_name_with_surrounding_quotes_or_spaces_causes_warning() {
    let warnings = |name: &str| parse_with_env(&format!("acquire {name}"), &[]).unwrap().warnings;
    for (name, expected) in [("\"nightly\"", "quotes"), ("nightly\u{a0}", "spaces"), ("nightly\r", "spaces")] {
        assert!(warnings(name).len() == 1 && warnings(name)[0].contains(expected), "{name:?}: {:?}", warnings(name));
    }
    for name in ["nightly", "it's", "a\"b\""] {
        assert_eq!(warnings(name), [""; 0], "{name:?}");
    }
}

#[test]
fn password_variable_accepts_any_characters_and_is_never_printed() {
    for password in ["$esame#1", "'$esame'", "\"$esame"] {
        let variables = [("LEASEHOLD_CONSOLE_PASSWORD", password)];
        let CliCommand::Serve(args) = parse_with_env("serve", &variables).unwrap().subcommand else { panic!("serve") };
        assert!(!format!("{args:?}").contains("esame"), "{args:?}");
        let help = parse_with_env("serve --help", &variables).unwrap_err();
        assert!(help.contains("LEASEHOLD_CONSOLE_PASSWORD") && !help.contains("esame"), "{help}");
    }
}
