//! The files in a client directory. One that this command did not write, or that was edited since, is never replaced.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::print_notice;
use leasehold_command_io::user_file::{self, Access, StagedFile};
use leasehold_platform::settings::{self, display_path};
use leasehold_platform::tls;
use leasehold_platform::token::AccessToken;
use sha2::{Digest as _, Sha256};

const FLAG: &str = "--client-dir";
const DIR_MODE: u32 = 0o700;
pub(super) const TOKEN_FILE: &str = "token";
/// Names the principal, and lists the files as they were written, in the format of `sha256sum`.
const CHECKSUM_FILE: &str = ".leasehold-checksums";

pub(super) struct ClientDir {
    pub(super) path: PathBuf,
    /// Whether the directory was set up for this principal before.
    has_token: bool,
    principal: String,
    /// The contents of the checksum file, or nothing.
    recorded: String,
    files: Vec<StagedFile>,
}

impl ClientDir {
    /// Fails if the directory has another token, unless this is a rotation and that token was written for `principal`.
    pub(super) fn open(path: &Path, principal: &str, token: &AccessToken, is_rotation: bool) -> Result<Self, Failure> {
        settings::check_path(path).map_err(|error| Failure::usage(format!("{FLAG}: {error}")))?;
        if user_file::is_stdout(path) {
            return Err(Failure::usage(format!("{FLAG}: expected a directory: omit the flag to print the token")));
        }
        let path = std::path::absolute(path).map_err(|error| user_file::failure(FLAG, path, &error))?;
        let token_path = path.join(TOKEN_FILE);
        let stored = settings::read_text(&token_path).and_then(|text| AccessToken::parse(&text));
        let recorded = settings::read_text(&path.join(CHECKSUM_FILE)).unwrap_or_default();
        let is_predecessor = |stored| is_rotation && recorded.starts_with(&token_record(principal, &stored));
        let has_token = stored.is_ok_and(|stored| stored == *token || is_predecessor(stored));
        if token_path.exists() && !has_token {
            let path = token_path.display();
            let remedy = if is_rotation { ", or delete the file if it is this principal's" } else { "" };
            return Err(Failure::usage(format!("{FLAG}: {path} already exists: use another directory{remedy}")));
        }
        if is_rotation && !has_token {
            let path = display_path(&path);
            print_notice(&format!("leasehold: warning: {path} had no token, so no client may be reading it yet"));
        }
        Ok(Self { path, has_token, principal: principal.to_owned(), recorded, files: Vec::new() })
    }

    /// Prepares the token and the other files, without changing any.
    pub(super) fn stage(&mut self, token: &AccessToken, others: &[(&str, String)]) -> Result<(), Failure> {
        let mut checksums = token_record(&self.principal, token);
        let mut contents = vec![(TOKEN_FILE, token_line(token))];
        for (name, text) in others {
            let path = self.path.join(name);
            let is_replaceable = match File::open(&path).and_then(settings::read_limited) {
                Ok(old) => loses_nothing(&old, text) || self.recorded.contains(&checksum_line(name, &old)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => true,
                Err(error) if error.kind() == io::ErrorKind::FileTooLarge => false,
                Err(error) => return Err(user_file::failure(FLAG, &path, &error)),
            };
            let path = display_path(&path);
            if is_replaceable {
                checksums += &checksum_line(name, text.as_bytes());
                contents.push((name, text.clone()));
            } else if self.has_token {
                print_notice(&format!(
                    "leasehold: warning: kept {path}, which may have been edited, although it differs from the cluster's current state: \
                     to renew it, delete it, and repeat this command with `--from-file {}`",
                    display_path(&self.path.join(TOKEN_FILE))
                ));
            } else {
                let what = if *name == "env" { "settings" } else { "certificates" };
                return Err(Failure::usage(format!("{FLAG}: {path} contains other {what}: use another directory")));
            }
        }
        contents.push((CHECKSUM_FILE, checksums));
        let unwritable = |error| user_file::failure(FLAG, &self.path, &error);
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(&self.path).map_err(unwritable)?;
        let stage =
            |(name, text): &(&str, String)| StagedFile::new(&self.path.join(name), text.as_bytes(), Access::Private);
        self.files = contents.iter().map(stage).collect::<Result<_, _>>().map_err(unwritable)?;
        Ok(())
    }

    /// A file that is added beside an existing token gets its owner, which is usually the application's user.
    pub(super) fn commit(self) -> Result<(), Failure> {
        let token = fs::metadata(self.path.join(TOKEN_FILE));
        let mut added = vec![self.path.join("env"), self.path.join("ca.pem"), self.path.join(CHECKSUM_FILE)];
        added.retain(|path| path.symlink_metadata().is_err());
        let committed = self.files.into_iter().try_for_each(StagedFile::commit);
        if let Ok(token) = token {
            // Only root may do so.
            added.iter().for_each(|path| _ = lchown(path, Some(token.uid()), Some(token.gid())));
        }
        committed.map_err(|error| user_file::failure(FLAG, &self.path, &error))
    }
}

/// The same CA has another signature each time that it is printed.
fn loses_nothing(old: &[u8], new: &str) -> bool {
    old.is_empty() || old == new.as_bytes() || tls::has_all_authorities_of(new.as_bytes(), old)
}

fn token_line(token: &AccessToken) -> String {
    format!("{}\n", token.text())
}

/// Returns the first lines of the checksum file.
fn token_record(principal: &str, token: &AccessToken) -> String {
    format!("# {principal}\n{}", checksum_line(TOKEN_FILE, token_line(token).as_bytes()))
}

fn checksum_line(name: &str, contents: &[u8]) -> String {
    format!("{}  {name}\n", hex::encode(Sha256::digest(contents)))
}
