//! Runs the commands of docs/observe.md against `leasehold dev`, and checks the columns of the tables that they print.

use anyhow::{Result, ensure};
use leasehold_system_tests::{DevNode, code_blocks};

/// Returns the words of each header line. The rows are not compared, because their counts and times vary.
fn table_headers(output: &str) -> Vec<Vec<&str>> {
    let is_header = |line: &&str| !line.is_empty() && line.chars().all(|c| c.is_ascii_uppercase() || c == ' ');
    output.lines().filter(is_header).map(|line| line.split_whitespace().collect()).collect()
}

#[test]
fn observe_page_commands_print_the_documented_tables() -> Result<()> {
    let dev = DevNode::start()?;
    // The page starts with a lock that is held.
    dev.run_shell("leasehold acquire stock --ttl 1h")?;
    let blocks = code_blocks(include_str!("../../../../docs/observe.md"));
    let mut table_count = 0;
    for (index, commands) in blocks.iter().enumerate().filter(|(_, block)| block.language == "sh") {
        // A rate limit needs a principal, and so a cluster with a secret. The CLI's own tests check its table.
        if commands.text.starts_with("leasehold rate-limit") {
            continue;
        }
        let printed = dev.run_shell(&commands.text.replace("--held-longer-than 10s", "--held-longer-than 1ms"))?;
        let Some(expected) = blocks.get(index + 1).filter(|block| block.language == "text") else { continue };
        let headers = table_headers(&expected.text);
        let all = table_headers(&printed);
        let is_match =
            if expected.text.starts_with('…') { all.ends_with(&headers) } else { all.starts_with(&headers) };
        ensure!(is_match, "{}prints\n{printed}", commands.text);
        table_count += headers.len();
    }
    ensure!(table_count >= 7, "only {table_count} tables were found");
    Ok(())
}
