//! The memory usage and memory limit of this process.

use std::fs;
use std::path::{Path, PathBuf};

use procfs_core::{FromRead as _, ProcessCGroup, ProcessCGroups};

/// Returns the machine's total memory or the cgroup limit, whichever is lower. Returns `None` if neither is available.
#[must_use]
pub fn limit_bytes() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| parse_size_field(&text, "MemTotal:"));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits =
        cgroup_limit_files(&groups).into_iter().filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
    limits.chain(machine).min()
}

/// Returns the resident memory of this process, excluding file-backed pages.
#[must_use]
pub fn used_bytes() -> Option<u64> {
    parse_size_field(&fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// Parses a line such as `MemTotal: 2048 kB` and returns the size in bytes.
///
/// procfs fails the test below: it rejects a whole file that lacks a field, as `/proc/meminfo` does under gVisor.
fn parse_size_field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = value.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib << 10)
}

/// Returns the memory limit files of the process's cgroup and all its ancestors. Inside a container, only the root
/// cgroup's file exists.
fn cgroup_limit_files(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for ProcessCGroup { controllers, pathname, .. } in
        ProcessCGroups::from_read(groups.as_bytes()).into_iter().flatten()
    {
        let (root, file) = match &controllers[..] {
            [] => ("/sys/fs/cgroup", "memory.max"),
            list if list.iter().any(|name| name == "memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => continue,
        };
        let groups = Path::new(&pathname).ancestors();
        files.extend(groups.map(|group| Path::new(root).join(group.strip_prefix("/").unwrap_or(group)).join(file)));
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_files_include_all_ancestor_cgroups() {
        let files = |groups: &str| {
            cgroup_limit_files(groups).iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            files("0::/a/b\n"),
            "/sys/fs/cgroup/a/b/memory.max /sys/fs/cgroup/a/memory.max /sys/fs/cgroup/memory.max"
        );
        assert_eq!(files("5:cpu:/x\n4:memory:/\n"), "/sys/fs/cgroup/memory/memory.limit_in_bytes");
        assert_eq!(parse_size_field("MemTotal:       2048 kB\nMemFree: 1 kB\n", "MemTotal:"), Some(2 << 20));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
    fn used_memory_is_positive_and_below_limit() {
        let (used, limit) = (used_bytes().unwrap(), limit_bytes().unwrap());
        assert!(used > 0 && used < limit, "{used} of {limit}");
    }
}
