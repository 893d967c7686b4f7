//! Writes the files that a user names: backups, client directories, reports and plots.
//!
//! A file is replaced by a rename, so that a failure or a crash leaves the previous contents. Where a rename cannot work,
//! or would not have the effect of `>`, the file is written in place, once the whole content is there.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use leasehold_platform::settings::display_path;
use tempfile::NamedTempFile;

use crate::exit::{Exit, Failure};
use crate::output;

/// As in the Linux kernel.
const SYMLINKS_MAX: usize = 40;
const ATTRIBUTE_BYTES_MAX: usize = 1 << 16;
const ACL_ATTRIBUTE: &str = "system.posix_acl_access";

/// Who may read a new file. An existing file keeps its owner, mode and ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Only the owner.
    Private,
    /// As with a shell redirection.
    Umask,
}

impl Access {
    fn mode(self) -> u32 {
        match self {
            Self::Private => 0o600,
            Self::Umask => 0o666,
        }
    }
}

/// New contents for a file. Dropping them leaves the file unchanged.
#[derive(Debug)]
pub struct StagedFile {
    contents: Vec<u8>,
    access: Access,
    strategy: Strategy,
}

/// How the contents reach their destination, which is a path whose links have been followed.
#[derive(Debug)]
enum Strategy {
    Stdout,
    /// `temporary` is beside the destination, and replaces it.
    Rename {
        destination: PathBuf,
        temporary: NamedTempFile,
    },
    InPlace {
        destination: PathBuf,
    },
}

impl StagedFile {
    /// Fails if the file can be neither replaced nor written. The path `-` stands for stdout, and from then on, the
    /// command's other output goes to stderr.
    pub fn new(path: &Path, contents: &[u8], access: Access) -> io::Result<Self> {
        let mut strategy = Strategy::choose(path, access)?;
        match &mut strategy {
            Strategy::Stdout => output::reserve_stdout(),
            Strategy::Rename { temporary, .. } => {
                temporary.write_all(contents)?;
                sync(temporary.as_file())?;
            }
            Strategy::InPlace { .. } => {}
        }
        Ok(Self { contents: contents.to_vec(), access, strategy })
    }

    pub fn commit(self) -> io::Result<()> {
        let Self { contents, access, strategy } = self;
        match strategy {
            Strategy::Stdout => output::write_stdout(&contents),
            Strategy::Rename { destination, temporary } => {
                match temporary.persist(&destination).map_err(io::Error::from) {
                    Ok(_) => sync_parent(&destination),
                    Err(error) if is_storage_error(&error) => Err(error),
                    // For example a single file that is mounted into a container.
                    Err(_) => write_in_place(&destination, &contents, access),
                }
            }
            Strategy::InPlace { destination } => write_in_place(&destination, &contents, access),
        }
    }
}

impl Strategy {
    fn choose(path: &Path, access: Access) -> io::Result<Self> {
        if is_stdout(path) {
            return Ok(Self::Stdout);
        }
        let existing = fs::metadata(path).ok();
        if existing.as_ref().is_some_and(Metadata::is_dir) || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(io::Error::new(
                ErrorKind::IsADirectory,
                "not a regular file, but a directory: add a file name",
            ));
        }
        let destination = follow_links(path)?;
        match existing {
            None => Self::for_new_file(destination, access),
            Some(existing) if is_writable(path) => Self::for_writable_file(destination, &existing, access),
            Some(existing) => Self::for_read_only_file(destination, &existing, access),
        }
    }

    fn for_new_file(destination: PathBuf, access: Access) -> io::Result<Self> {
        let temporary = create_temporary(&destination, access)?;
        Ok(Self::Rename { destination, temporary })
    }

    /// Chooses a rename only if its result cannot be distinguished from that of `>`.
    fn for_writable_file(destination: PathBuf, existing: &Metadata, access: Access) -> io::Result<Self> {
        // A rename would detach a device, a pipe or an open descriptor from the new contents.
        if !existing.is_file() || is_descriptor(&destination) {
            return Ok(Self::InPlace { destination });
        }
        let temporary = match create_temporary(&destination, access) {
            Ok(temporary) => temporary,
            Err(error) if is_storage_error(&error) => return Err(error),
            // For example a writable file in a read-only directory.
            Err(_) => return Ok(Self::InPlace { destination }),
        };
        match copy_attributes(&destination, existing, temporary.as_file()) {
            Ok(()) => Ok(Self::Rename { destination, temporary }),
            // For example another user's file, which a rename would take from its owner.
            Err(_) => Ok(Self::InPlace { destination }),
        }
    }

    /// Fails as `>` does, except for a private regular file. Those are often read-only, as keys are, without being
    /// meant to last.
    fn for_read_only_file(destination: PathBuf, existing: &Metadata, access: Access) -> io::Result<Self> {
        if access == Access::Umask {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let temporary = create_temporary(&destination, access)?;
        if !existing.is_file() {
            return Err(ErrorKind::PermissionDenied.into());
        }
        // Only a rename can replace this file, so it is used even if some attributes cannot be kept.
        let _ = copy_attributes(&destination, existing, temporary.as_file());
        Ok(Self::Rename { destination, temporary })
    }
}

pub fn is_stdout(path: &Path) -> bool {
    path == Path::new("-")
}

/// Creates or replaces the file that `flag` names.
pub fn write(flag: &str, path: &Path, contents: &[u8], access: Access) -> Result<(), Failure> {
    StagedFile::new(path, contents, access).and_then(StagedFile::commit).map_err(|error| failure(flag, path, &error))
}

/// Fails if [`write`] would for a report or a plot, so that a long run does not end without its file. Changes nothing.
pub fn check(flag: &str, path: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    StagedFile::new(path, b"", Access::Umask).map(drop).map_err(|error| failure(flag, path, &error))
}

