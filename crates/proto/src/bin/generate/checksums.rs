//! Checksums of the .proto files and of the code generated from them.

use std::io;
use std::path::{Path, PathBuf};

/// Returns a manifest that lists each .proto file and each file in `src/generated` with its checksum, one per line.
pub(crate) fn manifest(crate_dir: &Path) -> io::Result<String> {
    let mut files = list_files(&crate_dir.join("../../proto"))?;
    files.extend(generated_files(crate_dir)?);
    let mut text = String::new();
    for (name, path) in files {
        let sum = crc32fast::hash(&std::fs::read(path)?);
        text += &format!("{sum:08x} {name}\n");
    }
    Ok(text)
}

fn generated_files(crate_dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut files = list_files(&crate_dir.join("src/generated"))?;
    files.retain(|(name, _)| name != "made-from");
    Ok(files)
}

/// Lists the files under `root` recursively, as pairs of relative name and full path.
fn list_files(root: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            if path.is_dir() {
                dirs.push(path);
            } else {
                let name = path.strip_prefix(root).map_err(io::Error::other)?;
                found.push((name.to_string_lossy().into_owned(), path));
            }
        }
    }
    found.sort();
    Ok(found)
}
