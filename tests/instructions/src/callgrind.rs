//! Runs one benchmark under callgrind.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

/// Only functions whose name contains this string, and their callees, are counted. The binary has exactly one such
/// function.
const COUNTED_FUNCTION: &str = "counted_region";

/// Restricts glibc to the CPU features that every x86-64 processor has. valgrind exposes the host's features, and glibc
/// uses the widest available instructions to copy and compare memory: with AVX, `encode/batch` takes 14% fewer
/// instructions. glibc ignores unknown feature names.
const BASELINE_CPU_TUNABLES: &str = "glibc.cpu.hwcaps=-AVX512F,-AVX512VL,-AVX512BW,-AVX2,-AVX2_Usable,-AVX,-AVX_Fast_Unaligned_Load,-BMI2,\
                               -ERMS,-FSRM,-SSE4_2,-SSE4_1,-SSSE3,-Fast_Unaligned_Copy";

/// An error that prevented a benchmark from being counted.
#[derive(Debug, thiserror::Error)]
pub enum CountError {
    /// valgrind could not be started, or its output could not be read.
    #[error("valgrind: {0}")]
    Io(#[from] io::Error),
    /// The benchmark failed.
    #[error("benchmark {name} failed under valgrind ({status}):\n{stderr}")]
    BenchmarkFailed {
        /// Name of the benchmark.
        name: String,
        /// Exit status of the process.
        status: std::process::ExitStatus,
        /// Standard error of valgrind and the benchmark.
        stderr: String,
    },
    /// The benchmark did not report its operation count.
    #[error("benchmark {name} printed no line \"operations N\" with N of at least 1")]
    NoOperations {
        /// Name of the benchmark.
        name: String,
    },
    /// The counted function was never entered.
    #[error("benchmark {name}: callgrind counted nothing: was the function {COUNTED_FUNCTION} inlined or renamed?")]
    NoInstructions {
        /// Name of the benchmark.
        name: String,
    },
}

/// Counts the instructions per operation of one benchmark by running `program --run NAME` under valgrind.
///
/// # Errors
///
/// Returns an error if valgrind cannot be started, the benchmark fails, or nothing was counted.
pub fn count_instructions(program: &Path, name: &str) -> Result<f64, CountError> {
    let dir = tempfile::tempdir()?;
    let out = dir.path().join("callgrind.out");
    let mut out_option = std::ffi::OsString::from("--callgrind-out-file=");
    out_option.push(&out);
    let mut command = Command::new("valgrind");
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("GLIBC_TUNABLES", BASELINE_CPU_TUNABLES);
    // Disable the allocator's delayed purging, which is the only time-dependent behavior in the program.
    command.env("MIMALLOC_PURGE_DELAY", "-1");
    command.args(["-q", "--tool=callgrind"]).arg(format!("--toggle-collect=*{COUNTED_FUNCTION}*")).arg(out_option);
    let output = command.arg(program).args(["--run", name]).output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(CountError::BenchmarkFailed { name: name.to_owned(), status: output.status, stderr });
    }
    let operations = parse_number_after(&String::from_utf8_lossy(&output.stdout), "operations ");
    let operations = operations.filter(|operations| *operations > 0);
    let operations = operations.ok_or_else(|| CountError::NoOperations { name: name.to_owned() })?;
    let instructions = parse_number_after(&fs::read_to_string(&out)?, "totals: ").filter(|total| *total > 0);
    let instructions = instructions.ok_or_else(|| CountError::NoInstructions { name: name.to_owned() })?;
    Ok(instructions as f64 / operations as f64)
}

/// Parses the number on the first line that starts with `key`.
fn parse_number_after(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.trim().parse().ok()
}

/// Returns the valgrind version.
///
/// # Errors
///
/// Returns an error if valgrind cannot be started.
pub fn valgrind_version() -> io::Result<String> {
    version_line("valgrind")
}

/// Returns the version of the C library.
#[must_use]
pub fn libc_version() -> String {
    version_line("ldd").unwrap_or_else(|_| "unknown".to_owned())
}

fn version_line(program: &str) -> io::Result<String> {
    let output = Command::new(program).arg("--version").output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().unwrap_or("unknown").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn total_is_parsed_from_callgrind_output() {
        let out = "# callgrind format\nversion: 1\nevents: Ir\nsummary: 7\n\nfn=(0) f\n0 7\n\ntotals: 4711\n";
        assert_eq!(parse_number_after(out, "totals: "), Some(4711));
        assert_eq!(parse_number_after("events: Ir\n", "totals: "), None);
        assert_eq!(parse_number_after("totals: many\n", "totals: "), None);
    }
}
