//! The environment variables that tell a command which locks it holds.

use leasehold_cli::args::ClientArgs;
use leasehold_client::MultiGuard;
use leasehold_platform::settings;

/// Variables to set. One without a value is removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Environment(pub(super) Vec<(&'static str, Option<String>)>);

/// Names and tokens of the locks, the lease, and how to reach the cluster.
pub(super) fn for_command(guard: &MultiGuard, client: &ClientArgs) -> Environment {
    let grants: Vec<(&str, u64)> = guard.grants().iter().map(|grant| (grant.name.as_str(), grant.token.0)).collect();
    let mut variables = lock_variables(&grants);
    variables.push(("LEASEHOLD_LEASE", Some(guard.lease().to_string())));
    variables.push(("LEASEHOLD_ENDPOINTS", Some(client.connection.endpoints.join(","))));
    // It is on unless something says otherwise.
    variables.push(("LEASEHOLD_DISCOVER", (!client.connection.discover).then(|| "false".to_owned())));
    variables.extend(namespace_variables(&client.namespace));
    // The command may run in another folder.
    let files = client
        .connection
        .credential_env_vars()
        .into_iter()
        .filter_map(|(name, path)| Some((name, std::path::absolute(path?).ok()?)));
    variables.extend(files.map(|(name, path)| {
        // A pipe has been read to its end, and opening a named one again would block.
        let is_pipe = path.exists() && !path.is_file();
        (name, path.to_str().filter(|_| !is_pipe).map(str::to_owned))
    }));
    Environment(variables)
}

/// Clients that the command starts must read the same namespace, even if it has quotes in its name.
fn namespace_variables(name: &str) -> [(&'static str, Option<String>); 2] {
    let is_clean = settings::clean(name).is_ok_and(|cleaned| cleaned.text == name);
    let verbatim = (!is_clean).then(|| name.to_owned());
    [("LEASEHOLD_NAMESPACE", Some(name.to_owned())), ("LEASEHOLD_NAMESPACE_VERBATIM", verbatim)]
}

/// There is one line for each lock, because names may contain spaces but no line breaks. `LEASEHOLD_TOKEN` is set for a
/// single lock only. With several, a command might use the token of one lock for another.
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
        assert_eq!(two[1], ("LEASEHOLD_TOKEN", None), "one that was inherited is removed");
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
