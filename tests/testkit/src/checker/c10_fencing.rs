//! C10: a fenced resource loses no updates. Such a resource rejects both reads and writes with a token lower than the
//! highest it has seen. A lock alone cannot guarantee this, because its holder may be paused past the end of its lease
//! and then resume in the middle of a write.

use super::report::{Invariant::C10, Report};

/// A read or write of a resource. Accesses are recorded in arrival order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceAccess {
    /// The read of a read-modify-write cycle.
    Read {
        /// The reader's fencing token.
        token: u64,
    },
    /// An attempt to replace the current version.
    Write {
        /// The writer's fencing token.
        token: u64,
        /// The version that the writer had read.
        read_version: u64,
        /// Whether the resource accepted the write.
        accepted: bool,
    },
}

/// An external resource that clients update under a lock with read-modify-write cycles. Each accepted write creates a
/// new version. The resource optionally enforces fencing tokens, and records its accesses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resource {
    fenced: bool,
    version: u64,
    highest_token: u64,
    accesses: Vec<ResourceAccess>,
}

impl Resource {
    /// Creates a resource that rejects tokens lower than the highest it has seen.
    #[must_use]
    pub fn fenced() -> Self {
        Self { fenced: true, ..Self::default() }
    }

    /// Creates a resource that accepts every token.
    #[must_use]
    pub fn unfenced() -> Self {
        Self::default()
    }

    /// Returns the current version, or `None` if the token is rejected.
    pub fn read(&mut self, token: u64) -> Option<u64> {
        if !self.admit_token(token) {
            return None;
        }
        self.accesses.push(ResourceAccess::Read { token });
        Some(self.version)
    }

    /// Writes an update based on `read_version`. Returns whether the write was accepted.
    pub fn write(&mut self, token: u64, read_version: u64) -> bool {
        let accepted = self.admit_token(token);
        self.accesses.push(ResourceAccess::Write { token, read_version, accepted });
        self.version += u64::from(accepted);
        accepted
    }

    fn admit_token(&mut self, token: u64) -> bool {
        let admitted = !self.fenced || token >= self.highest_token;
        if admitted {
            self.highest_token = self.highest_token.max(token);
        }
        admitted
    }

    /// Returns the number of accepted writes.
    #[must_use]
    pub fn accepted_writes(&self) -> usize {
        self.accesses.iter().filter(|access| matches!(access, ResourceAccess::Write { accepted: true, .. })).count()
    }

    /// Returns the number of versions that were overwritten by a writer that had not read them.
    #[must_use]
    pub fn lost_updates(&self) -> usize {
        find_lost_updates(&self.accesses).len()
    }
}

/// Finds accepted writes that were based on an older version than the one they replaced. Returns the access index, the
/// version read and the version replaced for each.
fn find_lost_updates(accesses: &[ResourceAccess]) -> Vec<(usize, u64, u64)> {
    let mut version = 0;
    let mut lost = Vec::new();
    for (index, access) in accesses.iter().enumerate() {
        if let ResourceAccess::Write { read_version, accepted: true, .. } = access {
            if *read_version != version {
                lost.push((index, *read_version, version));
            }
            version += 1;
        }
    }
    lost
}

/// Checks the accesses of a fenced resource against C10. An unfenced resource may lose updates, so its writes are only
/// counted.
pub fn check(name: &str, resource: &Resource, report: &mut Report) {
    if !resource.fenced {
        report.record_skipped(C10, resource.accepted_writes());
        return;
    }
    let lost = find_lost_updates(&resource.accesses);
    report.record_passed(C10, resource.accepted_writes().saturating_sub(lost.len()));
    for (index, read, version) in lost {
        let access = resource.accesses[index];
        report.check(C10, false, || {
            format!("{name}: access {index} was made of version {read} and replaced version {version}: {access:?}")
        });
    }
    let mut greatest = 0;
    for access in &resource.accesses {
        let (token, admitted) = match access {
            ResourceAccess::Read { token } => (*token, true),
            ResourceAccess::Write { token, accepted: is_accepted, .. } => (*token, *is_accepted),
        };
        report.check(C10, !admitted || token >= greatest, || {
            format!("{name}: token {token} was let in after token {greatest}: the guard does not guard")
        });
        if admitted {
            greatest = greatest.max(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reads with token 1 and stalls. B reads and writes with token 2. Then A resumes and writes.
    fn run_stalled_writer(mut resource: Resource) -> (Resource, bool) {
        let read = resource.read(1).unwrap();
        let second = resource.read(2).unwrap();
        assert!(resource.write(2, second));
        let accepted = resource.write(1, read);
        (resource, accepted)
    }

    fn check_resource(resource: &Resource) -> Report {
        let mut report = Report::default();
        check("counter", resource, &mut report);
        report
    }

    #[test]
    fn fenced_resource_rejects_stalled_writer() {
        let (resource, accepted) = run_stalled_writer(Resource::fenced());
        let report = check_resource(&resource);
        assert_eq!(
            (accepted, resource.accepted_writes(), resource.lost_updates(), report.is_clean()),
            (false, 1, 0, true)
        );
        assert!(report.checked_count(C10) > 0);
    }

    #[test]
    fn unfenced_resource_loses_update_without_violation() {
        let (resource, accepted) = run_stalled_writer(Resource::unfenced());
        let report = check_resource(&resource);
        assert_eq!((accepted, resource.accepted_writes(), resource.lost_updates()), (true, 2, 1));
        assert_eq!((report.is_clean(), report.checked_count(C10), report.skipped_count(C10)), (true, 0, 2));
    }

    #[test]
    fn read_fences_off_older_tokens() {
        // A's write comes between B's read and B's write.
        let mut resource = Resource::fenced();
        let first = resource.read(1).unwrap();
        let second = resource.read(2).unwrap();
        assert!(!resource.write(1, first) && resource.write(2, second));
        assert_eq!(resource.lost_updates(), 0);
        assert_eq!(resource.read(1), None);
    }

    #[test]
    fn lost_update_on_fenced_resource_is_detected() {
        let (mut resource, _) = run_stalled_writer(Resource::unfenced());
        resource.fenced = true;
        let report = check_resource(&resource);
        let first = report.violations()[0].to_string();
        assert!(first.contains("C10") && first.contains("made of version 0 and replaced version 1"), "{first}");
        let second = report.violations()[1].to_string();
        assert!(second.contains("token 1 was let in after token 2"), "{second}");
    }

    #[test]
    fn two_writes_with_same_token_lose_no_update() {
        let mut resource = Resource::fenced();
        for _ in 0..2 {
            let read = resource.read(7).unwrap();
            assert!(resource.write(7, read));
        }
        assert!(check_resource(&resource).is_clean() && resource.lost_updates() == 0);
    }
}
