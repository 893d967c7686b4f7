//! Completes a "nothing found" message with the namespace that was searched, and with other namespaces that have a match.

use std::collections::BTreeSet;

use leasehold_client::{Client, LockInfo};
use leasehold_command_io::output::sanitize;

/// Bounds the search if many locks share the prefix.
const PAGES_MAX: usize = 3;
const NAMES_MAX: usize = 5;

/// Reports that the lock `name` is not held, or not with `token`. `detail` is a suffix such as `: expired`.
/// If there is one, this namespace has a record of the lock, so the others are not searched.
pub(super) async fn not_held_text(client: &Client, name: &str, token: Option<u64>, detail: &str) -> String {
    let token = token.map(|token| format!(" with token {token}")).unwrap_or_default();
    let namespace = &client.options().namespace;
    let detail = if detail.is_empty() { &lock_hint(client, name).await } else { detail };
    format!("{} is not held{token} in namespace {namespace:?}{detail}", sanitize(name))
}

/// Returns a message suffix that names the other namespaces in which the lock `name` is in use. It may be empty.
pub(super) async fn lock_hint(client: &Client, name: &str) -> String {
    search(client, name, |lock| lock.name == name).await.hint("a lock with this name is")
}

/// Like [`lock_hint`], for the locks with this prefix that pass `filter`.
pub(super) async fn prefix_hint(client: &Client, prefix: &str, filter: impl Fn(&LockInfo) -> bool) -> String {
    search(client, prefix, filter).await.hint("there are some")
}

#[derive(Default)]
struct Matches {
    namespaces: BTreeSet<String>,
    is_partial: bool,
}

/// The cluster lists only the namespaces that the client may read. An error ends the search.
async fn search(client: &Client, prefix: &str, filter: impl Fn(&LockInfo) -> bool) -> Matches {
    let (mut matches, mut page_token) = (Matches::default(), String::new());
    for _ in 0..PAGES_MAX {
        let Ok(page) = client.list_page_in_all_namespaces(prefix, &page_token).await else { break };
        let others = page.locks.into_iter().filter(|lock| lock.namespace != client.options().namespace && filter(lock));
        matches.namespaces.extend(others.map(|lock| lock.namespace));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    Matches { is_partial: !page_token.is_empty(), ..matches }
}

impl Matches {
    fn hint(&self, subject: &str) -> String {
        let names: Vec<_> = self.namespaces.iter().take(NAMES_MAX).map(|name| format!("{name:?}")).collect();
        let list = names.join(", ");
        let found = match names.len() {
            0 => String::new(),
            1 => format!("; {subject} in namespace {list} (see --namespace)"),
            _ => format!("; {subject} in namespaces {list} (see --namespace)"),
        };
        let has_more = self.is_partial || self.namespaces.len() > NAMES_MAX;
        if has_more { format!("{found}; `leasehold ls -A --all` lists all namespaces") } else { found }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_hint_names_the_command_for_a_full_search() {
        for (count, is_partial, is_incomplete) in
            [(0, false, false), (5, false, false), (6, false, true), (0, true, true)]
        {
            let matches = Matches { namespaces: (0..count).map(|team| format!("team-{team}")).collect(), is_partial };
            let hint = matches.hint("it is");
            assert_eq!((hint.matches("team-").count(), hint.contains("ls -A")), (count.min(NAMES_MAX), is_incomplete));
        }
    }
}