/// Fails if `path` is one of the files that the command reads, such as the cluster secret.
pub fn check_not_input(flag: &str, path: &Path, inputs: impl IntoIterator<Item = PathBuf>) -> Result<(), Failure> {
    let id = |path: &Path| fs::metadata(path).ok().filter(Metadata::is_file).map(|file| (file.dev(), file.ino()));
    if id(path).is_some() && inputs.into_iter().any(|input| id(&input) == id(path)) {
        return Err(Failure::usage(format!("{flag}: this command reads {}: use another file", display_path(path))));
    }
    Ok(())
}

pub fn failure(flag: &str, path: &Path, error: &io::Error) -> Failure {
    let exit = if is_storage_error(error) || is_stdout(path) { Exit::Internal } else { Exit::Usage };
    Failure::new(exit, format!("{flag}: cannot write {}: {error}", display_path(path)))
}

/// Returns whether the storage has failed, and not the choice of the path. Writing in place would then lose the file.
fn is_storage_error(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
        || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

fn is_writable(path: &Path) -> bool {
    rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok()
}

/// Returns whether a result of [`follow_links`] stands for an open descriptor, as `/dev/stdout` does on Linux.
fn is_descriptor(destination: &Path) -> bool {
    destination.starts_with("/proc")
}

/// Also follows a link whose target does not exist yet. Stops at `/proc`, whose links stand for open descriptors.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..SYMLINKS_MAX {
        let dir = fs::canonicalize(parent_of(&path))?;
        match fs::read_link(&path) {
            Ok(target) if !dir.starts_with("/proc") => path = dir.join(target),
            _ => return Ok(dir.join(path.file_name().unwrap_or_default())),
        }
    }
    Err(rustix::io::Errno::LOOP.into())
}

fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn write_in_place(destination: &Path, contents: &[u8], access: Access) -> io::Result<()> {
    // The shell has already chosen between `>` and `>>` for an open descriptor.
    let appends = is_descriptor(destination);
    let mut options = File::options();
    options.write(true).create(true).append(appends).truncate(!appends).mode(access.mode());
    let mut file = options.open(destination)?;
    file.write_all(contents)?;
    sync(&file)
}

fn create_temporary(destination: &Path, access: Access) -> io::Result<NamedTempFile> {
    let created =
        tempfile::Builder::new().permissions(Permissions::from_mode(access.mode())).tempfile_in(parent_of(destination));
    // The message would name the temporary file.
    created.map_err(|error| error.kind().into())
}

fn copy_attributes(path: &Path, from: &Metadata, to: &File) -> io::Result<()> {
    let owner = fchown(to, Some(from.uid()), Some(from.gid()));
    to.set_permissions(from.permissions()).and(owner).and(copy_acl(path, to))
}

/// Without the ACL, its users would lose access, and its mask would become the permissions of the group.
fn copy_acl(from: &Path, to: &File) -> io::Result<()> {
    let mut acl = vec![0; ATTRIBUTE_BYTES_MAX];
    let Ok(length) = rustix::fs::getxattr(from, ACL_ATTRIBUTE, &mut acl[..]) else { return Ok(()) };
    Ok(rustix::fs::fsetxattr(to, ACL_ATTRIBUTE, &acl[..length], rustix::fs::XattrFlags::empty())?)
}

/// Makes a rename durable. That is skipped in a directory that is writable, but not readable.
fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent_of(path)).map_or(Ok(()), |dir| sync(&dir))
}

/// Pipes, terminals and some network file systems cannot sync.
fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::fs::{XattrFlags, getxattr, setxattr};
    use rustix::process::{Uid, geteuid};

    use super::*;

    const NOBODY: u32 = 65_534;

    #[test]
    fn check_rejects_read_only_file_as_write_does() {
        // Root can write to any file. Linux has a user id per thread, so other tests are not affected.
        let as_ordinary_user = || {
            if geteuid().is_root() {
                rustix::thread::set_thread_uid(Uid::from_raw(NOBODY)).unwrap();
            }
            // Other users may be unable to enter $TMPDIR.
            let dir = tempfile::tempdir_in("/tmp").unwrap();
            let path = dir.path().join("plot.svg");
            fs::write(&path, "old").unwrap();
            check("--svg", Some(&path)).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o444)).unwrap();
            let failure = write("--svg", &path, b"new", Access::Umask).unwrap_err();
            assert_eq!(check("--svg", Some(&path)).unwrap_err().message, failure.message);
        };
        std::thread::spawn(as_ordinary_user).join().unwrap();
    }

    #[test]
    fn replaced_file_keeps_its_acl() {
        // The kernel's format: a version, then a tag, permissions and an id for the owner, one user, the group, the mask
        // and others.
        let entries =
            [(1_u16, 6_u16, u32::MAX), (2, 4, NOBODY), (4, 0, u32::MAX), (16, 4, u32::MAX), (32, 0, u32::MAX)];
        let mut acl = 2_u32.to_le_bytes().to_vec();
        for (tag, permissions, id) in entries {
            acl.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
        }
        let file = NamedTempFile::new().unwrap();
        if let Err(error) = setxattr(file.path(), ACL_ATTRIBUTE, &acl, XattrFlags::empty()) {
            return eprintln!("SKIPPED: this file system stores no ACL: {error}");
        }
        write("--file", file.path(), b"new", Access::Private).unwrap();
        assert_ne!(fs::metadata(file.path()).unwrap().ino(), file.as_file().metadata().unwrap().ino());
        let mut copied = vec![0; acl.len()];
        getxattr(file.path(), ACL_ATTRIBUTE, &mut copied[..]).unwrap();
        assert_eq!(copied, acl);
    }
}
