//! Parses and applies the patch for a seeded bug.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use diffy::patch_set::{FileOperation, ParseOptions, PatchSet};

use super::reproducer::Reproducer;
use super::suite::{Suite, TestSelector};

/// The tests that are expected to catch a bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatchingTests {
    pub suite: &'static Suite,
    pub selector: TestSelector,
}

/// A patch that breaks one rule.
#[derive(Debug, Clone)]
pub struct Patch {
    /// The file name without its extension.
    pub name: String,
    /// The rules in RULES.md and the invariants that the patch violates.
    pub rule: String,
    /// The effect of the bug on users.
    pub impact: String,
    /// The bug must be caught by this suite or an earlier one.
    pub suite: &'static Suite,
    /// The tests expected to catch the bug. They run before all others.
    pub caught_by: Option<CatchingTests>,
    /// Simulation faults that are meant to expose this bug, each with a seed that does.
    pub reproducers: Vec<Reproducer>,
    diff: String,
}

impl Patch {
    pub fn read(path: &Path) -> Result<Self> {
        let name = path.file_stem().and_then(|name| name.to_str()).context("a patch has a name")?;
        let text = std::fs::read_to_string(path).with_context(|| format!("patch {}", path.display()))?;
        Self::parse(name, &text).with_context(|| format!("patch {}", path.display()))
    }

    fn parse(name: &str, text: &str) -> Result<Self> {
        let (header, diff) = text.split_once("\n--- ").context("the header or the diff is missing")?;
        let (mut rule, mut impact, mut suite, mut caught_by) = (None, None, None, None);
        let mut reproducers = Vec::new();
        for line in header.lines().filter(|line| !line.is_empty()) {
            let (key, value) = line.split_once(": ").with_context(|| format!("invalid header line {line:?}"))?;
            match key {
                "Rule" => rule = Some(value.to_owned()),
                "Harm" => impact = Some(value.to_owned()),
                "Simulation" => reproducers.push(Reproducer::parse(value)?),
                "Suite" => suite = Some(Suite::from_name(value)?),
                "Caught-by" => {
                    let (suite, selector) = value.split_once(' ').unwrap_or((value, ""));
                    caught_by = Some(CatchingTests {
                        suite: Suite::from_name(suite)?,
                        selector: TestSelector::parse(selector)?,
                    });
                }
                other => bail!("unknown header {other:?}"),
            }
        }
        Ok(Self {
            name: name.to_owned(),
            rule: rule.context("the header lacks Rule")?,
            impact: impact.context("the header lacks Harm")?,
            suite: suite.context("the header lacks Suite")?,
            caught_by,
            reproducers,
            diff: format!("--- {diff}"),
        })
    }

    /// Returns the workspace-relative path and patched content of each modified file, without writing anything. Every
    /// hunk must match in exactly one place.
    pub fn apply(&self, workspace: &Path) -> Result<Vec<(PathBuf, String)>> {
        let mut changed = Vec::new();
        for file in PatchSet::parse(&self.diff, ParseOptions::unidiff()) {
            let file = file.with_context(|| format!("patch {}", self.name))?;
            let FileOperation::Modify { original, modified } = file.operation().strip_prefix(1) else {
                bail!("patch {} makes or removes a file", self.name);
            };
            ensure!(original == modified, "patch {} renames {original}", self.name);
            let text = std::fs::read_to_string(workspace.join(&*original))
                .with_context(|| format!("patch {} changes {original}", self.name))?;
            let patch = file.patch().as_text().context("sources are text")?;
            let lines: Vec<&str> = text.split_inclusive('\n').collect();
            for (number, hunk) in (1..).zip(patch.hunks()) {
                let before: Vec<&str> = hunk.lines().iter().filter_map(original_line).collect();
                let matches = lines.windows(before.len()).filter(|window| *window == before).count();
                let name = &self.name;
                ensure!(matches == 1, "patch {name} does not apply: hunk {number} fits {matches} places of {original}");
            }
            let patched = diffy::apply(&text, patch).with_context(|| format!("patch {} to {original}", self.name))?;
            ensure!(patched != text, "patch {} changes nothing in {original}", self.name);
            changed.push((PathBuf::from(&*original), patched));
        }
        ensure!(!changed.is_empty(), "patch {} has no diff", self.name);
        Ok(changed)
    }
}

/// Returns the line's text in the original file, or `None` for an inserted line.
fn original_line<'a>(line: &diffy::Line<'a, str>) -> Option<&'a str> {
    match *line {
        diffy::Line::Context(text) | diffy::Line::Delete(text) => Some(text),
        diffy::Line::Insert(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_PATCH: &str = "Rule: one\nHarm: two\nSuite: faults\nCaught-by: client a::b\nSimulation: mute, seed 7\n\n\
                        --- a/x/y.rs\n+++ b/x/y.rs\n@@ -1,2 +1,2 @@\n one\n-two\n+three\n";

    fn apply_to_source(source: &str, text: &str) -> Result<Vec<(PathBuf, String)>> {
        let dir = tempfile::tempdir()?;
        std::fs::create_dir(dir.path().join("x"))?;
        std::fs::write(dir.path().join("x/y.rs"), source)?;
        Patch::parse("p", text)?.apply(dir.path())
    }

    #[test]
    fn header_is_parsed_and_invalid_headers_are_rejected() {
        let patch = Patch::parse("p", SAMPLE_PATCH).unwrap();
        assert_eq!((patch.rule.as_str(), patch.impact.as_str(), patch.suite.name), ("one", "two", "faults"));
        let expected = patch.caught_by.unwrap();
        assert_eq!((expected.suite.name, expected.selector), ("client", TestSelector::parse("a::b").unwrap()));
        assert_eq!(patch.reproducers, [Reproducer::parse("mute, seed 7").unwrap()]);
        for missing in ["Rule: one\n", "Harm: two\n", "Suite: faults\n"] {
            assert!(Patch::parse("p", &SAMPLE_PATCH.replace(missing, "")).is_err(), "{missing}");
        }
        assert!(Patch::parse("p", &SAMPLE_PATCH.replace("faults", "some other day")).is_err());
        assert!(Patch::parse("p", &SAMPLE_PATCH.replace("Harm", "Charm")).is_err());
    }

    #[test]
    fn hunk_applies_at_shifted_offset() {
        let changed = apply_to_source("zero\none\ntwo\n", SAMPLE_PATCH).unwrap();
        assert_eq!(changed, [(PathBuf::from("x/y.rs"), "zero\none\nthree\n".to_owned())]);
    }

    #[test]
    fn hunk_with_no_match_or_two_matches_is_rejected() {
        let nowhere = apply_to_source("one\nfour\n", SAMPLE_PATCH).unwrap_err().to_string();
        assert!(nowhere.contains("fits 0 places"), "{nowhere}");
        let twice = apply_to_source("one\ntwo\none\ntwo\n", SAMPLE_PATCH).unwrap_err().to_string();
        assert!(twice.contains("fits 2 places"), "{twice}");
    }
}
