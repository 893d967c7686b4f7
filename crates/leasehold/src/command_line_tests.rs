//! Flags, and the variables that stand in for them.

use leasehold_cli::args::ClientArgs;

use super::*;

/// Reads this line with these variables.
pub(crate) fn read(line: &str, variables: &[(&str, &str)]) -> Result<CommandLine, String> {
    let line = std::iter::once("leasehold").chain(line.split(' ')).map(Into::into).collect();
    let lookup = |name: &str| {
        let found = variables.iter().find(|(variable, _)| name == *variable);
        // The variables of the test process itself do not count.
        Some(found.map_or("", |(_, text)| *text).into())
    };
    read_from(line, &lookup).map_err(|refusal| match refusal {
        Refusal::Line(error) => error.to_string(),
        Refusal::Variable(failure) => failure.message,
    })
}

/// The arguments of `ls`, and the remarks.
fn ls(line: &str, variables: &[(&str, &str)]) -> (ClientArgs, Vec<String>) {
    let CommandLine { verb, remarks } = read(line, variables).unwrap();
    let Verb::Ls(args) = verb else { panic!("ls") };
    (args.client, remarks)
}

#[test]
fn a_namespace_is_the_same_whoever_has_read_the_line() {
    for raw in ["\"prod\"", "'prod'", "prod ", "prod\r", "\u{feff}prod"] {
        let (client, remarks) = ls("ls", &[("LEASEHOLD_NAMESPACE", raw)]);
        assert_eq!(client.options().namespace, "prod", "{raw:?}");
        assert!(remarks.len() == 1 && remarks[0].starts_with("LEASEHOLD_NAMESPACE: "), "{remarks:?}");
    }
    for nothing in ["", " ", "\"\""] {
        let (client, remarks) = ls("ls", &[("LEASEHOLD_NAMESPACE", nothing)]);
        assert_eq!((client.options().namespace.as_str(), remarks.len()), ("default", 0), "{nothing:?}");
    }
}

#[test]
fn quotes_that_came_through_a_shell_are_text() {
    for typed in ["'prod'", "it's", "\"a"] {
        let (client, remarks) = ls(&format!("ls --namespace {typed}"), &[("LEASEHOLD_NAMESPACE", "\"other\"")]);
        assert_eq!(client.options().namespace, typed);
        assert_eq!(remarks.len(), usize::from(typed == "'prod'"), "{remarks:?}");
    }
    for typed in ["team\u{a0}a", "Ko\u{308}ln"] {
        let (client, remarks) = ls("ls", &[("LEASEHOLD_NAMESPACE", typed)]);
        assert_eq!((client.options().namespace.as_str(), remarks.len()), (typed, 1), "{remarks:?}");
    }
    let told = [("LEASEHOLD_NAMESPACE", "'prod'"), ("LEASEHOLD_NAMESPACE_VERBATIM", "'prod'")];
    assert_eq!(ls("ls", &told).0.options().namespace, "'prod'", "by a lock around this");
}

#[test]
fn endpoints_are_addresses_without_what_stands_around_them() {
    for raw in ["\"a:1,b:2\"", "a:1, b:2", "'a:1','b:2'", "a:1,b:2,\r\n"] {
        let (client, remarks) = ls("ls", &[("LEASEHOLD_ENDPOINTS", raw)]);
        assert_eq!((client.options().endpoints, remarks.len()), (vec!["a:1".into(), "b:2".into()], 0), "{raw:?}");
    }
    assert_eq!(ls("ls", &[("LEASEHOLD_ENDPOINTS", "")]).0.options().endpoints, ["127.0.0.1:7400"]);
}

#[test]
fn what_cannot_be_taken_is_refused_where_it_is_asked_for() {
    let slip = [("LEASEHOLD_NAMESPACE", "\"prod"), ("LEASEHOLD_NODE_ID", "'one'")];
    let refusal = read("ls", &slip).unwrap_err();
    assert!(refusal.starts_with("LEASEHOLD_NAMESPACE: ") && refusal.ends_with("write prod"), "{refusal}");
    assert!(read("ls --namespace prod", &slip).is_ok(), "a flag wins");
    assert!(read("dev", &slip).is_ok(), "it has no namespace");
    let refusal = read("serve", &slip).unwrap_err();
    assert!(refusal.starts_with("LEASEHOLD_NODE_ID: ") && refusal.contains("--node-id"), "{refusal}");
    let refusal = read("serve --node-id two", &slip).unwrap_err();
    assert!(refusal.contains("two") && !refusal.contains("LEASEHOLD"), "{refusal}");
}

#[test]
fn a_node_knows_where_its_settings_were_given() {
    let variables = [("LEASEHOLD_NODE_ID", "\"1\""), ("LEASEHOLD_DATA_DIR", "'d'"), ("LEASEHOLD_BOOTSTRAP", "yes ")];
    let Verb::Serve(args) = read("serve --listen a:1", &variables).unwrap().verb else { panic!("serve") };
    assert_eq!(args.given.variable("node-id"), Some("LEASEHOLD_NODE_ID"));
    assert_eq!(args.given.raw("data-dir"), Some(OsStr::new("'d'")));
    assert!(args.given.by_flag("listen") && !args.given.by_flag("data-dir"));
    assert_eq!(args.given.variable("peers"), None, "set to nothing");
}

#[test]
fn a_lock_whose_name_another_host_may_read_otherwise_is_told_of() {
    let remarks = |name: &str| read(&format!("acquire {name}"), &[]).unwrap().remarks;
    for (name, what) in [("\"nightly\"", "quotes"), ("nightly\u{a0}", "spaces"), ("nightly\r", "spaces")] {
        assert!(remarks(name).len() == 1 && remarks(name)[0].contains(what), "{name:?}: {:?}", remarks(name));
    }
    for name in ["nightly", "it's", "a\"b\""] {
        assert_eq!(remarks(name), [""; 0], "{name:?}");
    }
}

#[test]
fn a_password_in_a_variable_may_have_any_signs_and_is_shown_nowhere() {
    for typed in ["$esame#1", "'$esame'", "\"$esame"] {
        let variables = [("LEASEHOLD_CONSOLE_PASSWORD", typed)];
        let Verb::Serve(args) = read("serve", &variables).unwrap().verb else { panic!("serve") };
        assert!(!format!("{args:?}").contains("esame"), "{args:?}");
        let help = read("serve --help", &variables).unwrap_err();
        assert!(help.contains("LEASEHOLD_CONSOLE_PASSWORD") && !help.contains("esame"), "{help}");
    }
}
