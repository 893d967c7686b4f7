//! The environment variables that describe the held locks to the command.

use leasehold_client::MultiGuard;
use leasehold_command_connection::args::ClientArgs;
use leasehold_platform::settings;

use crate::lock_format::slot_list;
use crate::wait_reporter::{ENCLOSING_TOKENS_VARIABLE, enclosing_tokens};

/// Variables to set. A value of `None` removes the variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Environment(pub(super) Vec<(&'static str, Option<String>)>);

/// Returns the variables for the lock names, the tokens, the slots, the lease and the connection settings.
pub(super) fn command_env(guard: &MultiGuard, client: &ClientArgs) -> Environment {
    let grants: Vec<(&str, u64)> = guard.grants().iter().map(|grant| (grant.name.as_str(), grant.token.0)).collect();
    let mut variables = lock_variables(&grants);
    variables.extend(slot_variables(guard));
    let tokens = enclosing_tokens().into_iter().chain(grants.iter().map(|(_, token)| *token));
    let tokens: Vec<String> = tokens.map(|token| token.to_string()).collect();
    variables.push((ENCLOSING_TOKENS_VARIABLE, Some(tokens.join(" "))));
    variables.push(("LEASEHOLD_LEASE", Some(guard.lease().to_string())));
    variables.push(("LEASEHOLD_ENDPOINTS", Some(client.connection.endpoints.join(","))));
    // Discovery is on by default.
    variables.push(("LEASEHOLD_DISCOVER", (!client.connection.discover).then(|| "false".to_owned())));
    variables.extend(namespace_variables(&client.namespace));
    // Make paths absolute, because the command may change its working directory.
    let files = client.connection.credential_env_vars();
    let files = files.into_iter().filter_map(|(name, path)| Some((name, std::path::absolute(path?).ok()?)));
    variables.extend(files.map(|(name, path)| {
        // Omit pipes: they have already been drained, and reopening a named pipe would block.
        let is_pipe = path.exists() && !path.is_file();
        (name, path.to_str().filter(|_| !is_pipe).map(str::to_owned))
    }));
    Environment(variables)
}

/// Returns `LEASEHOLD_NAMESPACE` and, if needed, `LEASEHOLD_NAMESPACE_VERBATIM`. The latter stops clients started by
/// the command from stripping quotes that are part of the name.
fn namespace_variables(name: &str) -> [(&'static str, Option<String>); 2] {
    let is_clean = settings::clean(name).is_ok_and(|cleaned| cleaned.text == name);
    let verbatim = (!is_clean).then(|| name.to_owned());
    [("LEASEHOLD_NAMESPACE", Some(name.to_owned())), ("LEASEHOLD_NAMESPACE_VERBATIM", verbatim)]
}

/// Returns the variables for the lock names and tokens, with one line per lock, because names may contain spaces but
/// not newlines. `LEASEHOLD_TOKEN` is set only for a single lock, so that a command cannot use one lock's token for
/// another.
fn lock_variables(grants: &[(&str, u64)]) -> Vec<(&'static str, Option<String>)> {
    let lines = |line: fn(&(&str, u64)) -> String| grants.iter().map(line).collect::<Vec<_>>().join("\n");
    let token = match grants {
        [(_, token)] => Some(token.to_string()),
        _ => None,
    };
    vec![
        ("LEASEHOLD_LOCK", Some(lines(|(name, _)| (*name).to_owned()))),
        ("LEASEHOLD_TOKEN", token),
        ("LEASEHOLD_TOKENS", Some(lines(|(name, token)| format!("{token} {name}")))),
    ]
}

/// Returns the variables for the slots, in the same form as those for the tokens. They are removed if the grants have
/// no slots, so that the command cannot mistake an inherited slot for its own.
fn slot_variables(guard: &MultiGuard) -> [(&'static str, Option<String>); 2] {
    let slot = match guard.grants() {
        [grant] => guard.slot_of(&grant.name).map(|slot| slot.to_string()),
        _ => None,
    };
    let line = |name: &str| {
        Some(slot_list(guard.slots_of(name))).filter(|slots| !slots.is_empty()).map(|slots| format!("{slots} {name}"))
    };
    let lines: Option<Vec<String>> = guard.grants().iter().map(|grant| line(&grant.name)).collect();
    [("LEASEHOLD_SLOT", slot), ("LEASEHOLD_SLOTS", lines.map(|lines| lines.join("\n")))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_variable_is_set_for_single_lock_and_lists_have_line_per_lock() {
        let one = lock_variables(&[("a b", 7)]);
        assert_eq!(one[0], ("LEASEHOLD_LOCK", Some("a b".to_owned())));
        assert_eq!(one[1], ("LEASEHOLD_TOKEN", Some("7".to_owned())));
        assert_eq!(one[2], ("LEASEHOLD_TOKENS", Some("7 a b".to_owned())));
        let two = lock_variables(&[("a", 7), ("b", 8)]);
        assert_eq!(two[0], ("LEASEHOLD_LOCK", Some("a\nb".to_owned())));
        assert_eq!(two[1], ("LEASEHOLD_TOKEN", None), "an inherited token is removed");
        assert_eq!(two[2], ("LEASEHOLD_TOKENS", Some("7 a\n8 b".to_owned())));
    }
    #[test]
    fn quoted_namespace_is_passed_to_command_verbatim() {
        for (name, verbatim) in [("prod", None), ("it's", None), ("'prod'", Some("'prod'")), ("\"a", Some("\"a"))] {
            let [(_, plain), (variable, verbatim_value)] = namespace_variables(name);
            assert_eq!((plain.as_deref(), verbatim_value.as_deref()), (Some(name), verbatim));
            assert_eq!(variable, "LEASEHOLD_NAMESPACE".to_owned() + settings::VERBATIM_SUFFIX);
            let read = settings::clean_env_value(&name.into(), verbatim_value.map(Into::into).as_ref());
            assert_eq!(read.unwrap().unwrap().text, name);
        }
    }
}
