//! Derives the commands that a report suggests from the one that was run.

use leasehold_command_io::output::{program_command, shell_quote};

/// The arguments of `leasehold chaos`.
pub(super) struct CommandLine(Vec<String>);

impl CommandLine {
    /// Returns the arguments of this process, with the seed.
    pub(super) fn current(seed: u64) -> Self {
        let words = std::env::args_os().skip(2).map(|word| word.to_string_lossy().into_owned());
        Self(words.collect()).with("--seed", &seed.to_string())
    }

    /// Returns the same arguments, with `value` for `flag`.
    pub(super) fn with(&self, flag: &str, value: &str) -> Self {
        let (mut words, mut rest) = (vec![flag.to_owned(), value.to_owned()], self.0.iter().cloned());
        while let Some(word) = rest.next() {
            if word == "--" {
                words.extend([word].into_iter().chain(rest.by_ref()));
            } else if word == flag {
                rest.next();
            } else if !word.starts_with(&format!("{flag}=")) {
                words.push(word);
            }
        }
        Self(words)
    }

    pub(super) fn text(&self) -> String {
        let words: Vec<_> = self.0.iter().map(|word| shell_quote(word)).collect();
        format!("{} chaos {}", program_command(), words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_is_replaced_in_both_forms_but_not_among_the_arguments_of_the_program() {
        let line = CommandLine("--faults=delay --copies 5 -- run --copies 2".split(' ').map(str::to_owned).collect());
        let words = line.with("--copies", "1").with("--faults", "none").0;
        assert_eq!(words.join(" "), "--faults none --copies 1 -- run --copies 2");
    }
}
