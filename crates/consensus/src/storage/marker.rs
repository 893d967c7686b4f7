//! The marks that a node leaves in its data folder when it must never serve from it again.

use std::path::{Path, PathBuf};

use leasehold_state_machine::storage::files::{self, RecordError};

use crate::storage::remedy;
use crate::types::StartError;

const VERSION: u8 = 1;

/// Why a data folder is of no use any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// Its tables differ from the cluster's.
    Diverged,
    /// Another cluster took the place of its own.
    Retired,
    /// The cluster has gone on without its last entries. The next start sets the data aside.
    Outrun,
}

impl Mark {
    fn file(self) -> (&'static str, [u8; 8]) {
        match self {
            Self::Diverged => ("diverged", *b"LHDIVERG"),
            Self::Retired => ("retired", *b"LHRETIRE"),
            Self::Outrun => ("outrun", *b"LHOUTRUN"),
        }
    }
}

/// Leaves a mark, durably.
pub(crate) fn leave(data_dir: &Path, mark: Mark, why: &str) -> Result<(), RecordError> {
    let (name, magic) = mark.file();
    files::write_record(&data_dir.join(name), magic, VERSION, why.as_bytes())
}

/// Where a mark is.
pub(crate) fn path(data_dir: &Path, mark: Mark) -> PathBuf {
    data_dir.join(mark.file().0)
}

/// Why a folder has a mark. None: it has none. A damaged mark is one, too.
pub(crate) fn read(data_dir: &Path, mark: Mark) -> Result<Option<String>, StartError> {
    match files::read_record(&path(data_dir, mark), mark.file().1, VERSION) {
        Ok(why) => Ok(why.map(|why| String::from_utf8_lossy(&why).into_owned())),
        Err(error @ RecordError::Io { .. }) => Err(StartError::Data(remedy::of_record(&error))),
        Err(error) => Ok(Some(error.to_string())),
    }
}

/// Refuses a folder that is of no use any more.
pub(crate) fn check(data_dir: &Path) -> Result<(), StartError> {
    for (mark, refusal) in
        [(Mark::Diverged, StartError::Diverged as fn(String) -> StartError), (Mark::Retired, StartError::Identity)]
    {
        if let Some(why) = read(data_dir, mark)? {
            let path = path(data_dir, mark);
            return Err(refusal(format!("this node cannot restart (reason recorded in {}): {why}", path.display())));
        }
    }
    Ok(())
}
