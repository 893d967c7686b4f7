//! Checks, for `serve --check` as root, that the user that runs the node can read the node's files.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use leasehold_command_io::exit::Failure;
use rustix::process::geteuid;

/// The `User`, `StateDirectory` and config file of deploy/systemd/leasehold.service.
const UNIT_USER: &str = "leasehold";
const UNIT_DATA_DIR: &str = "/var/lib/leasehold";
const UNIT_CONFIG: &str = "/etc/leasehold/leasehold.toml";
const GROUP_OR_OTHERS_READ: u32 = 0o044;

/// Returns whether the service reads this config file. Any other may be a draft that is checked before it is installed,
/// such as the temporary file of Ansible's `validate`.
pub(crate) fn is_unit_config(path: &Path) -> bool {
    std::path::absolute(path).is_ok_and(|path| path == Path::new(UNIT_CONFIG))
}

/// Fails if the service user cannot read one of `files`. If that user is unknown, returns a warning for each file that
/// only root can read.
pub(crate) fn check_files(files: &[PathBuf], data_dir: &Path) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    if !geteuid().is_root() {
        return Ok(warnings);
    }
    let user = service_user(data_dir);
    for path in files {
        // A pipe belongs to this invocation, not to the service.
        let Some(file) = path.metadata().ok().filter(std::fs::Metadata::is_file) else { continue };
        let shown = path.display();
        match user.as_deref().and_then(|user| Some((user, can_read(user, path)?))) {
            Some((user, false)) => {
                return Err(Failure::usage(format!(
                    "{shown} cannot be read by user {user}, which runs the node in {dir}: run `chown {user} {shown}`, and \
                     check that the user can enter the file's directories. If root runs the node, run `chown root {dir}`",
                    dir = data_dir.display()
                )));
            }
            None if file.uid() == 0 && file.mode() & GROUP_OR_OTHERS_READ == 0 => warnings.push(format!(
                "only root can read {shown}: if the node runs as another user, make that user the file's owner"
            )),
            _ => {}
        }
    }
    Ok(warnings)
}

/// Returns the name or id of the user that runs the node, unless it is root or unknown.
fn service_user(data_dir: &Path) -> Option<String> {
    match data_dir.metadata() {
        Ok(dir) => (dir.uid() != 0).then(|| dir.uid().to_string()),
        // systemd creates the directory at the first start.
        Err(_) => (data_dir == Path::new(UNIT_DATA_DIR)).then(|| UNIT_USER.to_owned()),
    }
}

/// Returns whether `user` can read `path`, or `None` if the user or GNU `chroot` does not exist.
///
/// `chroot` only switches to the user and its groups here. A static binary cannot look those up through NSS itself.
fn can_read(user: &str, path: &Path) -> Option<bool> {
    let mut test = Command::new("chroot");
    test.args([&format!("--userspec={user}"), "/", "test", "-r"]).arg(std::path::absolute(path).ok()?);
    // `test` prints nothing, so any message is a failure of `chroot` itself.
    test.output().ok().filter(|output| output.stderr.is_empty()).map(|output| output.status.success())
}
