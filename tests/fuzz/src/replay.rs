//! Replays each target's saved corpus and generated seeds without a fuzzer.

use std::fs;
use std::path::Path;

/// A fuzz target: its name, an entry point that returns whether the input was accepted, and a function that generates
/// seeds from real data.
pub(crate) type FuzzTarget = (&'static str, fn(&[u8]) -> bool, fn() -> Vec<Vec<u8>>);

/// Prints which input was running if a target panics.
struct PanicReporter<'a>(&'a str, String);

impl Drop for PanicReporter<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("fuzz target {} failed on {}", self.0, self.1);
        }
    }
}

/// Runs the seeds and the corpus of each target. Seeds are real data, so every seed must be accepted, regardless of the
/// encoding version.
pub(crate) fn replay_corpus(fuzz_dir: &Path, targets: &[FuzzTarget]) {
    for (name, run, seeds) in targets {
        let seeds = seeds();
        assert!(!seeds.is_empty(), "{name} has no seeds");
        for (number, seed) in seeds.iter().enumerate() {
            let _reporter = PanicReporter(name, format!("seed {number}"));
            assert!(run(seed), "{name} rejected seed {number}");
        }
        let path = fuzz_dir.join(format!("corpus/{name}.txt"));
        let corpus = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        assert!(!corpus.is_empty(), "{name} has no corpus");
        for (number, line) in (1..).zip(corpus.lines()) {
            let _reporter = PanicReporter(name, format!("{}:{number}", path.display()));
            run(&percent_decode(line));
        }
        println!("{name}: {} seeds, {} inputs", seeds.len(), corpus.lines().count());
    }
}

/// Decodes a percent-encoded line.
fn percent_decode(line: &str) -> Vec<u8> {
    let mut parts = line.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).expect("two hexadecimal digits follow each %"));
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    bytes
}
